-- Passing the lock on after a minimum hold. No release ends the hold, so the
-- waiters would all retry when its marker expires, and then all re-register.
--
-- Instead the first waiter shows that it is not frozen by retrying during the
-- hold, which makes it the heir. The first request after the hold grants it the
-- lock, as a release would. The other waiters only set a timer as a fallback.

-- include: recall

-- The heir is marked by a score that sorts before any time of arrival.
local HEIR_SCORE = '-2'

local function first_waiter()
  local first = redis.pcall('ZRANGE', KEYS[3], '0', '0', 'WITHSCORES')
  return first[1], first[2] and tonumber(first[2]) == tonumber(HEIR_SCORE)
end

local function has_heir()
  local _, is_heir = first_waiter()
  return is_heir
end

-- Makes a ticket the heir if it is first in the queue.
local function make_heir(text)
  if first_waiter() == text then redis.pcall('ZADD', KEYS[3], 'XX', HEIR_SCORE, text) end
end

-- Tells the waiters that a minimum hold ends in left ms.
local function announce_hold(left)
  local text = first_waiter()
  if not text then return end
  local first = parse_ticket(text)
  -- A short hold leaves no time for a retry.
  if first and push(first) and tonumber(left) <= RESPONSE_WINDOW then make_heir(text) end
  announce_lease('1', left)
end
