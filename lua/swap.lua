-- Moves the lock from an old token to a new one with a new fence, and continues as
-- extend.lua for the new token. A repeated request finds the old token gone and
-- only extends, which never shortens the lease. A quorum's reader gets a new fence
-- each time, to stay above the bound of a late handback.
--
-- Keys, arguments and replies are those of extend.lua, plus the old token. A quorum
-- adds the floor, rank and nodes of distinct_fence.lua.

-- include: answer
-- include: not_held
-- include: standing
-- include: mint_fence
-- include: distinct_fence

do
  local token, ttl, retention, old = ARGV[1], ARGV[2], ARGV[3], ARGV[6]
  local floor, rank, nodes = ARGV[7], ARGV[8], ARGV[9]

  local current = redis.pcall('GET', KEYS.lock)
  if failed(current) then return command_error('GET', current) end
  local state, shared = standing(current, old)
  if state == 'revoked' then return answer(token, not_held(NOT_HELD .. ' ' .. REVOKED)) end
  if state then
    local fence, err = mint_fence(retention)
    if err then return err end
    if shared then
      -- A reader may have joined beside its old token, and extended its lease since.
      if not standing(current, token) then add_holder(token, select(2, holder_record(old)), ttl, fence) end
      remove_holder(old)
    else
      redis.call('SET', KEYS.lock, token .. string.sub(current, #old + 1), 'PX', ttl)
    end
  end
  if nodes and shared_since(current) and standing(current, token) == 'held' then
    distinct_fence(token, retention, tonumber(floor), tonumber(rank), tonumber(nodes))
  end
end

-- include: extend
