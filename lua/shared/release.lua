-- Releases a shared holder if nobody waits, or continues as release.lua. Its keys,
-- arguments and replies are the same, but it takes neither ticket nor successor.

local holder = ARGV[1]

-- include: codes

local marker = redis.pcall('EXISTS', KEYS.queue) == 0 and redis.pcall('GET', KEYS.lock)
local unawaited = type(marker) == 'string' and string.find(marker, '^shared:%d+$')

-- 1. The token is the only holder. The set expires with its lease, so the clock
-- need not be read.

local holding = unawaited and redis.pcall('ZRANGE', KEYS.leases, '0', '1')
if holding and #holding == 1 and holding[1] == holder then
  redis.call('DEL', KEYS.lock, KEYS.leases, KEYS.holders)
  return string.sub(holder, 1, 8) .. ' ' .. DONE
end

-- 2. The token is one of several.

-- include: answer
-- include: holders

if unawaited and lease_of(holder) then
  remove_holder(holder)
  return answer(holder, DONE)
end

-- include: release
