-- The lock key holds "token[ metadata]" or a marker. A marker keeps
-- the name taken until it expires, and no token equals one:
--
--   kept:token[ metadata]   a minimum hold is running (hold_name.lua)
--   roll:deadline:count     waiters are re-registering (roll.lua)
--   shared:fence            shared holders have the name (holders.lua)
--   revoked:value           the lock with that value was revoked (revoke.lua)

-- Reports whether value belongs to token. It may be any reply of redis.pcall.
local function owns(value, token)
  return value == token or type(value) == 'string' and string.sub(value, 1, #token + 1) == token .. ' '
end

-- Returns the first fence of a shared lock, or nil for any other value, and
-- whether the shared lock was revoked.
local function shared_since(value)
  if not value or not string.find(value, 'shared:', 1, true) then return nil end
  local marker, since = string.match(value, '^(%l*:?)shared:(%d+)$')
  if marker == '' or marker == 'revoked:' then return since, marker ~= '' end
end
