-- The clock of shared leases. KEYS.leases is a sorted set of tokens, scored by
-- the end of the lease in ms. After a migration the scores are in the old
-- server's time, but the TTL is still right. The set expires with its last lease,
-- so the skew is its expiry time minus its highest score.

-- include: now

-- What this run knows of the set, so that it reads nothing twice. Whatever changes
-- the set must update it.
--
--   clock                   the time by the clock of the scores
--   last_end, last_holder   the highest score and its token
--   count, shortest         the number of running leases, and the first one's ms
--   all_running             no lease has ended
--   followed                the TTL that this run has given the keys
--   readable                the user may call ZSCORE
local known = {}
-- The latest reading of the server's clock, in ms.
local latest_ms

local function now_ms()
  return tonumber(string.sub(now(), 1, -4))
end

-- Reads the server's clock in ms. The first reading of a run is the script's time.
local function read_ms()
  if not script_time then return now_ms() end
  local parts = redis.call('TIME')
  return parts[1] * 1000 + math.floor(parts[2] / 1000)
end

-- Calls f with the current time in ms and returns its result. Before Redis 7.2,
-- TTLs keep running during a script, and a stall would look like skew. A call that
-- takes over 1 ms is therefore repeated, so f must be idempotent.
local function timed(f)
  local result
  for _ = 1, 5 do
    local ms = latest_ms or now_ms()
    result = f(ms)
    latest_ms = read_ms()
    if latest_ms - ms <= 1 then break end
  end
  return result
end

-- Returns the highest score and its token.
local function longest_lease()
  if not known.last_end then
    local entry = redis.call('ZRANGE', KEYS.leases, '-1', '-1', 'WITHSCORES')
    known.last_end, known.last_holder = tonumber(entry[2] or 0), entry[1]
  end
  return known.last_end, known.last_holder
end

-- Returns the skew, given the time at which the set's TTL was left. It rounds to
-- 5 ms, so that an error of 1 ms does not move the leases on each call.
local function skew_at(ms, left)
  return left < 0 and 0 or math.ceil((ms + left - longest_lease() - 1) / 5) * 5
end

-- Returns the script's time in ms by the clock of the scores. The first call must
-- precede any change to the set.
local function lease_clock()
  if not known.clock then
    -- Usually there is no skew, and one reading shows it. It follows the PTTL, so
    -- that a stall between the two can only make the leases look longer.
    local left = redis.call('PTTL', KEYS.leases)
    latest_ms = read_ms()
    local skew = skew_at(latest_ms, left)
    if skew ~= 0 then skew = timed(function(ms) return skew_at(ms, redis.call('PTTL', KEYS.leases)) end) end
    known.clock = now_ms() - skew
  end
  return known.clock
end
