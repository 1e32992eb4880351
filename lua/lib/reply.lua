-- The codes in replies. internal/protocol has the same.
local NOT_HELD, DONE, REVOKED, ALREADY_KEPT = '0', '1', '2', '3'
-- Of an extension: success for a shared holder, and a lock that excludes nobody.
local DONE_SHARED, FREE = '2', '1'
-- A refused acquisition, and the lease that it reports to a revoked token.
local REFUSED, LEFT_REVOKED = '0', '-3'

-- Returns reply with the start of the token in front, by which the caller tells it
-- from the reply to another request. An error reply stays as it is.
local function answer(token, reply)
  if type(reply) == 'table' then return reply end
  return string.sub(token, 1, 8) .. ' ' .. reply
end
