-- Admitting shared waiters. As in hand_to.lua, a refused command raises no error, and
-- own is the caller's request or nil.

-- include: hand_to
-- include: holders
-- include: drop_frozen

-- No push announces the death of a waiter. Shared waiters that fit, or that are
-- behind a writer, therefore retry after this many ms.
local BLOCKED_RETRY = 500
-- A waiter's periodic checks find any lease that outlasts the default poll interval.
local DEFAULT_POLL = 5000

-- Adds ticket, which has its fence, to that many holders. It sets ticket.holders
-- and ticket.grant and reports true, or sets ticket.err.
local function join(ticket, holders)
  ticket.err = try_to_join(holders, ticket.token, ticket.metadata, ticket.ttl, ticket.fence)
  if ticket.err then return false end
  ticket.holders = holders + 1
  ticket.grant = ticket.fence .. ' ' .. now() .. ' ' .. ticket.holders
  return true
end

-- Pushes a grant to its waiter and reports true, or takes a shared one back.
local function deliver(ticket, own)
  if ticket == own or push(ticket, ticket.grant) then return true end
  if ticket.holders then pcall(remove_holder, ticket.token) end
  return false
end

-- Returns the ticket whose turn it is, or nil if it is malformed, and its text.
-- If own is not queued, its turn comes at own.place or else last.
local function peek(own)
  local head = redis.pcall('ZRANGE', KEYS.queue, '0', '0', 'WITHSCORES')
  if own and (not head[1] or own.place and own.place < tonumber(head[2])) then return own, own.text end
  local ticket = head[1] and parse_ticket(head[1])
  if ticket and own and ticket.token == own.token then ticket = own end
  return ticket, head[1]
end

-- Tells a waiter when the next lease ends, since it may have set its timer before
-- that lease began.
local function announce_next_expiry(ticket, holders)
  local readable, left = pcall(shortest_lease, holders)
  if readable and left < DEFAULT_POLL then push(ticket, '0 ' .. left) end
end

-- Any retry serves the whole queue, so only this many waiters behind the first
-- watch for its death. The others keep to their regular checks.
local WATCHERS = 16

-- Reports whether the waiter with this token is among the watchers, or will be once
-- it is queued.
local function is_watcher(token)
  local front = tickets_between(0, WATCHERS)
  for _, ticket in ipairs(front) do
    if ticket.token == token then return true end
  end
  return #front <= WATCHERS
end

-- Asks the shared waiters among the watchers to retry after BLOCKED_RETRY.
local function alert_shared_waiters()
  for _, ticket in ipairs(tickets_between(1, WATCHERS)) do
    if ticket.limit then push(ticket, '0 ' .. BLOCKED_RETRY) end
  end
end

-- Admits waiters beside that many holders for as long as they fit, and drops dead
-- tickets on the way. last is the ticket that this run has granted before, if any.
--
-- It returns the last ticket granted. It sets own.retry, in ms, if the caller
-- should not simply wait for a push or the end of a lease.
local function admit(holders, retention, own, last)
  local checked, behind_writer = last ~= nil, false
  for _ = 1, MOST_SERVED do
    local ticket, text = peek(own)
    if not ticket and not text then break end
    if not ticket or ticket ~= own and not is_live(ticket) then
      withdraw(text)
      -- After a slot move the waiter may be listening on another node.
      if ticket then push(ticket) end
    elseif not fits(ticket.limit, holders) then
      if ticket ~= own then announce_next_expiry(ticket, holders) end
      behind_writer = not ticket.limit
      break
    elseif not checked and expired_holder() then
      -- Nothing is granted while waiters have time left to respond.
      checked = true
      local ok, retry = pcall(drop_frozen, expired_holder(), own and own.token)
      if ok and retry then
        if own then own.retry = retry end
        break
      end
    else
      withdraw(text)
      if not (mint_for(ticket, retention) and join(ticket, holders) and deliver(ticket, own)) then break end
      if ticket == own then own = nil end
      last, holders, checked = ticket, ticket.holders, true
    end
  end
  if behind_writer and last then alert_shared_waiters() end
  local blocked = own and own.limit and (behind_writer or fits(own.limit, holders))
  if blocked and not own.retry and is_watcher(own.token) then own.retry = BLOCKED_RETRY end
  return last
end

-- Like hand_to, but for a shared ticket. It admits the waiters behind, and returns
-- the last ticket granted.
local function hand_to_shared(ticket, retention, own)
  if not grant(ticket, retention) then return nil end
  -- A first holder that cannot join keeps the exclusive lock, and shares it with
  -- its next request.
  local joined = join(ticket, 0)
  if not deliver(ticket, own) then return nil end
  if not joined then return ticket end
  return admit(1, retention, ticket ~= own and own or nil, ticket)
end
