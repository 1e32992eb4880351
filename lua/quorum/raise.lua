-- Writes a quorum's fence back to a node, if the token holds the lock there.
--
-- Keys: lock and fence, or all five for a shared holder.
-- Reply: DONE, or NOT_HELD if the token does not hold the lock.

local token, fence, retention = ARGV[1], ARGV[2], ARGV[3]

-- include: reply
-- include: standing
-- include: raise

local current = redis.pcall('GET', KEYS[1])
if failed(current) then return refused('GET', current) end
local state, shared = standing(current, token)
if state ~= 'held' then return answer(token, NOT_HELD) end
raise_fence(fence, retention)
if shared then
  local own, metadata = holder_record(token)
  if own and tonumber(own) < tonumber(fence) then redis.call('HSET', KEYS[5], token, fence .. metadata) end
end
return answer(token, DONE)
