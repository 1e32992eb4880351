-- Re-registration. A free lock with a queue means that a lease or a minimum hold
-- has ended. The last grant may have gone to a frozen waiter, and any number of
-- others may be frozen too. Redis still counts them as subscribed, so granting to
-- each in turn would cost a lease apiece. Granting to the caller would break the
-- order.
--
-- Instead the queue is emptied, and the waiters are asked to register again at
-- their old places. A marker keeps the name until all have, or for RESPONSE_WINDOW
-- ms. If no request comes after that, the marker expires.

-- include: now
-- include: broadcast

-- How many ms the marker lasts.
local ROLL_LIFETIME = 250

-- Empties the queue, asks every waiter but the caller to retry, and returns how
-- many may respond. Those beyond the first thousand retry on their own timers.
local function recall_waiters(own_text)
  local queue = redis.pcall('ZPOPMIN', KEYS.queue, 1000)
  if failed(queue) then return 0 end
  redis.pcall('DEL', KEYS.queue)
  local others = 0
  for i = 1, #queue, 2 do
    local ticket = queue[i] ~= own_text and parse_ticket(queue[i])
    if ticket then
      if not push(ticket) then return 0 end
      if is_live(ticket) then others = others + 1 end
    end
  end
  return others
end

-- Stores and returns the marker, or returns nil if the server refuses.
local function start_roll(expected)
  local marker = string.format('roll:%.0f:%d', tonumber(now()) + RESPONSE_WINDOW * 1000, expected)
  if not failed(redis.pcall('SET', KEYS.lock, marker, 'PX', ROLL_LIFETIME)) then return marker end
end

-- Reports whether value marks a re-registration that is complete. If one is still
-- running, the first few waiters also get the ms after which to retry and end it.
local function roll_state(value)
  local deadline, expected = string.match(value, '^roll:(%d+):(%d+)$')
  if not deadline then return false end
  local registered, left = redis.pcall('ZCARD', KEYS.queue), tonumber(deadline) - tonumber(now())
  if failed(registered) then registered = 0 end
  if left <= 0 or registered >= tonumber(expected) then return true end
  return false, registered <= 3 and math.ceil(left / 1000) or nil
end
