-- Takes the lock from its holders at once, or removes their marker, and serves the
-- queue.
--
-- Keys: lock, fence, queue, leases, holders, or the lock alone.
-- Reply: "DONE", or "NOT_HELD" if the target no longer holds the lock.

-- The lengths locate the prefix in the key, as in a ticket.
local seen, retention, prefix_length, name_length = ARGV[1], ARGV[2], ARGV[3], ARGV[4]

-- include: answer
-- include: not_held
-- include: find_target
-- include: notify_holders
-- include: serve

local current = redis.pcall('GET', KEYS.lock)
if failed(current) then return command_error('GET', current) end
local target, tokens = find_target(current, seen)
if current ~= target and current ~= 'kept:' .. target and current ~= 'revoked:' .. target then
  return answer(seen, not_held(NOT_HELD))
end
if shared_since(current) and KEYS.leases then redis.call('DEL', KEYS.leases, KEYS.holders) end
pass_on(retention)
notify_holders(tokens, prefix_length, name_length)
return answer(seen, DONE)
