-- Reads the state of a name.
--
-- Keys: lock, fence, queue, leases, holders; all but the first are optional.
-- Reply: "left fence granted waiters", then strings as " length string". left is
-- the PTTL, fence the last one minted, and granted the holder's. The first string
-- is the lock's value and the others are the metadata of the first waiters.

-- Optional: a shared holder, which is then reported as if it were the only one.
local token = ARGV[1]

-- include: fence
-- include: standing
-- include: describe
-- include: queue

local value = redis.pcall('GET', KEYS[1])
if failed(value) then return refused('GET', value) end
local left, fence = redis.call('PTTL', KEYS[1]), last_fence() or 0
local since, revoked = shared_since(value)
if since then
  local lease = token and select(2, standing(value, token))
  if lease then value, left = token, lease else value = summarize_holders() end
  if revoked then value = 'revoked:' .. value end
end
value = value or ''

local waiters = not token and KEYS[3] and redis.call('ZCARD', KEYS[3]) or 0
local reply = {left, fence, since or fence, waiters, #value, value}
local room = 65536
for _, text in ipairs(waiters > 0 and redis.pcall('ZRANGE', KEYS[3], 0, 99) or {}) do
  local ticket = parse_ticket(text)
  local metadata = ticket and string.sub(ticket.metadata, 2) or ''
  room = room - #metadata
  if room < 0 then break end
  reply[#reply + 1] = #metadata .. ' ' .. metadata
end
return table.concat(reply, ' ')
