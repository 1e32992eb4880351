-- The holders of a shared lock. KEYS[4] has their leases (leases.lua), and KEYS[5]
-- maps each token to "fence[ metadata]". Both count only while the lock key holds
-- the shared marker, and all three keys expire with the longest lease.

-- include: leases

local function count_holders()
  return redis.call('ZCOUNT', KEYS[4], string.format('(%.0f', lease_clock()), '+inf')
end

-- Returns the remaining lease of token in ms, or nil if it is not a holder.
local function lease_of(token)
  local left = tonumber(redis.call('ZSCORE', KEYS[4], token) or 0) - lease_clock()
  return left > 0 and left or nil
end

-- Returns the remaining lease and the token at a rank.
local function lease_at(rank)
  local ends, token = end_at(rank)
  return ends - lease_clock(), token
end

-- Returns a holder's fence, or nil, and its metadata with the leading space.
local function holder_record(token)
  local fence, metadata = string.match(redis.call('HGET', KEYS[5], token) or '', '^(%d+)(.*)$')
  return fence, metadata or ''
end

-- Makes the keys expire with the longest lease, and deletes them if none is left.
local function follow_longest_lease()
  local longest = lease_at(-1)
  if longest <= 0 then return redis.call('DEL', KEYS[1], KEYS[4], KEYS[5]) end
  local left = string.format('%.0f', longest)
  redis.call('PEXPIRE', KEYS[1], left)
  expire_leases(longest)
  redis.call('PEXPIRE', KEYS[5], left)
end

local function set_lease(token, ttl)
  redis.call('ZADD', KEYS[4], string.format('%.0f', lease_clock() + ttl), token)
  follow_longest_lease()
end

local function remove_holder(token)
  local _, longest = lease_at(-1)
  redis.call('HDEL', KEYS[5], token)
  redis.call('ZREM', KEYS[4], token)
  if token == longest then follow_longest_lease() end
end

local function add_holder(token, metadata, ttl, fence)
  -- If ZSCORE or PTTL is denied, fail now. Otherwise the lock would later look lost.
  lease_of(token)
  redis.call('HSET', KEYS[5], token, fence .. metadata)
  local ok, err = pcall(set_lease, token, ttl)
  if not ok then
    -- A lease that outlasted the set's TTL would look like skew and end the others.
    redis.pcall('ZREM', KEYS[4], token)
    error(err, 0)
  end
  -- Dropping two expired holders for each new one bounds both memory and work.
  for _ = 1, 2 do
    local left, first = lease_at(0)
    if left > 0 then break end
    remove_holder(first)
  end
end

-- Turns the exclusive lock of token into a shared lock with one holder. If this
-- raises an error, the lock is still exclusive.
local function share(token, metadata, ttl, fence)
  redis.call('DEL', KEYS[4], KEYS[5])
  add_holder(token, metadata, ttl, fence)
  redis.call('SET', KEYS[1], 'shared:' .. fence, 'PX', ttl)
end
