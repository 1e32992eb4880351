-- Skipping the frozen waiters of a semaphore. An expired permit may have been
-- granted to a frozen waiter, and each further one would waste another lease.
-- roll.lua does not apply: it empties the queue, which other holders still serve.
--
-- Instead the waiters are asked to retry within roll_window ms or lose their
-- tickets. A late waiter regains its place with its next attempt. Meanwhile the
-- expired holder's record lists the silent ones: "roll:deadline[ token]...".

-- include: roll
-- include: serve

local function permit_waiters()
  local tickets = {}
  for _, text in ipairs(redis.pcall('ZRANGE', KEYS[3], '0', '999')) do
    local ticket = parse_ticket(text)
    if ticket and (ticket.limit or 0) > 0 then tickets[#tickets + 1] = ticket end
  end
  return tickets
end

-- Asks the waiters other than the caller to retry, and returns the initial state.
local function ping_waiters(caller)
  local words = {string.format('roll:%.0f', lease_clock() + roll_window)}
  for _, ticket in ipairs(permit_waiters()) do
    if ticket.token ~= caller and is_live(ticket) and push(ticket) then words[#words + 1] = ticket.token end
  end
  return table.concat(words, ' ')
end

-- Starts or continues the check if a permit has expired, counting the caller as
-- responsive. It returns the ms that the others have left to respond, or nil if
-- the queue can be served now.
local function drop_frozen(caller, holders)
  local lease, expired = lease_at(0)
  if lease > 0 then return nil end
  local state = redis.call('HGET', KEYS[5], expired) or ''
  if not string.find(state, '^roll:%d') then
    local head = parse_ticket(redis.pcall('ZRANGE', KEYS[3], '0', '0')[1] or '')
    if not (head and fits(head, holders)) then return nil end
    state = ping_waiters(caller)
  end

  local from, to = string.find(state, ' ' .. caller, 1, true)
  if from then state = string.sub(state, 1, from - 1) .. string.sub(state, to + 1) end
  local deadline, silent = string.match(state, '^roll:(%d+)(.*)$')
  local left = tonumber(deadline) - lease_clock()
  -- A deadline far ahead means that the clock has stepped back.
  if silent ~= '' and left > 0 and left <= roll_lifetime then
    return not failed(redis.pcall('HSET', KEYS[5], expired, state)) and left or nil
  end
  for _, ticket in ipairs(silent ~= '' and permit_waiters() or {}) do
    if string.find(silent, ticket.token, 1, true) then withdraw(ticket.text) end
  end
  remove_holder(expired)
end
