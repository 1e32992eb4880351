-- include: codes

-- Returns reply with the start of the token in front, by which the caller tells it
-- from the reply to another request. An error reply stays as it is.
local function answer(token, reply)
  if type(reply) == 'table' then return reply end
  return string.sub(token, 1, 8) .. ' ' .. reply
end
