-- The clock of shared leases. KEYS[4] is a sorted set of tokens, scored by the end
-- of the lease in ms. After a migration the scores are in the old server's time,
-- but the TTL is still right. The set expires with its last lease, so the skew is
-- its expiry time minus its highest score.

-- include: clock

local function now_ms()
  return tonumber(string.sub(now(), 1, -4))
end

-- Returns the score and the token at a rank: 0 ends first, -1 last.
local function end_at(rank)
  local entry = redis.call('ZRANGE', KEYS[4], rank, rank, 'WITHSCORES')
  return tonumber(entry[2] or 0), entry[1]
end

local latest_ms, skew

-- Calls f with the current time in ms and returns its result. Before Redis 7.2,
-- TTLs keep running during a script, and a stall would look like skew. A call that
-- takes over 1 ms is therefore repeated, so f must be idempotent.
local function timed(f)
  local result
  for _ = 1, 5 do
    local ms = latest_ms or now_ms()
    result = f(ms)
    local parts = redis.call('TIME')
    latest_ms = parts[1] * 1000 + math.floor(parts[2] / 1000)
    if latest_ms - ms <= 1 then break end
  end
  return result
end

-- Returns the script's time in ms by the clock of the scores. The first call must
-- precede any change to the set.
local function lease_clock()
  if not skew then
    local gap = timed(function(ms)
      local left = redis.call('PTTL', KEYS[4])
      return left < 0 and 0 or ms + left - end_at(-1)
    end)
    -- Round to 5 ms, so that an error of 1 ms does not move the leases on each call.
    skew = math.ceil((gap - 1) / 5) * 5
  end
  return now_ms() - skew
end

-- Sets the TTL of the set in ms, counted from the start of the script.
local function expire_leases(left)
  timed(function(ms)
    redis.call('PEXPIRE', KEYS[4], string.format('%.0f', math.max(now_ms() + left - ms, 1)))
  end)
end
