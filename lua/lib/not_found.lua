-- include: answer
-- include: not_held
-- include: value
-- include: fence

-- Returns the reply to a release that did not find its token, given the value of
-- the lock key: "0 time fence exclusive since". A caller whose first reply was lost
-- needs these facts to tell its own release from a lost lock. fence is the last one
-- minted, or 0, and exclusive is 1 if the name is taken but not shared. since is
-- the first fence of a shared lock, or 0.
local function not_found(value)
  local timed, at = pcall(now)
  if not timed then return not_held(NOT_HELD) end
  local readable, fence = pcall(last_fence)
  local since = shared_since(value)
  local mode = (value and not since and '1 ' or '0 ') .. (fence_in(since) or '0')
  return not_held(NOT_HELD .. ' ' .. at .. ' ' .. (readable and fence or '0') .. ' ' .. mode)
end
