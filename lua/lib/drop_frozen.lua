-- Skipping the frozen waiters of a semaphore. An expired permit may have been
-- granted to a frozen waiter, and each further one would waste another lease.
-- Re-registration (roll.lua) does not work here: it empties the queue, so a holder
-- that released meanwhile would find no waiter to serve.
--
-- Instead the waiters are asked to retry within RESPONSE_WINDOW ms or lose their
-- tickets. A late waiter regains its place with its next attempt. Meanwhile the
-- expired holder's record lists the silent ones: "roll:deadline[ token]...".

-- include: broadcast
-- include: holders

local function permit_waiters()
  local tickets = {}
  for _, ticket in ipairs(tickets_between('0', LAST_RANK)) do
    if (ticket.limit or 0) > 0 then tickets[#tickets + 1] = ticket end
  end
  return tickets
end

-- Asks the waiters other than the caller to retry, and returns the initial state.
local function ping_waiters(caller)
  local words = {string.format('roll:%.0f', lease_clock() + RESPONSE_WINDOW)}
  for _, ticket in ipairs(permit_waiters()) do
    if ticket.token ~= caller and is_live(ticket) and push(ticket) then words[#words + 1] = ticket.token end
  end
  return table.concat(words, ' ')
end

-- Starts or continues the check for an expired holder, counting the caller's token
-- as responsive. It returns the ms that the others have left to respond, or nil if
-- the queue can be served now.
local function drop_frozen(expired, caller)
  local state = redis.call('HGET', KEYS.holders, expired) or ''
  if not string.find(state, '^roll:%d') then state = ping_waiters(caller) end
  local at = caller and string.find(state, ' ' .. caller, 1, true)
  if at then state = string.sub(state, 1, at - 1) .. string.sub(state, at + 1 + #caller) end

  local deadline, silent = string.match(state, '^roll:(%d+)(.*)$')
  local left = tonumber(deadline) - lease_clock()
  -- A deadline far ahead means that the clock has stepped back.
  if silent ~= '' and left > 0 and left <= 2 * RESPONSE_WINDOW then
    redis.call('HSET', KEYS.holders, expired, state)
    return left
  end
  for _, ticket in ipairs(silent ~= '' and permit_waiters() or {}) do
    -- A waiter that replied while no permit was free still counts as silent, so ask
    -- it to queue again.
    if string.find(silent, ticket.token, 1, true) and push(ticket) then withdraw(ticket.text) end
  end
  remove_holder(expired)
end
