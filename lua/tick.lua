-- Reads the last tick that was completed under a name, or raises it, if the token
-- holds the lock. The record is a Unix time in ms and does not expire.
--
-- Keys: lock and tick. A caller that holds no lock passes the tick twice, and can
-- only read. Its token serves only to tag the reply.
-- Replies:
--   "DONE[ tick]"   the record, if there is one
--   "NOT_HELD"      the token does not hold the lock

-- Without a tick, the script only reads.
local token, tick = ARGV[1], ARGV[2]

-- include: answer
-- include: not_held
-- include: value

local current = redis.pcall('GET', KEYS.lock)
if failed(current) then return command_error('GET', current) end
local reads_only = KEYS.lock == KEYS.tick and not tick
if not reads_only and not owns(current, token) then return answer(token, not_held(NOT_HELD)) end

local last = redis.pcall('GET', KEYS.tick)
if failed(last) then return command_error('GET', last) end
if last and (#last > 15 or not string.find(last, '^%-?%d+$')) then
  return redis.error_reply('WRONGTYPE the record of the last tick is not a time')
end

if tick then
  if not last or tonumber(tick) > tonumber(last) then last = tick end
  -- Redis lets a script exceed maxmemory after its first write, even one that
  -- changes nothing. A full server should not make a finished job run again.
  redis.pcall('ZREM', KEYS.lock, '')
  -- A repeated request writes again, so that a WAIT after it covers the record.
  local set = redis.pcall('SET', KEYS.tick, last)
  if failed(set) then return command_error('SET', set) end
end
return answer(token, last and DONE .. ' ' .. last or DONE)
