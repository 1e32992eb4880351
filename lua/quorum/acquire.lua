-- Asks a node for its vote: runs acquire.lua unless it is another waiter's turn.
--
-- Keys: those of acquire.lua and turns.lua.
-- Reply: "@place due rival reply". place is the ticket's, or 0. due is the ms until
-- the next pause, or 0. rival abbreviates the token that has the vote, and is
-- 'turn' if the vote is reserved and '-' for a foreign value or a grant.

-- include: turns
-- include: distinct
-- include: describe

local token, retention, shared = ARGV[1], ARGV[4], ARGV[8] == '1'
local ticket, lifetime, place = ARGV[5], ARGV[6], ARGV[7]
-- polling is set for a waiter that cannot queue. See distinct.lua for the rest.
local polling, floor, rank, nodes = ARGV[9] == '1', tonumber(ARGV[10]), tonumber(ARGV[11]), tonumber(ARGV[12])

local function acquire(ARGV)
  -- include: acquire
end

-- Returns the ms after which to retry if the vote is reserved for others.
local function reserved(value)
  if not admits(value, shared) or standing(value, token) then return nil end
  local writer = shared and time_to(turn.writer, writer_window)
  if writer or polling and not value then return writer end
  local pause = time_to(turn.paused, long_pause.length)
  for _, ahead in ipairs(front()) do
    if ahead.token == token then break end
    if not (shared and ahead.limit) then return ahead.token == turn.woken and grace_left() or grace + (pause or 0) end
  end
  return pause
end

if turn.woken == token then turn.woken = '0' end
local queued = active and take_place(ticket, place, lifetime)
local wait = active and reserved(lock_value())
local rival = '-'
local reply
if wait then
  local value = lock_value()
  reply = string.format('0 %.0f %s 0 %s', wait, now(), value and select(2, describe(value)) or '0 roll:')
  rival = 'turn'
else
  reply = acquire({token, ARGV[2], ARGV[3], retention, '', lifetime, '0', '', shared and '0' or nil})
end

if failed(reply) then
  leave(ticket)
elseif string.find(reply, '^0 ') then
  local value = lock_value() or ''
  queued = queued or take_place(ticket, place, lifetime)
  if not wait then rival = string.match(value, '^(%x%x%x%x%x%x%x%x)%-') or string.match(value, '^shared') or rival end
  if polling and not shared and shared_since(value) then turn.writer, active = after(writer_window), true end
else
  leave(ticket)
  queued = nil
  if shared then
    reply = string.gsub(reply, '^%d+', distinct_fence(token, retention, floor, rank, nodes))
  else
    turn.writer = '0'
  end
end
advance({token = token, shared = shared, more = wait and time_to(turn.paused, long_pause.length)})
if failed(reply) then return reply end

local due = turn.due == '0' and 0 or time_to(turn.due, first_pause_after) or 1
return string.format('@%s %d %s ', queued or '0', due, rival) .. reply
