-- The target of revoke.lua and break.lua. The caller names the holder that it saw,
-- so that a late or repeated request cannot hit the next one.

-- include: value

-- Returns the value that the caller means by seen, given that of the lock key, and
-- the tokens that hold it.
local function find_target(value, seen)
  local since, seen_since = shared_since(value), shared_since(seen)
  -- Each node of a quorum has its own first fence, and the caller names the latest.
  if since and seen_since and tonumber(since) <= tonumber(seen_since) then
    return 'shared:' .. since, KEYS.leases and redis.pcall('ZRANGE', KEYS.leases, -1000, -1) or {}
  end
  return seen, {string.match(seen, '^%S+')}
end
