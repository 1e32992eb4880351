-- Tries every command that the other scripts call, since they hide many refusals
-- behind pcall, and deletes the keys. Without a channel it only deletes.
--
-- Keys: lock, fence, queue, leases and holders of a scratch name.
-- Reply: the channel's subscribers, then a line "command error" per refusal.

local channel = ARGV[1]

-- include: errors

local lines = {'0'}

-- A wrong type counts as success, because permissions are checked first.
local function try(command, reply)
  if not failed(reply) or string.find(reply.err, 'WRONGTYPE', 1, true) then return reply end
  lines[#lines + 1] = command .. ' ' .. string.gsub(reply.err, '%c', ' ')
end

if channel then
  -- Only SET creates a key, so nothing lasts even if DEL and PEXPIRE are refused.
  if try('set', redis.pcall('SET', KEYS.fence, '0', 'PX', 1000)) then
    try('hset', redis.pcall('HSET', KEYS.fence, 'x', 'x'))
  end
  try('get', redis.pcall('GET', KEYS.lock))
  try('exists', redis.pcall('EXISTS', KEYS.lock))
  try('pexpire', redis.pcall('PEXPIRE', KEYS.lock, 1000))
  try('pttl', redis.pcall('PTTL', KEYS.lock))
  try('time', redis.pcall('TIME'))
  try('zadd', redis.pcall('ZADD', KEYS.queue, 'XX', 0, 'x'))
  try('zcard', redis.pcall('ZCARD', KEYS.queue))
  try('zpopmin', redis.pcall('ZPOPMIN', KEYS.queue))
  try('zrange', redis.pcall('ZRANGE', KEYS.queue, 0, 0))
  try('zrem', redis.pcall('ZREM', KEYS.queue, 'x'))
  try('zcount', redis.pcall('ZCOUNT', KEYS.leases, 0, 0))
  try('zscore', redis.pcall('ZSCORE', KEYS.leases, 'x'))
  try('hget', redis.pcall('HGET', KEYS.holders, 'x'))
  try('hdel', redis.pcall('HDEL', KEYS.holders, 'x'))
  try('publish', redis.pcall('PUBLISH', channel, 'check'))
  try('pubsub|channels', redis.pcall('PUBSUB', 'CHANNELS', channel))
  local subscribers = try('pubsub|numsub', redis.pcall('PUBSUB', 'NUMSUB', channel))
  lines[1] = string.format('%d', subscribers and tonumber(subscribers[2]) or 0)
end
try('del', redis.pcall('DEL', KEYS.lock, KEYS.fence, KEYS.leases, KEYS.holders))
return table.concat(lines, '\n')
