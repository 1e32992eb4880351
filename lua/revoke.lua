-- Takes the lock from its holders but keeps the name taken: a marker replaces the
-- value for the rest of the lease. A holder finds the marker with its next request,
-- stops and releases. A minimum hold has no holder, so it is left to break.lua,
-- whose keys, arguments and replies are the same.

-- include: answer
-- include: errors
-- include: find_target
-- include: notify_holders

do
  local seen, prefix_length, name_length = ARGV[1], ARGV[3], ARGV[4]

  local current = redis.pcall('GET', KEYS.lock)
  if failed(current) then return command_error('GET', current) end
  local target, tokens = find_target(current, seen)
  if current == 'revoked:' .. target then return answer(seen, DONE) end
  if current == target then
    local marker, left = 'revoked:' .. target, redis.call('PTTL', KEYS.lock)
    -- In the last millisecond PTTL is 0, which SET rejects.
    if left == 0 then left = 1 end
    -- Out of memory, Redis allows SET only after another write. This one is a no-op.
    redis.pcall('ZREM', KEYS.lock, '')
    -- Another library's lock may have no expiry.
    local set = left < 0 and redis.pcall('SET', KEYS.lock, marker) or redis.pcall('SET', KEYS.lock, marker, 'PX', left)
    if failed(set) then return command_error('SET', set) end
    notify_holders(tokens, prefix_length, name_length)
    return answer(seen, DONE)
  end
end

-- include: break
