-- Releases a lock that has a minimum hold. Until the hold ends, a marker with the
-- token and its metadata takes the lock's place: the token has no more effect, a
-- repeated request recognizes its work, and Inspect shows the last holder.
--
-- Keys, arguments and replies are those of release.lua. One more argument comes
-- last: the time of the grant and the minimum hold, both in microseconds.

-- include: hold
-- include: queue
-- include: heir

do
  local granted, hold = string.match(table.remove(ARGV), '^(%d+) (%d+)$')
  local token, ticket, successor, lifetime = ARGV[1], ARGV[3], ARGV[4], ARGV[5]

  local current = redis.pcall('GET', KEYS[1])
  if failed(current) then return refused('GET', current) end
  local left, code = hold_name(current, token, granted, hold)
  if left then
    if not KEYS[3] then return code end
    withdraw(ticket)
    -- Waiters have set their timers by a lease that may be much longer.
    announce_hold(left)
    if not successor then return code end
    local queued = lifetime ~= '0' and enqueue(successor, now(), lifetime)
    local holder = (last_fence() or 0) .. ' kept:' .. string.match(current, '^[^ ]*(.*)$')
    return code .. (queued and ' 2 ' or ' 3 ') .. left .. ' ' .. now() .. ' ' .. holder
  end
end

-- include: release
