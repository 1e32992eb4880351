-- Writes a quorum's fence back to a node, if the token holds the lock there.
--
-- Keys: lock and fence, or all five for a shared holder.
-- Reply: DONE, or NOT_HELD if the token does not hold the lock, or may not have held
-- it since its vote.

local token, fence, retention, handed_back = ARGV[1], ARGV[2], ARGV[3], ARGV[4] == '1'

-- include: answer
-- include: value
-- include: raise_fence

local current = redis.pcall('GET', KEYS.lock)
if failed(current) then return command_error('GET', current) end
if owns(current, token) then
  -- A late handback may have freed the node after its vote, and a late vote taken it
  -- again. A holder that came between has left a greater record. A reader needs no
  -- such check, since each of its votes is above every bound.
  if handed_back and tonumber(last_fence() or 0) > tonumber(fence) then return answer(token, NOT_HELD) end
  raise_fence(fence, retention)
  return answer(token, DONE)
end

-- include: standing

if standing(current, token) ~= 'held' then return answer(token, NOT_HELD) end
raise_fence(fence, retention)
local own, metadata = holder_record(token)
if own and tonumber(own) < tonumber(fence) then redis.call('HSET', KEYS.holders, token, fence .. metadata) end
return answer(token, DONE)
