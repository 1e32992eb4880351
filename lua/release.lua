-- Frees the lock if the token holds it, and hands it to the waiters. Comparing and
-- deleting must be one script: between a GET and a DEL the lease could end and
-- another holder's lock be deleted.
--
-- Keys: lock, fence, queue, leases, holders. While a cluster moves the slot the
-- queue is missing, and waiters find the free lock by retrying.
-- Replies, where code is DONE, or REVOKED if the lock was revoked:
--   "NOT_HELD time fence exclusive since"      see not_found.lua
--   "code"                                     released
--   "code NEXT_GRANTED fence time[ holders]"   the successor holds the lock
--   "code NEXT_QUEUED left time fence holder"  another waiter does (defer_successor.lua)
--   "code NEXT_PASSED left time fence holder"  likewise, but no successor is queued

local token, retention = ARGV[1], ARGV[2]
-- Optional: the token's own ticket to withdraw, the ticket of the next waiter in
-- the caller's process, and the queue's lifetime ('0' if that waiter has no inbox).
local ticket, successor, lifetime = ARGV[3] or '', ARGV[4] or '', ARGV[5]

-- include: codes

-- 1. The token holds the lock, and nobody waits.

local current = redis.pcall('GET', KEYS.lock)
local held = current == token or type(current) == 'string' and string.sub(current, 1, #token + 1) == token .. ' '
if held and ticket == '' and successor == '' and (not KEYS.queue or redis.pcall('EXISTS', KEYS.queue) == 0) then
  redis.call('DEL', KEYS.lock)
  return string.sub(token, 1, 8) .. ' ' .. DONE
end

-- 2. The token holds the lock, and the first waiter wants it for itself.

-- include: answer
-- include: hand_to
-- include: defer_successor

if failed(current) then return command_error('GET', current) end
local withdrawal_err = withdraw(ticket)
local own = successor ~= '' and parse_ticket(successor) or nil

-- Returns the reply, given the waiter that got the lock. If none did, it deletes the
-- lock. The successor needs left and description only for a shared lock.
local function finish(code, holder, left, description)
  if not holder then
    redis.call('DEL', KEYS.lock)
    return code
  end
  if own and own.grant then return code .. ' ' .. NEXT_GRANTED .. ' ' .. own.grant end
  if not description then left, description = holder.ttl, holder.fence .. ' ' .. holder.metadata end
  if own and own.retry then left = own.retry end
  return code .. ' ' .. defer_successor(own and successor, lifetime, left, description)
end

local first = held and next_waiter(own)
if held and not (first and first.limit) then
  return answer(token, finish(DONE, first and hand_to(first, retention, own)))
end

-- 3. The lock is shared, and other holders remain.

-- include: standing
-- include: depart

local state, shared_left = standing(current, token)
local code = state == 'held' and DONE or REVOKED
local vacant = true
if shared_since(current) and KEYS.leases then vacant = depart(current, token, shared_left ~= nil, retention) end
if state and not vacant then return answer(token, code) end

-- 4. The rest: a lost or revoked lock, a last shared holder, or shared waiters.

-- include: not_found
-- include: describe
-- include: serve

-- A ticket that stays will be granted the lock, so the caller must try again.
if not state then return answer(token, withdrawal_err or not_found(current)) end
if not held then first = next_waiter(own) end
local last = first and serve(first, retention, own)
if last and last.holders and not (own and own.grant) then
  return answer(token, finish(code, last, describe(redis.call('GET', KEYS.lock))))
end
return answer(token, finish(code, last))
