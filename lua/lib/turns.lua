-- Taking turns on a node of a quorum. A node never grants its vote to an absent
-- waiter. It wakes the first one, and refuses the others until that one retries.
-- The order only ever withholds votes, so exclusion does not depend on it.
--
-- KEYS[6] holds the tickets, scored by a place that is the same on every node.
-- KEYS[7] holds the fields of turn while the name is contended. Commands on these
-- keys raise no errors: waiters that cannot queue fall back to polling.

-- include: queue
-- include: standing

-- The last argument is how many ms a woken waiter has to retry.
local grace = tonumber(table.remove(ARGV))

-- Clients that poll cannot queue, and a refused poll leaves no trace. So a name
-- that stays busy is left free now and then: briefly, unless such a client has
-- been seen in the last outsider_memory ms.
local first_pause_after, outsider_memory = 5000, 10000
local short_pause, long_pause = {length = 40, every = 1000}, {length = 100, every = 250}
-- How long a writer that polls keeps new readers out. It outlasts the poll.
local writer_window = 750

-- The first five fields are times in ms. '0' is unset.
--
--   due         the next pause
--   paused      the end of the current pause
--   outsiders   the end of outsider_memory
--   writer      the end of writer_window
--   deadline    the end of the woken waiter's grace
--   woken       its token
--   record      the fence record, if the lock was left free
local fields = {'due', 'paused', 'outsiders', 'writer', 'deadline', 'woken', 'record'}
local turn = {}
for _, field in ipairs(fields) do turn[field] = '0' end

local function as_text(reply)
  return type(reply) == 'string' and reply or nil
end

local function lock_value()
  return as_text(redis.pcall('GET', KEYS[1]))
end

local function read_record()
  return string.match(as_text(redis.pcall('GET', KEYS[2])) or '', '^%d+$') or '1'
end

local function after(ms)
  return string.format('%.0f', now_ms() + ms)
end

-- Returns the ms until a time, or nil if it has passed. More than limit means that
-- the clock has stepped back.
local function time_to(at, limit)
  local left = (tonumber(at) or 0) - now_ms()
  return left > 0 and left <= limit and left or nil
end

local function note_outsider()
  turn.outsiders = after(outsider_memory)
  if not time_to(turn.due, long_pause.every) then turn.due = after(long_pause.every) end
end

local function start_pause()
  local pause = time_to(turn.outsiders, outsider_memory) and long_pause or short_pause
  turn.paused, turn.due = after(pause.length), after(pause.length + pause.every)
end

-- While the lock is held, the first waiter has a proxy in the ordinary queue, so
-- that break.lua and the release of format 2 wake it too. The proxy's token is a
-- marker, which keeps the name for a moment and gives the waiter no right to it.
local function add_proxy(ticket)
  local route = string.match(ticket.text, '^%S+ %d+ 0?(%d+ %d+ %S+)')
  if route then enqueue('roll:' .. ticket.token .. ' 250 ' .. route, 0, redis.call('PTTL', KEYS[6])) end
end

-- An uncontended name has neither key, and skips everything here.
local active = redis.pcall('EXISTS', KEYS[6], KEYS[7]) ~= 0
-- Set when waiters may have become eligible without being woken.
local unannounced = false

if active then
  local stored = as_text(redis.pcall('GET', KEYS[7])) or ''
  local words = {string.match(stored, '^(%d+) (%d+) (%d+) (%d+) (%d+) (%S+) (%d+)$')}
  for i, word in ipairs(words) do turn[fields[i]] = word end
  if turn.record ~= '0' and turn.record ~= read_record() then note_outsider() end

  local proxy = redis.pcall('ZRANGE', KEYS[3], 0, 0)[1]
  if proxy and string.find(proxy, '^roll:') then withdraw(proxy) end
  if string.find(lock_value() or '', '^roll:%x+[-:][-%x]+$') then
    redis.pcall('DEL', KEYS[1])
    unannounced = true
  end
end

local function leave(text)
  if active and text and text ~= '' then redis.pcall('ZREM', KEYS[6], text) end
end

-- Moves a ticket to place, or to the back if that is '0'. It returns the place,
-- or nil if the ticket cannot be queued or woken.
local function take_place(text, place, lifetime)
  local ticket = parse_ticket(text)
  if not ticket or not is_live(ticket) then return nil end
  if place == '0' then
    local last = redis.pcall('ZRANGE', KEYS[6], -1, -1, 'WITHSCORES')
    if failed(last) then return nil end
    place = string.format('%.0f', tonumber(last[2] or 0) + 1)
  end
  if failed(redis.pcall('ZADD', KEYS[6], place, text)) then return nil end
  redis.pcall('PEXPIRE', KEYS[6], lifetime)
  active = true
  return place
end

local function grace_left()
  return time_to(turn.deadline, grace + long_pause.length)
end

-- Returns the tickets up to the first exclusive one. It drops waiters that are dead
-- or have ignored a wakeup; their next attempt restores their place.
local function front()
  local tickets = {}
  for _ = 1, 256 do
    local text = redis.pcall('ZRANGE', KEYS[6], #tickets, #tickets)[1]
    if not text then break end
    local ticket = parse_ticket(text)
    if ticket and is_live(ticket) and (ticket.token ~= turn.woken or grace_left()) then
      tickets[#tickets + 1] = ticket
      if not ticket.limit then break end
    else
      leave(text)
      unannounced = true
    end
  end
  return tickets
end

-- Reports whether the value of the lock key leaves room for a request.
local function admits(value, shared)
  local since, revoked = shared_since(value)
  return not value or shared and since and not revoked
end

-- Wakes the first waiter and the readers that can join it, unless that waiter is
-- the caller or both are readers. Without these exceptions, a free node beside a
-- held majority would wake its waiters in an endless loop.
local function wake_waiters(tickets, caller)
  local first = tickets[1]
  local needless = first.token == turn.woken or first.token == caller.token or first.limit and caller.shared
  if needless and not unannounced then return end
  for _, ticket in ipairs(tickets) do
    if ticket.token ~= caller.token and (ticket == first or ticket.limit) then push(ticket) end
  end
  if first.token ~= caller.token then
    turn.woken, turn.deadline = first.token, after(grace + (time_to(turn.paused, long_pause.length) or 0))
  end
end

-- Ends every script: wakes the waiters that can vote now and stores turn. It
-- returns the first waiter. caller.more says that another is about to try.
local function advance(caller)
  if not active and not caller.more then return nil end
  local value, tickets = lock_value(), front()
  local first = tickets[1]
  if first and admits(value, first.limit) then
    wake_waiters(tickets, caller)
  else
    turn.woken = '0'
    if first then add_proxy(first) end
  end

  local wanted = first or caller.more
  if wanted and not value and turn.due == '0' then turn.due = after(first_pause_after) end
  if wanted or value and turn.due ~= '0' or time_to(turn.writer, writer_window) then
    turn.record = value and '0' or read_record()
    local words = {}
    for i, field in ipairs(fields) do words[i] = turn[field] end
    local lifetime = math.max(redis.call('PTTL', KEYS[1]), 0) + grace + outsider_memory
    redis.pcall('SET', KEYS[7], table.concat(words, ' '), 'PX', string.format('%.0f', lifetime))
  else
    redis.pcall('DEL', KEYS[7])
  end
  return first
end
