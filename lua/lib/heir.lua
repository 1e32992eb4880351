-- Passing the lock on after a minimum hold. No release ends the hold, so the
-- waiters would all retry when its marker expires, and then all re-register.
--
-- Instead the first waiter shows that it is not frozen by retrying during the
-- hold, which makes it the heir. The first request after the hold grants it the
-- lock, as a release would. The other waiters only set a timer as a fallback.

-- include: queue

-- The heir is marked by a score that sorts before any time of arrival.
local heir_score = '-2'
-- A hold that ends within this many ms leaves no time for a retry.
local short_hold = 50

local function first_waiter()
  local first = redis.pcall('ZRANGE', KEYS[3], '0', '0', 'WITHSCORES')
  return first[1], first[2] and tonumber(first[2]) == tonumber(heir_score)
end

local function has_heir()
  local _, is_heir = first_waiter()
  return is_heir
end

-- Makes a ticket the heir if it is first in the queue.
local function make_heir(text)
  if first_waiter() == text then redis.pcall('ZADD', KEYS[3], 'XX', heir_score, text) end
end

-- Tells the waiters from the given rank on that the name is taken for left ms.
-- They retry at once if left is -1, and older clients always do.
local function announce_lease(rank, left)
  for _, text in ipairs(redis.pcall('ZRANGE', KEYS[3], rank, '999')) do
    local waiter = parse_ticket(text)
    if waiter then push(waiter, '0 ' .. left) end
  end
end

-- Tells the waiters that a minimum hold ends in left ms.
local function announce_hold(left)
  local text = first_waiter()
  if not text then return end
  local first = parse_ticket(text)
  if first and push(first) and tonumber(left) <= short_hold then make_heir(text) end
  announce_lease('1', left)
end
