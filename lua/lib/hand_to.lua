-- Handing the lock to one waiter. A refused command raises no error here, because
-- a release must succeed even if its handoff fails.
--
-- own is the caller's request in the form of a ticket, or nil. It needs no push.

-- include: mint_fence
-- include: queue

-- Removes the first live waiter from the queue and returns it, or else returns own.
local function next_waiter(own)
  if not KEYS.queue then return nil end
  for _ = 1, MOST_SERVED do
    -- This is also a write, after which Redis refuses nothing for lack of memory.
    local text = redis.pcall('ZPOPMIN', KEYS.queue)[1]
    if not text then return own end
    local ticket = parse_ticket(text)
    if ticket then
      if own and ticket.token == own.token then return own end
      if is_live(ticket) then return ticket end
      -- After a slot move the waiter may be listening on another node.
      push(ticket)
    end
  end
  withdraw(own and own.text)
  return own
end

-- Sets ticket.fence and reports true, or sets ticket.err.
local function mint_for(ticket, retention)
  if tonumber(ticket.ttl) > tonumber(retention) then retention = ticket.ttl end
  ticket.fence, ticket.err = mint_fence(retention)
  return not ticket.err
end

-- Overwrites the lock with ticket's token. It sets ticket.grant and reports true,
-- or sets ticket.err.
local function grant(ticket, retention)
  if not mint_for(ticket, retention) then return false end
  local set = redis.pcall('SET', KEYS.lock, ticket.token .. ticket.metadata, 'PX', ticket.ttl)
  if failed(set) then
    ticket.err = command_error('SET', set)
    return false
  end
  ticket.grant = ticket.fence .. ' ' .. now()
  return true
end

-- Grants the lock to ticket and tells its waiter. It returns the ticket, or nil if
-- either step failed, and then the caller must free the lock.
local function hand_to(ticket, retention, own)
  if grant(ticket, retention) and (ticket == own or push(ticket, ticket.grant)) then return ticket end
  return nil
end
