-- Messages to many waiters at once. Redis counts a frozen process as subscribed,
-- so only a request shows that a waiter is alive. docs/internals/scripts.md
-- compares the ways in which the scripts ask for one.

-- include: queue

-- How many ms a waiter has to respond to a push.
local RESPONSE_WINDOW = 50
-- Waiters beyond this rank get no messages, and retry on their own timers.
local LAST_RANK = '999'

-- Returns the well-formed tickets in a range of ranks.
local function tickets_between(first, last)
  local tickets = {}
  for _, text in ipairs(redis.pcall('ZRANGE', KEYS.queue, first, last)) do
    tickets[#tickets + 1] = parse_ticket(text)
  end
  return tickets
end

-- Asks the waiters to retry.
local function wake_all()
  for _, ticket in ipairs(tickets_between('0', LAST_RANK)) do push(ticket) end
end
