-- Gives back a vote that won no majority. A late handback cannot undo the token's
-- next attempt, which raises its fence above the bound before counting this node.
--
-- Keys: those of acquire.lua and turns.lua.
-- Reply: "1" if the vote was returned, or "0".

-- include: turns
-- include: fence

-- The bound is the greatest fence that the attempt received. A vote that swap.lua
-- took goes back to the old token. A waiter's ticket goes back to its place.
local token, bound, old = ARGV[1], ARGV[2], ARGV[3]
local ticket, place, lifetime = ARGV[4], ARGV[5], ARGV[6]

local current = redis.pcall('GET', KEYS[1])
if failed(current) then return refused('GET', current) end
local state, shared = standing(current, token)
local fence = state == 'held' and (shared and holder_record(token) or last_fence())
local returned = fence and tonumber(fence) <= tonumber(bound)
if returned then
  if shared then
    if old ~= '' then add_holder(old, select(2, holder_record(token)), shared, fence) end
    remove_holder(token)
  elseif old ~= '' then
    redis.call('SET', KEYS[1], old .. string.sub(current, #token + 1), 'PX', math.max(redis.call('PTTL', KEYS[1]), 1))
  else
    redis.call('DEL', KEYS[1])
  end
  take_place(ticket, place, lifetime)
end
advance({token = token, shared = shared})
return returned and '1' or '0'
