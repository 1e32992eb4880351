-- The environment that Redis gives a script. See TestScriptsPassLuacheck.
std = {
  read_globals = {
    "redis", "KEYS", "ARGV", "string", "table", "math", "tonumber", "tostring", "type", "pcall", "ipairs", "pairs",
    "select", "error",
  },
}
max_line_length = 120
ignore = {
  -- A library's parameter or local may share a name with a script's argument.
  "431",
  -- A script may include functions that it does not call.
  "211",
}
