-- Asks a node for its vote: runs acquire.lua unless it is another waiter's turn.
--
-- Keys: those of acquire.lua and turns.lua.
-- Reply: "@place due rival reply". place is the ticket's, or 0. due is the ms until
-- the next pause, or 0. rival abbreviates the token that has the vote, and is
-- 'turn' if the vote is reserved and '-' for a foreign value or a grant.

-- include: turns
-- include: raise
-- include: describe

local token, retention, shared = ARGV[1], ARGV[4], ARGV[8] == '1'
local ticket, lifetime, place = ARGV[5], ARGV[6], ARGV[7]
-- polling is set for a waiter that cannot queue. A reader's fence must exceed
-- floor and equal slot modulo nodes.
local polling, floor, slot, nodes = ARGV[9] == '1', tonumber(ARGV[10]), tonumber(ARGV[11]), tonumber(ARGV[12])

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

-- Gives a reader a fence that no other node mints. Concurrent readers could
-- otherwise end up with the same greatest fence.
local function distinct_fence()
  local least = math.max(tonumber(last_fence() or now()), floor) + 1
  local fence = string.format('%.0f', least + (slot - math.fmod(least, nodes)) % nodes)
  raise_fence(fence, retention)
  redis.call('HSET', KEYS[5], token, fence .. select(2, holder_record(token)))
  return fence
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
  if shared then reply = string.gsub(reply, '^%d+', distinct_fence()) else turn.writer = '0' end
end
advance({token = token, shared = shared, more = wait and time_to(turn.paused, long_pause.length)})
if failed(reply) then return reply end

local due = turn.due == '0' and 0 or time_to(turn.due, first_pause_after) or 1
return string.format('@%s %d %s ', queued or '0', due, rival) .. reply
