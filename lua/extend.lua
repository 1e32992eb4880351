-- Sets the lease if the token holds the lock.
--
-- Keys: lock and fence, or the lock alone while a cluster moves the slot, or all
-- five for a token that may be a shared holder.
-- Replies:
--   1                       extended; the fence was not needed
--   "1 fence[ metadata]"    extended; metadata only in mode 'adopt'
--   "2 fence[ metadata]"    likewise, for a shared holder
--   "0"                     another holder has the lock
--   "0 1 [fence]"           the lock is free; a quorum needs its last fence
--   "0 1 marker"            others share the lock; a quorum's reader can rejoin
--   "0 2"                   the lock was revoked

-- The mode is 'set', 'adopt' for a token that was acquired elsewhere, or 'grow'
-- for a renewal, which must not shorten the lease when it arrives late.
local token, ttl, retention, mode = ARGV[1], ARGV[2], ARGV[3], ARGV[4]

-- include: absent
-- include: standing
-- include: fence

local current = redis.pcall('GET', KEYS[1])
if failed(current) then return refused('GET', current) end
if not current then return not_held('0 1 ' .. (KEYS[2] and last_fence() or '')) end
if mode == 'adopt' and not KEYS[4] and shared_since(current) then
  return redis.error_reply('TRYAGAIN the slot of a shared lock is being moved')
end
local state, shared_left = standing(current, token)
if not state and KEYS[4] and mode ~= 'adopt' and string.find(current, '^shared:%d+$') then
  return not_held('0 1 ' .. current)
end
if state ~= 'held' then return not_held(state and '0 2' or '0') end

-- Reads come first, since they can raise an error. The first write is a PEXPIRE,
-- which Redis allows when it is out of memory.
local recorded, metadata
if shared_left then
  recorded, metadata = holder_record(token)
  follow_longest_lease()
  if mode ~= 'grow' or shared_left < tonumber(ttl) then set_lease(token, ttl) end
  if mode == 'set' and tonumber(ttl) < shared_left then
    -- This tells the first waiter about the shorter lease.
    -- include: serve
    serve(count_holders(), retention)
  end
else
  recorded, metadata = mode ~= 'grow' and KEYS[2] and last_fence(), string.sub(current, #token + 1)
  if mode ~= 'grow' or redis.call('PTTL', KEYS[1]) < tonumber(ttl) then redis.call('PEXPIRE', KEYS[1], ttl) end
end

if not KEYS[2] then return 1 end
if mode == 'grow' then
  keep_fence(retention)
  return 1
end
local fence, err = current_fence(recorded, retention)
return err or (shared_left and '2 ' or '1 ') .. fence .. (mode == 'adopt' and metadata or '')
