-- Frees the lock if the token holds it, and hands it to the waiters. Comparing and
-- deleting must be one script: between a GET and a DEL the lease could end and
-- another holder's lock be deleted.
--
-- Keys: lock, fence, queue, leases, holders. While a cluster moves the slot the
-- queue is missing, and waiters find the free lock by retrying.
-- Replies, where found is 1, or 2 if the lock was revoked:
--   "0"                                the token does not hold the lock
--   found                              released
--   "found 1 fence time[ holders]"     the successor holds the lock
--   "found 2 left time fence holder"   another waiter does; the successor is queued
--   "found 3 left time fence holder"   likewise, but no successor is queued

local token, retention = ARGV[1], ARGV[2]
-- Optional: the token's own ticket to withdraw, the ticket of the next waiter in
-- the caller's process, and the queue's lifetime ('0' if that waiter has no inbox).
local ticket, successor, lifetime = ARGV[3], ARGV[4], ARGV[5]

-- include: value

local current = redis.pcall('GET', KEYS[1])

-- The common case returns early, because Redis rebuilds every function below on
-- each run.
local plain = not ticket and KEYS[3] and type(current) == 'string'
if plain and owns(current, token) and redis.pcall('EXISTS', KEYS[3]) == 0 then
  redis.call('DEL', KEYS[1])
  return 1
end

-- include: evidence
-- include: standing
-- include: serve

if failed(current) then return refused('GET', current) end
withdraw(ticket)
local state, shared = standing(current, token)
local found = state == 'held' and 1 or '2'

-- While other shared holders remain, a released permit or a withdrawn ticket may
-- let waiters in.
local since, revoked = shared_since(current)
local others_expired = false
if since and KEYS[4] then
  local allowed, holders = pcall(count_holders)
  if shared and holders == 1 then
    local readable, left = pcall(lease_at, 0)
    others_expired = readable and left <= 0
    -- The last holder leaves the marker to the code below. While the slot is
    -- migrating, a script cannot touch a key again once it has emptied it.
    redis.call('DEL', KEYS[4], KEYS[5])
  elseif shared then
    remove_holder(token)
  elseif allowed and holders > 0 then
    -- An expired lease would come back to life if the clock stepped back.
    pcall(remove_holder, token)
  end
  if shared and allowed then holders = holders - 1 end
  if allowed and holders > 0 and not revoked then serve(holders, retention) end
  if state and holders ~= 0 then return found end
end
if not state then return not_found(current) end

-- An expired holder may have been a frozen waiter, with others behind it. Free the
-- lock and wake the waiters, so that they register again (roll.lua). As after any
-- expiry, they cannot do so while the slot is migrating.
if others_expired then
  -- include: heir
  if first_waiter() then
    redis.call('DEL', KEYS[1])
    announce_lease('0', -1)
    return found
  end
end

local own = successor and parse_ticket(successor)
local last = KEYS[3] and serve(0, retention, own)
if not last then
  redis.call('DEL', KEYS[1])
  return found
end
if own and own.grant then return found .. ' 1 ' .. own.grant end

local queued = own and lifetime ~= '0' and enqueue(successor, now(), lifetime)
local left, holder = last.ttl, last.fence .. ' ' .. last.metadata
if last.holders then
  -- include: describe
  left, holder = describe(redis.call('GET', KEYS[1]))
end
return found .. (queued and ' 2 ' or ' 3 ') .. (own and own.retry or left) .. ' ' .. now() .. ' ' .. holder
