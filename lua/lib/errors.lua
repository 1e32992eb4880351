-- Reports whether a reply of redis.pcall is an error.
local function failed(reply)
  return type(reply) == 'table' and reply.err ~= nil
end

-- Returns the script's reply for a failed command. Unlike an error raised by
-- redis.call, it starts with the server's error code on every version.
local function command_error(command, reply)
  return redis.error_reply(reply.err .. ' (command ' .. command .. ')')
end
