-- Asks a node for its vote, and queues the ticket if the node is taken or it is
-- another waiter's turn. A token that has the vote gets it again.
--
-- Keys: lock, fence, queue, leases, holders, waiters, turn.
-- Reply: that of acquire.lua. On a contended name "@place ahead due rival" precedes it:
--   place   the ticket's, or 0
--   ahead   how many waiters will check before the caller has to
--   due     the ms until the next pause, or 0
--   rival   the start of the token that has the vote, 'shared', RESERVED or NO_RIVAL

local token, value, ttl, retention, grace_ms = ARGV[1], ARGV[2], ARGV[3], ARGV[4], ARGV[5]
-- The ticket and an earlier one to withdraw may be ''.
local ticket, stale, place, lifetime = ARGV[6], ARGV[7], ARGV[8], ARGV[9]
-- A waiter that is polling cannot queue. An admitted reader follows one of its
-- process whose turn has come.
local shared, polling, admitted = ARGV[10] == '1', ARGV[11] == '1', ARGV[12] == '1'
-- See distinct.lua.
local floor, rank, nodes = tonumber(ARGV[13]), tonumber(ARGV[14]), tonumber(ARGV[15])

-- include: reply
-- include: mint

-- This can raise an error, so it comes before any write.
local at = ' ' .. now()

-- Takes the lock key if it is free. It returns the fence, or nil and any error.
local function take()
  local set = redis.pcall('SET', KEYS[1], value, 'NX', 'PX', ttl)
  if failed(set) then return nil, refused('SET', set) end
  if not set then return nil end
  local fence, err = mint_fence(retention)
  if err then redis.call('DEL', KEYS[1]) end
  return fence, err
end

-- The common case returns early, because Redis rebuilds every function below on
-- each run.
if not shared and redis.pcall('EXISTS', KEYS[6], KEYS[7]) == 0 then
  local fence = take()
  if fence then return answer(token, fence .. at) end
end

-- include: describe
-- include: distinct
-- include: turns

local RESERVED, NO_RIVAL = 'turn', '-'
-- No push announces the death of a waiter, so a reader that only a waiting writer
-- keeps out checks after this many ms.
local BLOCKED_RETRY = 500

-- Returns the ms after which to retry if the caller could have the node, but others
-- go first. called says that the caller is a reader whose turn has come.
local function reserved(current, called)
  if admitted or not admits(current, shared) or standing(current, token) then return nil end
  if shared and writer_window_left() then return writer_window_left() end
  if polling and not current then return nil end
  if called or pause_left() then return pause_left() end
  local first = first_waiter()
  if not first or first.token == token then return nil end
  if shared and (not call_readers(token) or is_called(ticket)) then return nil end
  return grace_left() or BLOCKED_RETRY
end

-- Adds the caller to the shared holders with add, which is share or add_holder. It
-- returns an error reply, or nil.
local function join(add, fence)
  local ok, err = pcall(add, token, string.sub(value, #token + 1), ttl, fence)
  if ok then return nil end
  if add == share then redis.call('DEL', KEYS[1]) end
  return refused('HSET, HDEL, ZADD, ZSCORE or ZRANGE', failed(err) and err or {err = err})
end

-- Gives the caller the vote if current, the value of the lock key, allows that. It
-- returns the fence, or nil and any error.
local function vote(current)
  local fence, err = take()
  if fence then return fence, shared and join(share, fence) end
  -- Without memory for a new lock, a held one can still be confirmed or waited for.
  if err and not (current and out_of_memory(err)) then return nil, err end

  -- A repeated request never shortens the lease, since it may arrive after an
  -- extension.
  local state, shared_left = standing(current, token)
  if state == 'held' and shared_left then
    if shared_left < tonumber(ttl) then set_lease(token, ttl) end
    return current_fence(holder_record(token), retention)
  elseif state == 'held' then
    if redis.call('PTTL', KEYS[1]) <= tonumber(ttl) then redis.call('PEXPIRE', KEYS[1], ttl) end
    return current_fence(last_fence(), retention)
  end

  -- A marker without holders is about to expire, or its holders were evicted and
  -- may still be at work. Either way the caller waits.
  if not admits(current, shared) or count_holders() == 0 then return nil end
  fence, err = mint_fence(retention)
  return fence, err or join(add_holder, fence)
end

local function reply(own_place, ahead, rival, text)
  return answer(token, string.format('@%s %d %d %s ', own_place or LAST, ahead, next_pause(), rival) .. text)
end

local current = open_turn(grace_ms)
if failed(current) then return refused('GET', current) end
if turn.woken == token then turn.woken = UNSET end
leave(stale)
local called = contended and shared and is_called(ticket)
local queued = contended and not called and take_place(ticket, place, lifetime)
local wait = contended and reserved(current, called)
local caller = {token = token, shared = shared}

local fence, err
if not wait then fence, err = vote(current) end
if fence or err then
  if contended then leave(ticket) end
  if not err and not shared then turn.writer = UNSET end
  if not err and shared then fence = distinct_fence(token, retention, floor, rank, nodes) end
  close_turn(caller)
  return err or reply(nil, 0, NO_RIVAL, fence .. at .. (shared and ' ' .. count_holders() or ''))
end

queued = queued or take_place(ticket, place, lifetime)
local ahead = queued and count_ahead(ticket) or 0
if polling and not shared and shared_since(current) then
  turn.writer, contended = after(WRITER_WINDOW), true
end
contended, caller.more = contended or queued, wait and pause_left()
local _, woke = close_turn(caller)

-- The marker stays: this may be a late request from a holder still at work.
if standing(current, token) == 'revoked' then
  return reply(queued, 0, NO_RIVAL, REFUSED .. ' ' .. LEFT_REVOKED .. at .. ' 0 0 ')
end
local left, holder, rival = nil, '0 roll:', RESERVED
if current then left, holder = describe(current, last_fence()) end
if wait and woke then
  -- No release has alerted the others, so the caller sees to it that the waiter it
  -- woke takes its turn.
  wait, ahead = grace_left(), 0
elseif not wait then
  rival = string.match(current, '^(%x%x%x%x%x%x%x%x)%-') or string.match(current, '^shared') or NO_RIVAL
end
return reply(queued, ahead, rival, REFUSED .. ' ' .. (wait or left) .. at .. ' 0 ' .. holder)
