-- Handing the lock to waiters. A refused command raises no error here, because a
-- release must succeed even if its handoff fails.

-- include: mint
-- include: queue
-- include: holders

-- Adds ticket to the given number of shared holders. It sets ticket.holders and
-- reports true, or sets ticket.err.
local function join(ticket, holders, fence)
  local ok, err = pcall(holders == 0 and share or add_holder, ticket.token, ticket.metadata, ticket.ttl, fence)
  if ok then
    ticket.holders = holders + 1
  else
    ticket.err = refused('HSET, HDEL, ZADD, ZSCORE or ZRANGE', failed(err) and err or {err = err})
  end
  return ok
end

-- Grants the lock to ticket beside the given number of shared holders. It sets
-- ticket.grant and reports true, or sets ticket.err.
local function grant(ticket, holders, retention)
  if tonumber(ticket.ttl) > tonumber(retention) then retention = ticket.ttl end
  ticket.fence, ticket.err = mint_fence(retention)
  if ticket.err then return false end
  if holders == 0 then
    local set = redis.pcall('SET', KEYS[1], ticket.token .. ticket.metadata, 'PX', ticket.ttl)
    if failed(set) then
      ticket.err = refused('SET', set)
      return false
    end
  end
  -- A first holder that cannot join keeps the exclusive lock, and shares it with
  -- its next request.
  if ticket.limit and not join(ticket, holders, ticket.fence) and holders > 0 then return false end
  ticket.grant = ticket.fence .. ' ' .. now() .. (ticket.holders and ' ' .. ticket.holders or '')
  return true
end

-- Reports whether ticket may hold the lock beside that many shared holders.
local function fits(ticket, holders)
  return holders == 0 or ticket.limit and (ticket.limit == 0 or holders < ticket.limit)
end

-- No push announces the death of a waiter. Shared waiters that fit, or that are
-- behind a writer, therefore retry after this many ms.
local blocked_retry = 500

-- Asks the shared waiters behind the head to retry after blocked_retry. A few are
-- enough, since any retry serves the whole queue.
local function alert_shared_waiters()
  for _, text in ipairs(redis.pcall('ZRANGE', KEYS[3], '1', '16')) do
    local ticket = parse_ticket(text)
    if ticket and ticket.limit then push(ticket, '0 ' .. blocked_retry) end
  end
end

-- Grants the lock from the head of the queue for as long as tickets fit, and
-- drops dead tickets on the way. holders is 0 if the lock may be overwritten.
-- own is the caller's request, or nil. It needs no push, and if it is not queued,
-- its turn comes at own.place or else last.
--
-- If a lease has expired, serve first checks for frozen waiters, unless checked is
-- set. During the check it grants nothing.
--
-- serve returns the last ticket that it granted. If that is nil and holders was
-- 0, the caller must free the lock. It sets own.retry, in ms, if the caller should
-- not simply wait for a push or the end of a lease.
local function serve(holders, retention, own, checked)
  local granted, behind_writer
  for remaining = 1000, 0, -1 do
    -- Any ticket fits a free lock, so popping at once saves a command. It is also
    -- a write, after which Redis refuses nothing for lack of memory.
    local free, head = holders == 0, {}
    if not free then
      head = redis.pcall('ZRANGE', KEYS[3], '0', '0', 'WITHSCORES')
    elseif remaining > 0 then
      head = redis.pcall('ZPOPMIN', KEYS[3])
    end
    local ticket = head[1] and parse_ticket(head[1])
    if not head[1] or not free and own and own.place and own.place < tonumber(head[2]) then
      if not own then break end
      ticket, head = own, {own.text}
    elseif ticket and own and ticket.token == own.token then
      ticket = own
    end

    local live = ticket and (ticket == own or is_live(ticket))
    if live and not fits(ticket, holders) then
      -- The waiter may have set its timer before the shortest lease began. Its
      -- periodic checks find any lease that outlasts the default poll interval.
      local readable, left = pcall(lease_at, -holders)
      if readable and left < 5000 and ticket ~= own then push(ticket, '0 ' .. left) end
      behind_writer = not ticket.limit
      break
    end
    if live and not (free or granted or checked) then
      local readable, left, expired = pcall(lease_at, 0)
      if readable and left <= 0 then
        -- include: frozen
        local ok, retry = pcall(drop_frozen, expired, own and own.token)
        if not (ok and retry) then return serve(holders, retention, own, true) end
        if own then own.retry = retry end
        break
      end
    end
    if not free or remaining == 0 then withdraw(head[1]) end
    if live then
      if not grant(ticket, holders, retention) then break end
      if ticket == own then
        own = nil
      elseif not push(ticket, ticket.grant) then
        if ticket.holders then pcall(remove_holder, ticket.token) end
        break
      end
      if not ticket.holders then return ticket end
      granted, holders = ticket, ticket.holders
    elseif ticket then
      -- After a slot move the waiter may be listening on another node.
      push(ticket)
    end
  end
  if behind_writer and granted then alert_shared_waiters() end
  if own and own.limit and (behind_writer or fits(own, holders)) then own.retry = own.retry or blocked_retry end
  return granted
end
