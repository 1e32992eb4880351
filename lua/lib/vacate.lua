-- include: turns

-- Runs a release on a node of a quorum and wakes the next waiter. It returns the
-- release's reply and the first waiter.
--
-- Two flags precede the argument of turns.lua: whether a waiter in the caller's
-- process is about to try, and whether to pause. The holder decides the pause,
-- since the nodes would not pick the same release.
local function vacate(release)
  local pause = table.remove(ARGV) == '1'
  local more = table.remove(ARGV) == '1'
  leave(ARGV[3])
  local reply = release()
  if pause and not lock_value() then start_pause() end
  return reply, advance({more = more})
end
