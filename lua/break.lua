-- Takes the lock from its holders at once, or removes their marker, and serves the
-- queue.

-- include: target
-- include: pass

if current ~= target and current ~= 'kept:' .. target and current ~= 'revoked:' .. target then
  return not_held('0')
end
if since and KEYS[4] then redis.call('DEL', KEYS[4], KEYS[5]) end
pass_on(retention)
notify_holders()
return '1'
