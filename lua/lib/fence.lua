-- include: mint_fence

-- Returns the last fence that was minted, or nil.
local function last_fence()
  return KEYS.fence and fence_in(redis.call('GET', KEYS.fence))
end

-- Makes the record live for at least retention ms.
local function keep_fence(retention)
  if redis.call('PTTL', KEYS.fence) < tonumber(retention) then
    redis.call('PEXPIRE', KEYS.fence, retention)
  end
end

-- Returns the holder's recorded fence, or mints one if the record was lost.
local function current_fence(recorded, retention)
  if not recorded then return mint_fence(retention) end
  keep_fence(retention)
  return recorded
end
