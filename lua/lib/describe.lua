-- include: value
-- include: holders
-- include: refusal

-- Summarizes a shared lock as "shared:holders:longest lease[ metadata]", with the
-- metadata of that lease. The second result is the shortest lease. A user who
-- may not read the holders sees only what the marker implies.
local function summarize_holders()
  local longest = redis.call('PTTL', KEYS.lock)
  local holders, shortest, metadata = 1, longest, ''
  pcall(function()
    holders = math.max(count_holders(), 1)
    metadata = select(2, holder_record(select(2, longest_lease())))
    shortest = math.max(shortest_lease(holders), 0)
  end)
  return string.format('shared:%d:%.0f', holders, longest) .. metadata, string.format('%.0f', shortest)
end

-- Like describe_exclusive, but for any value. The ms of a shared lock are those
-- until its next lease ends.
local function describe(value, fence)
  local since, revoked = shared_since(value)
  if not since then return describe_exclusive(value, fence) end
  local summary, shortest = summarize_holders()
  return shortest, since .. (revoked and ' revoked:' or ' ') .. summary
end
