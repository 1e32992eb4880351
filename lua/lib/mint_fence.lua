-- include: errors
-- include: now

-- Returns the fence in a record, or nil if another program wrote the record.
-- Above 2^53 (the year 2255) Lua's numbers are inexact and would not grow.
local function fence_in(record)
  return record and #record <= 16 and string.find(record, '^%d+$') and tonumber(record) < 2^53 and record or nil
end

-- Returns for how many ms to keep the record of fence.
--
-- A quorum's server that is minutes ahead mints a fence and goes away. The others
-- must remember it until their own clocks have passed it, so its lead is added to
-- the retention. A clock that is years off must not fill the memory, so the lead
-- counts up to a day.
local function record_lifetime(fence, retention)
  local lead = math.floor((tonumber(fence) - tonumber(now())) / 1000)
  if lead <= 0 then return retention end
  return string.format('%.0f', tonumber(retention) + math.min(lead, 86400000))
end

-- The slow path of mint_fence. record is the reply to its SET, which has failed, or
-- has replaced a fence that may be greater than the time.
local function correct_fence(record, retention)
  local fence, recorded = now(), not failed(record)
  if not recorded then
    -- Redis 6.0 has no GET option.
    record = redis.pcall('GET', KEYS.fence)
    if failed(record) then return nil, command_error('GET', record) end
  end
  local last = tonumber(fence_in(record) or 0)
  if last >= tonumber(fence) then
    fence, recorded = string.format('%.0f', last + 1), false
  end
  local set = recorded or redis.pcall('SET', KEYS.fence, fence, 'PX', record_lifetime(fence, retention))
  if failed(set) then return nil, command_error('SET', set) end
  return fence
end

-- Records and returns the next fence, max(last + 1, now), or returns nil and an
-- error reply. The clock keeps fences growing if the record is lost, and the
-- record keeps them growing if the clock steps back.
local function mint_fence(retention)
  local fence = now()
  local record = redis.pcall('SET', KEYS.fence, fence, 'PX', retention, 'GET')
  -- Usually the record is older. Digits of equal length compare as their numbers do,
  -- and an error reply has no length.
  if not record or #record == #fence and record < fence then return fence end
  return correct_fence(record, retention)
end
