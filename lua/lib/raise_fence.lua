-- include: fence

-- Raises the record to fence. It never falls, because a request may arrive late.
local function raise_fence(fence, retention)
  local last = last_fence() or 0
  if tonumber(last) >= tonumber(fence) then
    keep_fence(record_lifetime(last, retention))
  else
    redis.call('SET', KEYS.fence, fence, 'PX', record_lifetime(fence, retention))
  end
end
