-- include: serve

-- Hands a lock whose holders are gone to the waiters, or else deletes it.
local function pass_on(retention)
  if not (KEYS[3] and serve(0, retention)) then redis.call('DEL', KEYS[1]) end
end
