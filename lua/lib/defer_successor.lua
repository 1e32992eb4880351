-- A release can bring the ticket of the next waiter in its own process, which
-- saves that successor a request. It gets the lock if no waiter is ahead of it.

-- include: now
-- include: queue

-- What became of the successor.
local NEXT_GRANTED, NEXT_QUEUED, NEXT_PASSED = '1', '2', '3'

-- Queues a successor that did not get the lock, if there is one and it has an
-- inbox. It returns the rest of the reply, given a description of the lock.
local function defer_successor(text, lifetime, left, holder)
  local queued = text and lifetime ~= '0' and enqueue(text, now(), lifetime)
  return (queued and NEXT_QUEUED or NEXT_PASSED) .. ' ' .. left .. ' ' .. now() .. ' ' .. holder
end
