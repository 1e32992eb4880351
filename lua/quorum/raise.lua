-- Writes a quorum's fence back to a node, if the token holds the lock there.
--
-- Keys: lock and fence, or all five for a shared holder.
-- Reply: DONE, or NOT_HELD if the token does not hold the lock.

local token, fence, retention = ARGV[1], ARGV[2], ARGV[3]

-- include: answer
-- include: value
-- include: raise_fence

local current = redis.pcall('GET', KEYS.lock)
if failed(current) then return command_error('GET', current) end
if owns(current, token) then
  raise_fence(fence, retention)
  return answer(token, DONE)
end

-- include: standing

if standing(current, token) ~= 'held' then return answer(token, NOT_HELD) end
raise_fence(fence, retention)
local own, metadata = holder_record(token)
if own and tonumber(own) < tonumber(fence) then redis.call('HSET', KEYS.holders, token, fence .. metadata) end
return answer(token, DONE)
