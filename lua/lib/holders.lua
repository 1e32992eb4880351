-- The holders of a shared lock. KEYS.leases has their leases (lease_clock.lua),
-- and KEYS.holders maps each token to "fence[ metadata]". Both count only while
-- the lock key holds the shared marker, and all three keys expire with the
-- longest lease.

-- include: errors
-- include: lease_clock

-- Reports whether a request may hold the lock beside that many holders. Its limit
-- is nil if it is exclusive, and 0 if it has none.
local function fits(limit, holders)
  return holders == 0 or limit and (limit == 0 or holders < limit)
end

local function count_holders()
  known.count = known.count or redis.call('ZCOUNT', KEYS.leases, string.format('(%.0f', lease_clock()), '+inf')
  return known.count
end

-- Returns the remaining lease of token in ms, or nil if it is not a holder. A user
-- of exclusive locks need not be allowed to ask.
local function lease_of(token)
  local score = redis.pcall('ZSCORE', KEYS.leases, token)
  known.readable = not failed(score)
  local left = known.readable and score and tonumber(score) - lease_clock() or 0
  return left > 0 and left or nil
end

-- Returns the remaining lease and the token at a rank: 0 ends first, -1 last.
local function lease_at(rank)
  local entry = redis.call('ZRANGE', KEYS.leases, rank, rank, 'WITHSCORES')
  return tonumber(entry[2] or 0) - lease_clock(), entry[1]
end

-- Returns the ms until the first of that many running leases ends.
local function shortest_lease(holders)
  known.shortest = known.shortest or lease_at(-holders)
  return known.shortest
end

-- Returns a token whose lease has ended, or nil.
local function expired_holder()
  if known.all_running then return nil end
  local left, token = lease_at('0')
  if left <= 0 then return token end
  known.all_running = true
  return nil
end

-- Returns a holder's fence, or nil, and its metadata with the leading space.
local function holder_record(token)
  local fence, metadata = string.match(redis.call('HGET', KEYS.holders, token) or '', '^(%d+)(.*)$')
  return fence, metadata or ''
end

-- Makes the keys expire with the longest lease, and deletes them if none is left.
local function follow_longest_lease()
  local longest = longest_lease() - lease_clock()
  if longest <= 0 then return redis.call('DEL', KEYS.lock, KEYS.leases, KEYS.holders) end
  if longest == known.followed then return end
  local left, began = string.format('%.0f', longest), now_ms()
  redis.call('PEXPIRE', KEYS.lock, left)
  -- The set's TTL counts from the start of the script, or a delay would be skew.
  timed(function(ms)
    redis.call('PEXPIRE', KEYS.leases, ms == began and left or string.format('%.0f', math.max(began + longest - ms, 1)))
  end)
  redis.call('PEXPIRE', KEYS.holders, left)
  known.followed = longest
end

local function set_lease(token, ttl)
  local ends = lease_clock() + ttl
  local last_end, last_holder = longest_lease()
  redis.call('ZADD', KEYS.leases, string.format('%.0f', ends), token)
  known.count, known.shortest = nil, nil
  if ends >= last_end then
    known.last_end, known.last_holder = ends, token
  elseif token == last_holder then
    known.last_end = nil
  end
  follow_longest_lease()
end

local function remove_holder(token)
  lease_clock()
  local _, last_holder = longest_lease()
  redis.call('HDEL', KEYS.holders, token)
  redis.call('ZREM', KEYS.leases, token)
  known.count, known.shortest = nil, nil
  if token == last_holder then
    known.last_end = nil
    follow_longest_lease()
  end
end

local function add_holder(token, metadata, ttl, fence)
  -- If ZSCORE is denied, fail now. Otherwise the lock would later look lost.
  if not known.readable then redis.call('ZSCORE', KEYS.leases, token) end
  lease_clock()
  redis.call('HSET', KEYS.holders, token, fence .. metadata)
  local ok, err = pcall(set_lease, token, ttl)
  if not ok then
    -- A lease that outlasted the set's TTL would look like skew and end the others.
    redis.pcall('ZREM', KEYS.leases, token)
    known.last_end = nil
    error(err, 0)
  end
  -- Dropping two expired holders for each new one bounds both memory and work.
  for _ = 1, 2 do
    local expired = expired_holder()
    if not expired then break end
    remove_holder(expired)
  end
end

-- Makes token the only holder of a new shared lock. If this raises an error, the
-- lock key is unchanged.
local function share(token, metadata, ttl, fence)
  local clock = now_ms()
  known = {clock = clock, last_end = clock + ttl, last_holder = token, all_running = true, readable = true}
  redis.call('DEL', KEYS.leases, KEYS.holders)
  -- If ZSCORE is denied, fail now, as in add_holder.
  redis.call('ZSCORE', KEYS.leases, token)
  redis.call('HSET', KEYS.holders, token, fence .. metadata)
  redis.call('ZADD', KEYS.leases, string.format('%.0f', known.last_end), token)
  -- A delay before this looks like skew, but there is no other lease to shift.
  redis.call('PEXPIRE', KEYS.leases, ttl)
  redis.call('PEXPIRE', KEYS.holders, ttl)
  redis.call('SET', KEYS.lock, 'shared:' .. fence, 'PX', ttl)
end

-- Adds token to that many holders, and returns nil or an error reply.
local function try_to_join(holders, token, metadata, ttl, fence)
  local ok, err = pcall(holders == 0 and share or add_holder, token, metadata, ttl, fence)
  if ok then return nil end
  -- The keys may have no TTL yet.
  if holders == 0 and KEYS.leases then redis.pcall('DEL', KEYS.leases, KEYS.holders) end
  return command_error('HSET, HDEL, ZADD, ZSCORE or ZRANGE', failed(err) and err or {err = err})
end
