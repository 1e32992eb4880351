-- include: answer
-- include: value
-- include: fence

-- Keeps the name taken until least microseconds after granted, if token holds it.
-- A marker with the token and its metadata takes the lock's place: the token has
-- no more effect, a repeated request recognizes its work, and Inspect shows the
-- last holder.
--
-- It returns the ms left and the reply code, or nil if no hold is running.
local function hold_name(value, token, granted, least)
  if owns(value, 'kept:' .. token) then return redis.call('PTTL', KEYS.lock), ALREADY_KEPT end
  if not owns(value, token) then return nil end
  -- The clock may have stepped back.
  local elapsed = math.max(0, tonumber(now()) - tonumber(granted))
  if elapsed >= tonumber(least) then return nil end

  local left = string.format('%.0f', math.ceil((tonumber(least) - elapsed) / 1000))
  -- Out of memory, Redis allows SET only after another write. If SET fails
  -- anyway, the token keeps the name instead of the marker.
  redis.call('PEXPIRE', KEYS.lock, left)
  redis.pcall('SET', KEYS.lock, 'kept:' .. value, 'PX', left)
  if KEYS.fence then keep_fence(string.format('%.0f', left + 1000)) end
  return left, DONE
end
