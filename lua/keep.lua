-- Releases a lock that has a minimum hold (hold.lua), or continues as release.lua
-- if the hold is over.
--
-- Keys, arguments and replies are those of release.lua. Two more arguments are the
-- time of the grant and the minimum hold, both in microseconds. The code of a
-- repeated request is ALREADY_KEPT.

-- include: reply
-- include: hold
-- include: heir
-- include: lookouts
-- include: recall
-- include: successor

-- The waiters have set their timers by a lease that may be much longer than the
-- hold. The first one becomes a ready heir by retrying, if there is time for that.
local function announce_hold(left)
  local text = queue_head()
  local first = text and parse_ticket(text)
  if first and push(first) and tonumber(left) <= RESPONSE_WINDOW then make_heir(text) end
  if text then alert_lookouts(left, text) end
end

do
  local token, ticket, successor, lifetime = ARGV[1], ARGV[3], ARGV[4], ARGV[5]
  local granted, least = ARGV[6], ARGV[7]

  local current = redis.pcall('GET', KEYS[1])
  if failed(current) then return refused('GET', current) end
  local left, code = hold_name(current, token, granted, least)
  if left then
    if not KEYS[3] then return answer(token, code) end
    withdraw(ticket)
    announce_hold(left)
    if successor == '' then return answer(token, code) end
    local holder = (last_fence() or 0) .. ' kept:' .. string.match(current, '^[^ ]*(.*)$')
    return answer(token, code .. ' ' .. defer_successor(successor, lifetime, left, holder))
  end
end

-- include: release
