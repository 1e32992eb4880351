-- Taking turns on a node of a quorum. A node never grants its vote to an absent
-- waiter. It wakes the first one, and refuses the others until that one retries or
-- its grace is over. The order only ever withholds votes, so exclusion does not
-- depend on it.
--
-- A script that can take or free a node runs between open_turn and close_turn. Its
-- work does not depend on the number of waiters, except for those that it lets in
-- or finds dead.

-- include: waiters
-- include: pauses

-- How many ms a woken waiter has to retry, and how many of them turn.deadline
-- includes. Earlier versions have a shorter grace. They would take a later deadline
-- for a step of the clock, and drop the waiter at once. So grace_left adds the rest.
local grace, stored_grace
-- Whether there are waiters or a turn to look after.
local contended

-- Returns the reply to a GET of the lock key.
local function open_turn(grace_ms, stored_ms)
  grace, stored_grace = tonumber(grace_ms), tonumber(stored_ms)
  contended = redis.pcall('EXISTS', KEYS.waiters, KEYS.turn) ~= 0
  local value = redis.pcall('GET', KEYS.lock)
  if not contended then return value end
  load_turn()
  if not is_proxy_marker(value) then return value end
  redis.pcall('DEL', KEYS.lock)
  return false
end

local function grace_left()
  return time_to(tonumber(turn.deadline) + grace - stored_grace, grace + LONG_PAUSE.length)
end

-- Returns the ticket whose turn is next, or nil.
local function first_waiter()
  return first_live(not grace_left() and turn.woken)
end

-- Reports whether the value of the lock key leaves room for a request.
local function admits(value, shared)
  local since, revoked = shared_since(value)
  return not value or shared and since and not revoked
end

-- Wakes the first waiter, and reports whether it did. Suppose that a majority is
-- held and this node is free. A waiter that is woken takes the node and hands it
-- back, and either script would wake it or the next reader again, without end. So
-- nobody wakes itself, and no reader wakes another.
local function wake(first, caller)
  if first.token == turn.woken or first.token == caller.token or first.limit and caller.shared then
    return false
  end
  push(first)
  turn.woken, turn.deadline = first.token, after(stored_grace + (pause_left() or 0))
  return true
end

-- Wakes the waiters that can have this node now, and stores the turn. caller has
-- the token and the mode of an attempt, and caller.more says that another attempt
-- is coming. It returns the first waiter, and whether this call woke it.
local function close_turn(caller)
  if not contended and not caller.more then return nil end
  local value, first = as_text(redis.pcall('GET', KEYS.lock)), first_waiter()
  local woke = false
  if first and admits(value, first.limit) then
    if first.limit and not pause_left() and not writer_window_left() then call_readers(caller.token) end
    woke = wake(first, caller)
    set_proxy(nil)
  else
    turn.woken = UNSET
    set_proxy(first, first and first.token == caller.token)
  end
  store_turn(value, first or caller.more, grace)
  return first, woke
end
