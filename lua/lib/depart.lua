-- include: value
-- include: admit

-- Removes the last holder that has a lease, and reports whether the caller should
-- pass the lock on.
local function close_shared()
  local abandoned = expired_holder()
  -- The marker is left to the caller. While the slot is migrating, a script cannot
  -- touch a key again once it has emptied it.
  redis.call('DEL', KEYS.leases, KEYS.holders)
  if not abandoned or not redis.pcall('ZRANGE', KEYS.queue, '0', '0')[1] then return true end

  -- An expired holder may have been a frozen waiter, with others behind it. Free
  -- the lock and wake the waiters, so that they register again (roll.lua). As after
  -- any expiry, they cannot do so while the slot is migrating.
  redis.call('DEL', KEYS.lock)
  wake_all()
  return false
end

-- Takes token out of the shared lock with the given marker, and reports whether the
-- caller should pass the lock on. holds says whether the token has a lease. Even if
-- it has none, its withdrawn ticket may let waiters in.
local function depart(marker, token, holds, retention)
  -- A user of exclusive locks need not be allowed to count the holders.
  local counted, holders = pcall(count_holders)
  if not counted then holders = 0 end
  if holds and holders == 1 then return close_shared() end
  if holds then
    remove_holder(token)
    holders = holders - 1
  elseif holders > 0 then
    -- An expired lease would come back to life if the clock stepped back.
    pcall(remove_holder, token)
  end
  local _, revoked = shared_since(marker)
  if holders > 0 and not revoked then admit(holders, retention) end
  return false
end
