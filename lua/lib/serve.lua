-- include: hand_to
-- include: admit

-- Hands a lock whose holders are gone to first, in the mode that it asks for.
local function serve(first, retention, own)
  return (first.limit and hand_to_shared or hand_to)(first, retention, own)
end

-- Hands a lock whose holders are gone to the waiters, or else deletes it.
local function pass_on(retention)
  local first = next_waiter()
  if not (first and serve(first, retention)) then redis.call('DEL', KEYS.lock) end
end
