-- The general codes in replies. internal/protocol has the same.
local NOT_HELD, DONE, REVOKED, ALREADY_KEPT = '0', '1', '2', '3'
-- Of an extension: success for a shared holder, a lock that excludes nobody, and a
-- lease that exceeds the TTL.
local DONE_SHARED, FREE, LONGER = '2', '1', '+'
-- A refused acquisition, and the lease that it reports to a revoked token.
local REFUSED, LEFT_REVOKED = '0', '-3'
