-- Who gets a lock whose lease has expired. If nothing was heard from its holder,
-- that may have been a frozen waiter with more behind it, and all waiters must be
-- asked (roll.lua). Otherwise the first one is the heir, and only a few others look
-- out for the end of the lease (lookouts.lua).
--
-- The evidence is in the first ticket's score, so any grant takes it away.

-- An heir is READY if it has made a request during a minimum hold. It is PRESUMED
-- if only the holder has made one.
local READY, PRESUMED = 1, 2
-- A presumed heir has half a microsecond off its score instead. It can be first for
-- long, and a waiter that returns to an earlier place must still pass it.
local READY_SCORE = -2

-- Returns the first ticket and its score, or nil.
local function queue_head()
  local head = redis.pcall('ZRANGE', KEYS[3], '0', '0', 'WITHSCORES')
  return head[1], head[2] and tonumber(head[2])
end

-- Returns READY, PRESUMED or nil, given the last fence or nil. Waiters that came
-- after the last grant were running then, so the first needs no mark.
local function heir_state(fence)
  local _, score = queue_head()
  if score == READY_SCORE then return READY end
  if score and (score % 1 ~= 0 or fence and score > tonumber(fence)) then return PRESUMED end
  return nil
end

-- Records that the holder is running.
local function presume_heir()
  local text, score = queue_head()
  if score and score % 1 == 0 then
    redis.pcall('ZADD', KEYS[3], 'XX', string.format('%.1f', score - 0.5), text)
  end
end

-- Makes a ticket the ready heir if it is first in the queue.
local function make_heir(text)
  if queue_head() == text then redis.pcall('ZADD', KEYS[3], 'XX', READY_SCORE, text) end
end
