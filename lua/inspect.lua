-- Reads the state of a name.
--
-- Keys: lock, fence, queue, leases, holders; all but the first are optional.
-- Reply: "left fence granted waiters listed", then strings as " length string".
-- left is the PTTL, fence the last one minted, and granted the holder's. The first
-- string is the lock's value. Then come as many shared holders as listed says, longest
-- lease first, as "id fence metadata". The rest are the metadata of the first waiters.

-- Optional: a shared holder, which is then reported as if it were the only one.
local token = ARGV[1]

-- include: fence
-- include: standing
-- include: describe
-- include: holders
-- include: queue

-- The limits of each list.
local MAX_ENTRIES, MAX_BYTES = 100, 65536

local function counted(text)
  return #text .. ' ' .. text
end

-- Appends the shared holders to list. The start of a token is enough to match a
-- holder across the nodes of a quorum.
local function list_holders(list)
  local count, room = math.min(count_holders(), MAX_ENTRIES), MAX_BYTES
  local tokens = count > 0 and redis.call('ZRANGE', KEYS.leases, -count, -1) or {}
  for i = #tokens, 1, -1 do
    local granted, metadata = holder_record(tokens[i])
    metadata = string.sub(metadata, 2)
    room = room - #metadata
    if room < 0 then break end
    list[#list + 1] = counted(string.sub(tokens[i], 1, 8) .. ' ' .. (granted or '0') .. ' ' .. metadata)
  end
end

local value = redis.pcall('GET', KEYS.lock)
if failed(value) then return command_error('GET', value) end
local left, fence = redis.call('PTTL', KEYS.lock), last_fence() or 0
local since, revoked = shared_since(value)
if since then
  local lease = token and select(2, standing(value, token))
  if lease then value, left = token, lease else value = summarize_holders() end
  if revoked then value = 'revoked:' .. value end
end
value = value or ''

local holders = {}
-- A user of exclusive locks need not be allowed to read them.
if since and not token then pcall(list_holders, holders) end

local waiters = not token and KEYS.queue and redis.call('ZCARD', KEYS.queue) or 0
local reply = {left, fence, since or fence, waiters, #holders, counted(value)}
for _, holder in ipairs(holders) do reply[#reply + 1] = holder end
local room = MAX_BYTES
for _, text in ipairs(waiters > 0 and redis.pcall('ZRANGE', KEYS.queue, 0, MAX_ENTRIES - 1) or {}) do
  local ticket = parse_ticket(text)
  local metadata = ticket and string.sub(ticket.metadata, 2) or ''
  room = room - #metadata
  if room < 0 then break end
  reply[#reply + 1] = counted(metadata)
end
return table.concat(reply, ' ')
