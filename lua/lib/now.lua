local script_time

-- Returns the server's time in microseconds, the same throughout a script. It is
-- a string, because Lua would print a number of this size with an exponent.
local function now()
  if not script_time then
    local parts = redis.call('TIME')
    -- The parts are strings on Redis and numbers on Dragonfly.
    script_time = parts[1] .. string.sub('00000' .. parts[2], -6)
  end
  return script_time
end
