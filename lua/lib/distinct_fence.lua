-- include: raise_fence
-- include: holders

-- Gives a reader on a quorum a fence that no other node mints: one that exceeds
-- floor and equals rank modulo nodes. Concurrent readers could otherwise end up
-- with the same greatest fence.
local function distinct_fence(token, retention, floor, rank, nodes)
  local least = math.max(tonumber(last_fence() or now()), floor) + 1
  local fence = string.format('%.0f', least + (rank - math.fmod(least, nodes)) % nodes)
  raise_fence(fence, retention)
  redis.call('HSET', KEYS.holders, token, fence .. select(2, holder_record(token)))
  return fence
end
