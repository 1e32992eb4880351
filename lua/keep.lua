-- Releases a lock that has a minimum hold (hold_name.lua), or continues as
-- release.lua if the hold is over.
--
-- Keys, arguments and replies are those of release.lua. Two more arguments are the
-- time of the grant and the minimum hold, both in microseconds. The code of a
-- repeated request is ALREADY_KEPT.

-- include: answer
-- include: hold_name
-- include: broadcast
-- include: defer_successor

-- The waiters have set their timers by a lease that may be much longer than the
-- hold. The first one retries, and so learns when to check. The others are told
-- the hold, and check a little after its end unless they have been recalled.
local function announce_hold(left)
  for i, waiter in ipairs(tickets_between('0', LAST_RANK)) do
    push(waiter, '0 ' .. (i == 1 and RETRY_NOW or left))
  end
end

do
  local token, ticket, successor, lifetime = ARGV[1], ARGV[3], ARGV[4], ARGV[5]
  local granted, least = ARGV[6], ARGV[7]

  local current = redis.pcall('GET', KEYS.lock)
  if failed(current) then return command_error('GET', current) end
  local left, code = hold_name(current, token, granted, least)
  if left then
    if not KEYS.queue then return answer(token, code) end
    withdraw(ticket)
    announce_hold(left)
    if successor == '' then return answer(token, code) end
    local holder = (last_fence() or 0) .. ' kept:' .. string.match(current, '^[^ ]*(.*)$')
    return answer(token, code .. ' ' .. defer_successor(successor, lifetime, left, holder))
  end
end

-- include: release
