-- Takes the lock, or queues the ticket if the lock is taken or others have waited
-- longer. It is idempotent: a token that holds the lock gets the same fence again.
--
-- Keys: lock, fence, queue, leases, holders.
-- Replies:
--   "fence time[ holders]"              granted; holders only for a shared lock
--   "0 left time queued fence holder"   refused (describe.lua); left is -3 if this
--                                       token's lock was revoked

local token, value, ttl, retention = ARGV[1], ARGV[2], ARGV[3], ARGV[4]
-- Optional: the ticket, the queue's lifetime, the waiter's place ('0' for last),
-- an earlier ticket to withdraw, and the limit of a shared request.
local ticket, lifetime, place, stale, limit = ARGV[5], ARGV[6], ARGV[7], ARGV[8], ARGV[9]

-- include: mint

-- Everything that can raise an error comes before the write.
local at = ' ' .. now()
local contended = redis.call('EXISTS', KEYS[3]) == 1
local set = redis.pcall('SET', KEYS[1], value, 'NX', 'PX', ttl)
local taken = set and not failed(set)

-- Mints the fence of the lock just taken. No lock may exist without one.
local function fence_or_free()
  local fence, err = mint_fence(retention)
  if err then redis.call('DEL', KEYS[1]) end
  return fence, err
end

-- The common case returns early, because Redis rebuilds every function below on
-- each run.
if taken and not contended and not limit then
  local fence, err = fence_or_free()
  return err or fence .. at
end

-- include: fence
-- include: standing
-- include: describe
-- include: serve
-- include: roll
-- include: heir

local own = {
  text = ticket, token = token, ttl = ttl, metadata = string.sub(value, #token + 1),
  limit = limit and tonumber(limit), place = place and place ~= '0' and tonumber(place),
}

-- Replies for a token that holds the lock key. A shared request shares the lock,
-- even if a format 2 script granted it, and admits the waiters that fit.
local function granted(fence, err)
  if err or not limit then return err or fence .. at end
  if not join(own, 0, fence) then
    redis.call('DEL', KEYS[1])
    return own.err
  end
  local last = contended and serve(1, retention) or own
  return fence .. at .. ' ' .. last.holders
end

-- Queues the ticket, if a push can reach it, and reports whether it is queued.
local function wait()
  if not ticket or ticket == '' then return false end
  withdraw(stale)
  -- A place in the future is from another clock, and every newcomer would pass it.
  local past = own.place and own.place < tonumber(now())
  return is_live(parse_ticket(ticket)) and enqueue(ticket, past and place or now(), lifetime)
end

local function refusal(holder, fence, queued, retry)
  local left, description = describe(holder, fence)
  return '0 ' .. (retry or left) .. at .. (queued and ' 1 ' or ' 0 ') .. description
end

-- Gives a lock that has no holder to the first waiter, and returns the reply. With
-- announce, the other waiters learn of the new lease.
local function serve_queue(queued, announce)
  local last = serve(0, retention, own)
  if not last then
    -- The waiters ahead cannot be notified.
    withdraw(ticket)
    grant(own, 0, retention)
  end
  if announce and last then announce_lease('0', last.ttl) end
  if own.grant and not own.holders then return granted(own.fence) end
  return own.grant or own.err or refusal(redis.call('GET', KEYS[1]), last.fence, queued)
end

if taken then
  if contended and has_heir() then return serve_queue(wait(), true) end
  local others = contended and recall_waiters(ticket) or 0
  if others > 0 then
    local queued = wait()
    local marker = start_roll(others + (queued and 1 or 0))
    if marker then return refusal(marker, nil, queued, roll_window) end
    withdraw(ticket)
  end
  return granted(fence_or_free())
end

local current, record = redis.pcall('GET', KEYS[1]), redis.pcall('GET', KEYS[2])
if failed(record) then return refused('GET', record) end
if failed(current) then return refused('GET', current) end
-- Without memory for a new lock, a held one can still be confirmed or waited for.
if failed(set) and not (current and out_of_memory(set)) then return refused('SET', set) end
current = current or ''

-- A repeated request never shortens the lease, since it may arrive after an
-- extension. It does rewrite an equal one, to give WAIT something to wait for.
local state, shared_left = standing(current, token)
if state == 'revoked' then
  -- The marker stays: this may be a late request from a holder still at work.
  return '0 -3' .. at .. ' 0 0 '
elseif shared_left then
  follow_longest_lease()
  if shared_left < tonumber(ttl) then set_lease(token, ttl) end
  local fence, err = current_fence(holder_record(token), retention)
  return err or fence .. at .. ' ' .. count_holders()
elseif state then
  if redis.call('PTTL', KEYS[1]) <= tonumber(ttl) then redis.call('PEXPIRE', KEYS[1], ttl) end
  return granted(current_fence(fence_in(record), retention))
end

local since, revoked = shared_since(current)
if since and not revoked and limit then
  -- A marker without holders is about to expire, or its holders were evicted and
  -- may still be at work. Either way the caller waits.
  local holders = count_holders()
  if holders > 0 then serve(holders, retention, own) end
  return own.grant or own.err or refusal(current, nil, wait(), own.retry)
end

local queued = wait()
if queued and string.find(current, '^kept:') then make_heir(ticket) end
local complete, retry = roll_state(current)
if not complete then return refusal(current, fence_in(record), queued, retry) end
return serve_queue(queued)
