-- No message announces that a lease has expired, and an heir (heir.lua) may have
-- died or frozen. So a few waiters check right after it. Frozen waiters collect at
-- the front of a queue, while the latest to arrive were running most recently, so
-- there are lookouts at both ends.

-- include: reply
-- include: queue

local LOOKOUTS_PER_END = 8

-- Returns the first ticket and the lookouts behind it, and a map of their duties.
local function lookouts()
  local texts, duties = redis.pcall('ZRANGE', KEYS[3], 0, LOOKOUTS_PER_END), {}
  for i, text in ipairs(texts) do duties[text] = i == 1 and CHECK_ON_TIME or CHECK_LATER end
  if #texts <= LOOKOUTS_PER_END then return texts, duties end
  for _, text in ipairs(redis.pcall('ZRANGE', KEYS[3], -LOOKOUTS_PER_END, -1)) do
    if not duties[text] then texts[#texts + 1], duties[text] = text, CHECK_LATER end
  end
  return texts, duties
end

-- The lookouts may all give up before the lease ends, so the other waiters check
-- too. Each draws one of as many slots as there are waiters, by its random token.
-- The rate of checks is then the same for any number of them.
--
-- Minimum holds can follow each other without a gap. Each such check would find the
-- next hold and schedule another check, so only the lookouts watch a kept name.
local function duty_of(text, kept)
  local _, duties = lookouts()
  if duties[text] then return duties[text] end
  if kept then return CHECK_LAST end
  local waiters = redis.pcall('ZCARD', KEYS[3])
  if failed(waiters) then return CHECK_ON_TIME end
  return CHECK_LATER + tonumber(string.sub(text, 1, 6), 16) % waiters
end

-- Tells the first waiter and the lookouts, but for the ticket in except, that the
-- name is taken for left ms. They retry at once if left is RETRY_NOW.
local function alert_lookouts(left, except)
  for _, text in ipairs((lookouts())) do
    local ticket = text ~= except and parse_ticket(text)
    if ticket then push(ticket, '0 ' .. left) end
  end
end
