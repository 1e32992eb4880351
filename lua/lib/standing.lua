-- include: value
-- include: holders

-- Returns 'held', 'revoked' or nil for token, given the value of the lock key.
-- The second result is the remaining lease of a shared holder.
local function standing(value, token)
  if owns(value, token) then return 'held' end
  if owns(value, 'revoked:' .. token) then return 'revoked' end
  local since, revoked = shared_since(value)
  if not since or not KEYS.leases then return nil end
  local left = lease_of(token)
  if left then return revoked and 'revoked' or 'held', left end
end
