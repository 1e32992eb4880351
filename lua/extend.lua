-- Sets the lease if the token holds the lock.
--
-- Keys: lock and fence, or the lock alone while a cluster moves the slot, or all
-- five for a token that may be a shared holder.
-- Replies:
--   "DONE"                           extended; the fence was not needed
--   "DONE fence[ metadata]"          extended; metadata only in mode 'adopt'
--   "DONE_SHARED fence[ metadata]"   likewise, for a shared holder
--   "LONGER time " and one of those  the lease is longer than asked; a renewal omits it
--   "NOT_HELD"                       another holder has the lock
--   "NOT_HELD FREE [fence]"          the lock is free; a quorum needs its last fence
--   "NOT_HELD FREE marker"           others share it; a quorum's reader can rejoin
--   "NOT_HELD REVOKED"               the lock was revoked

-- The mode is 'set', 'adopt' for a token that was acquired elsewhere, or 'grow'
-- for a renewal. A request may arrive after a later one, so none of these cuts a
-- lease. Only 'shorten' does, which a caller sends after the reply LONGER.
local token, ttl, retention, mode = ARGV[1], ARGV[2], ARGV[3], ARGV[4]
-- Optional: the holder's fence on a quorum, or 0 if unknown. This node may have voted
-- in an earlier attempt, whose handback is still on its way. Raising the record to
-- the fence makes that handback harmless; see quorum/handback.lua.
local own_fence = ARGV[5]
-- In mode 'shorten', the server's time after which the request acts like 'set'. By
-- then the holder may rely on a longer lease again.
local deadline = ARGV[6]

-- include: codes

-- 1. The token holds the lock alone, and renews it.

-- Reads come first, since they can raise an error. The first write is a PEXPIRE,
-- which Redis allows when it is out of memory.
local current = redis.pcall('GET', KEYS.lock)
local held = current == token or type(current) == 'string' and string.sub(current, 1, #token + 1) == token .. ' '
local remaining = held and redis.call('PTTL', KEYS.lock)
local longer = held and remaining > tonumber(ttl)
-- A longer lease is written again: without a write, WAIT counts replicas that never
-- got it.
local lease = longer and string.format('%.0f', remaining) or ttl
if held and mode == 'grow' then
  redis.call('PEXPIRE', KEYS.lock, lease)
  if KEYS.fence and redis.call('PTTL', KEYS.fence) < tonumber(retention) then
    redis.call('PEXPIRE', KEYS.fence, retention)
  end
  if not own_fence then return string.sub(token, 1, 8) .. ' ' .. DONE end
end

-- 2. The token holds the lock alone, and sets its lease. A quorum's renewal ends here too.

-- include: answer
-- include: now
-- include: raise_fence

local cuts = mode == 'shorten' and tonumber(now()) <= tonumber(deadline)
if cuts then longer, lease = false, ttl end

-- Keeps the fence record for as long as the new lease, and returns the reply.
local function extended(code, recorded, metadata)
  local prefix = longer and mode ~= 'grow' and LONGER .. ' ' .. now() .. ' ' or ''
  if not KEYS.fence then return prefix .. DONE end
  if own_fence and tonumber(recorded or 0) < tonumber(own_fence) then
    raise_fence(own_fence, retention)
    if recorded and code == DONE_SHARED then redis.call('HSET', KEYS.holders, token, own_fence .. metadata) end
    recorded = own_fence
  end
  if mode == 'grow' then
    keep_fence(retention)
    return DONE
  end
  local fence, err = current_fence(recorded, retention)
  return err or prefix .. code .. ' ' .. fence .. (mode == 'adopt' and metadata or '')
end

if failed(current) then return command_error('GET', current) end
if held then
  local recorded = last_fence()
  if mode ~= 'grow' then redis.call('PEXPIRE', KEYS.lock, lease) end
  return answer(token, extended(DONE, recorded, string.sub(current, #token + 1)))
end

-- 3. The token has lost the lock, or is a shared holder.

-- include: not_held
-- include: standing

local function lost(...)
  return answer(token, not_held(table.concat({NOT_HELD, ...}, ' ')))
end

if not current then return lost(FREE, last_fence() or '') end
if mode == 'adopt' and not KEYS.leases and shared_since(current) then
  return redis.error_reply('TRYAGAIN the slot of a shared lock is being moved')
end
local state, left = standing(current, token)
if state == 'revoked' then return lost(REVOKED) end
if not state then
  local joinable = KEYS.leases and mode ~= 'adopt' and string.find(current, '^shared:%d+$')
  return joinable and lost(FREE, current) or lost()
end

local recorded, metadata = holder_record(token)
-- This always writes, which gives WAIT something to wait for.
follow_longest_lease()
longer = not cuts and left > tonumber(ttl)
if not longer then set_lease(token, ttl) end
if not cuts or tonumber(ttl) >= left then return answer(token, extended(DONE_SHARED, recorded, metadata)) end

-- 4. A shared lease has become shorter, and admit tells the first waiter.

-- include: admit

admit(count_holders(), retention)
return answer(token, extended(DONE_SHARED, recorded, metadata))
