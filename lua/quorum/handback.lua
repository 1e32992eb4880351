-- Gives back a vote that won no majority. A late handback cannot undo a later attempt
-- or extension, which raises the record above the bound before counting this node.
--
-- Keys: those of quorum/acquire.lua.
-- Reply: DONE if the vote was returned, or NOT_HELD.
--
-- open_turn sets contended, from lib/turns.lua.

local token, grace_ms, stored_ms = ARGV[1], ARGV[2], ARGV[3]
-- The bound is the greatest fence that the attempt received. A vote that swap.lua
-- took goes back to the old token. A waiter's ticket goes back to its place.
local bound, old = ARGV[4], ARGV[5]
local ticket, place, lifetime = ARGV[6], ARGV[7], ARGV[8]

-- include: answer
-- include: fence
-- include: turns

local current = open_turn(grace_ms, stored_ms)
if failed(current) then return command_error('GET', current) end
local state, shared_left = standing(current, token)
local shared = shared_left ~= nil
local fence = state == 'held' and (shared and holder_record(token) or last_fence())
local returned = fence and tonumber(fence) <= tonumber(bound)
if returned then
  if shared then
    if old ~= '' then add_holder(old, select(2, holder_record(token)), shared_left, fence) end
    remove_holder(token)
  elseif old ~= '' then
    local left = math.max(redis.call('PTTL', KEYS.lock), 1)
    redis.call('SET', KEYS.lock, old .. string.sub(current, #token + 1), 'PX', left)
  else
    redis.call('DEL', KEYS.lock)
  end
  if take_place(ticket, place, lifetime) then contended = true end
end
close_turn({token = token, shared = shared})
return answer(token, returned and DONE or NOT_HELD)
