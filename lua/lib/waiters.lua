-- The waiters on a node of a quorum. KEYS.waiters holds their tickets, scored by
-- a place that is the same on every node. Commands on it raise no errors: waiters
-- that cannot queue fall back to polling.

-- include: queue

-- The place of a waiter that has none yet.
local LAST = '0'
-- The score of a reader that has been told to enter. It sorts before every place.
local CALLED = '0'
-- A waiter is told its exact rank only among the first few.
local MAX_AHEAD = 16

local function waiter_at(rank)
  return redis.pcall('ZRANGE', KEYS.waiters, rank, rank)[1]
end

-- Removes a ticket, if there is one. It returns an error reply if the ticket stays.
local function leave(text)
  local removed = text ~= '' and redis.pcall('ZREM', KEYS.waiters, text)
  if failed(removed) and tonumber(redis.pcall('ZSCORE', KEYS.waiters, text)) then
    return command_error('ZREM', removed)
  end
end

-- Moves a ticket to place, and returns the place. It returns nil if the ticket
-- cannot be queued or woken.
local function take_place(text, place, lifetime)
  local ticket = parse_ticket(text)
  if not ticket or not is_live(ticket) then return nil end
  if place == LAST then
    local last = redis.pcall('ZRANGE', KEYS.waiters, -1, -1, 'WITHSCORES')
    if failed(last) then return nil end
    place = string.format('%.0f', tonumber(last[2] or 0) + 1)
  end
  if failed(redis.pcall('ZADD', KEYS.waiters, place, text)) then return nil end
  if not is_fresh(redis.pcall('PTTL', KEYS.waiters), lifetime) then
    redis.pcall('PEXPIRE', KEYS.waiters, lifetime)
  end
  return place
end

-- Returns the number of tickets before text, or MAX_AHEAD if that is less.
local function count_ahead(text)
  for i, other in ipairs(redis.pcall('ZRANGE', KEYS.waiters, 0, MAX_AHEAD - 1)) do
    if other == text then return i - 1 end
  end
  return MAX_AHEAD
end

-- Returns the first ticket, or nil. It drops waiters that are dead, and the one
-- whose token is overdue; their next attempt restores their place.
local function first_live(overdue)
  for _ = 1, MOST_SERVED do
    local text = waiter_at(0)
    if not text then return nil end
    local ticket = parse_ticket(text)
    if ticket and ticket.token ~= overdue and is_live(ticket) then return ticket end
    leave(text)
  end
end

local function is_called(text)
  return text ~= '' and tonumber(redis.pcall('ZSCORE', KEYS.waiters, text)) == tonumber(CALLED)
end

local function count_called()
  return tonumber(redis.pcall('ZCOUNT', KEYS.waiters, CALLED, CALLED)) or 0
end

-- Tells the readers ahead of the first writer to enter, except the caller, and
-- reports whether there is such a writer. Each reader runs this script in turn, so
-- the score CALLED keeps it from visiting, or waking, all the others again.
local function call_readers(caller)
  local rank = count_called()
  for _ = 1, MOST_SERVED do
    local text = waiter_at(rank)
    if not text then return false end
    local ticket = parse_ticket(text)
    if ticket and ticket.limit then
      if failed(redis.pcall('ZADD', KEYS.waiters, 'XX', CALLED, text)) then return false end
      if ticket.token ~= caller then push(ticket) end
      rank = rank + 1
    elseif ticket and is_live(ticket) then
      return true
    else
      leave(text)
    end
  end
  return true
end

-- While the lock is held, the first waiter has a proxy in the ordinary queue, so
-- that break.lua and format 2's release.lua wake it too. The proxy's token is a
-- marker, which keeps the name for a moment and gives the waiter no right to it.
--
-- set_proxy makes ticket the one with a proxy, or none if it is nil. With renew, an
-- existing proxy is kept from expiring too.
local function set_proxy(ticket, renew)
  local route = ticket and string.match(ticket.text, '^%S+ %d+ 0?(%d+ %d+ %S+)')
  local proxy = route and 'roll:' .. ticket.token .. ' 250 ' .. route
  local old = redis.pcall('ZRANGE', KEYS.queue, 0, 0)[1]
  if old and old ~= proxy and string.find(old, '^roll:') then withdraw(old) end
  if proxy and (old ~= proxy or renew) then enqueue(proxy, 0, redis.call('PTTL', KEYS.waiters)) end
end

-- Reports whether the value of the lock key is a marker that a proxy has caused.
local function is_proxy_marker(value)
  return type(value) == 'string' and string.find(value, '^roll:%x+[-:][-%x]+$')
end
