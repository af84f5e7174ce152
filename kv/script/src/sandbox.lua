-- What scripts see. They get read-only views of these tables, never the tables themselves.
-- Returns the function that compiles a script, and the one that runs it.

local native, libraries, make_cjson, FLAGS, MAX_VALUES, LOOSE_WORDS = ...

-- Of the present run.
local host, protocol, registry, seed, json

-- The settings of cjson in a run that has changed none. This table stays empty.
local DEFAULT_JSON = {}

local views = {}

local function refuse()
  error("Attempt to modify a readonly table", 2)
end

-- What a script gets in the place of a view's metatable.
local sealed = setmetatable({}, { __newindex = refuse, __metatable = false })
views[sealed] = true
getmetatable("").__metatable = sealed

local function readonly(content)
  local view = setmetatable({}, { __index = content, __newindex = refuse, __metatable = sealed })
  views[view] = true
  return view
end

-- For functions that write past a metatable.
local function respecting_views(write)
  return function(target, ...)
    if views[target] then refuse() end
    return write(target, ...)
  end
end

local function message(problem)
  if type(problem) == "table" and type(rawget(problem, "err")) == "string" then
    return problem.err
  end
  return problem
end

local function caught(ok, ...)
  if ok then return true, ... end
  return false, message(native.survive((...)))
end

local function handled(handler, ok, ...)
  if ok then return true, ... end
  return false, (select(2, caught(pcall(handler, native.survive((...))))))
end

local globals = {
  _VERSION = _VERSION, assert = assert, error = error, getmetatable = getmetatable,
  ipairs = ipairs, next = next, pairs = pairs, rawequal = rawequal, rawget = rawget,
  gcinfo = gcinfo, select = select, tonumber = tonumber, tostring = tostring, type = type,
  rawset = respecting_views(rawset), setmetatable = respecting_views(setmetatable),
}

function globals.pcall(...)
  return caught(pcall(...))
end

-- Lua would call the handler where no instructions are counted.
function globals.xpcall(body, handler)
  return handled(handler, pcall(body))
end

-- As in Redis, the arguments and the results together are at most 8 000.
function globals.unpack(list, ...)
  if type(list) ~= "table" then return unpack(list, ...) end
  local first, last = ...
  first, last = first or 1, last or #list
  if last - first < 0 then return end
  if not (last - first + select("#", ...) + 2 <= 8000 and first >= -2 ^ 31 and last < 2 ^ 31 - 1) then
    error("too many results to unpack", 2)
  end
  return unpack(list, ...)
end

-- The parser counts no instructions, and some sources take it minutes. So it gets them in pieces.
local function compile(text, name)
  if string.byte(text) == 27 then return nil, "binary chunks cannot be loaded" end
  local done = 0
  local chunk, problem = load(function()
    native.need(0)
    done = done + 1024
    return string.sub(text, done - 1023, done)
  end, name)
  if not chunk then return nil, native.survive(problem) end
  return setfenv(chunk, globals._G)
end

function globals.loadstring(text)
  return compile(text, "=loadstring")
end

function globals.collectgarbage(option)
  return collectgarbage(option == "count" and option or "collect")
end

table.insert = respecting_views(table.insert)

function math.randomseed(number)
  seed = native.sow(number)
end

function math.random(low, high)
  local fraction
  seed, fraction = native.draw(seed)
  if not low then return fraction end
  if not high then low, high = 1, low end
  low, high = math.floor(low), math.floor(high)
  if low > high then error("bad argument to 'random' (interval is empty)", 2) end
  return low + math.floor(fraction * (high - low + 1))
end

for _, library in pairs(libraries) do
  for name, call in pairs(library) do
    library[name] = function(...)
      if select("#", ...) > MAX_VALUES then
        error("too many arguments: " .. select("#", ...) .. ", and the limit is " .. MAX_VALUES, 2)
      end
      return call(...)
    end
  end
end

local function own_json_settings()
  if json == DEFAULT_JSON then json = {} end
  return json
end

-- All runs share the metatable of decoded arrays, so scripts see only a view of it.
local ARRAY = { __is_cjson_array = true }
ARRAY.__metatable = readonly { __is_cjson_array = true }
local new_cjson = make_cjson(libraries.cjson, ARRAY)
libraries.cjson = new_cjson(function() return json end, own_json_settings)

local redis = {
  LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
  REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3,
  REDIS_VERSION = "7.4.0", REDIS_VERSION_NUM = 0x070400,
  SERVER_NAME = "holdfast", VALKEY_VERSION = "7.2.4", VALKEY_VERSION_NUM = 0x070204,
}

local function fail(text)
  error({ err = "ERR " .. text })
end

local function ask(only_checks, ...)
  if registry then fail("a library cannot call commands while it is loaded") end
  local count = select("#", ...)
  if count > LOOSE_WORDS then return host(protocol, only_checks, count, { ... }) end
  return host(protocol, only_checks, count, ...)
end

local function raising(reply)
  if type(reply) == "table" and reply.err then error(reply) end
  return reply
end

function redis.pcall(...) return ask(false, ...) end
function redis.call(...) return raising(ask(false, ...)) end
function redis.acl_check_cmd(...) return raising(ask(true, ...)) == 1 end
function redis.replicate_commands() return true end

-- What users write stays out of the server's log.
function redis.log(...)
  if select("#", ...) < 2 then fail("redis.log() requires two arguments or more.") end
  local level = tonumber((...))
  if not level then fail("First argument must be a number (log level).") end
  if level <= redis.LOG_DEBUG - 1 or level >= redis.LOG_WARNING + 1 then fail("Invalid log level.") end
end

-- There is no debugger.
function redis.breakpoint() return false end
function redis.debug() end

function redis.set_repl(...)
  if select("#", ...) ~= 1 then fail("redis.set_repl() requires one argument.") end
  if ... ~= redis.REPL_ALL then fail("Invalid replication flags: every write is replicated") end
end

function redis.setresp(...)
  if select("#", ...) ~= 1 then fail("redis.setresp() requires one argument.") end
  local version = tonumber((...))
  if version ~= 2 and version ~= 3 then fail("RESP version must be 2 or 3.") end
  protocol = version
end

function redis.sha1hex(...)
  if select("#", ...) ~= 1 then fail("wrong number of arguments") end
  return native.digest(... or "")
end

function redis.status_reply(text, ...)
  if type(text) == "string" and select("#", ...) == 0 then return { ok = text } end
  return { err = "ERR wrong number or type of arguments" }
end

function redis.error_reply(text, ...)
  if type(text) ~= "string" or select("#", ...) > 0 then return redis.status_reply() end
  text = text:gsub("^%-", "")
  return { err = (text:find(" ") and text or "ERR " .. text):gsub("[\r\n]+$", "") }
end

function redis.register_function(given, callback)
  if not registry then
    fail("redis.register_function can only be called on FUNCTION LOAD command")
  elseif type(given) ~= "table" then
    given = { function_name = given, callback = callback }
  end
  local own = { name = given.function_name, callback = given.callback, description = given.description }
  if type(own.name) ~= "string" or not own.name:find("^[%w_]+$") then
    fail("Function names can only contain letters, numbers, or underscores(_) and must be at least one character long")
  elseif type(own.callback) ~= "function" then
    fail("callback argument given to redis.register_function must be a function")
  elseif type(own.description or "") ~= "string" then
    fail("description argument given to redis.register_function must be a string")
  elseif registry[own.name:lower()] then
    fail("Function already exists in the library")
  end
  for _, flag in ipairs(given.flags or {}) do
    if not FLAGS[flag] then fail("unknown flag given") end
    own[flag] = true
  end
  registry[own.name:lower()] = own
end

-- The types of the named arguments of `register_function`, and the errors for other types.
local NAMED = {
  function_name = { "string", "function_name argument given to %s must be a string" },
  description = { "string", "description argument given to %s must be a string" },
  callback = { "function", "callback argument given to %s must be a function" },
  flags = { "table", "flags argument to %s must be a table representing function flags" },
}

-- What is wrong with the arguments of `register_function`, with `%s` in the place of that name.
local function registration_fault(...)
  local count, given, callback = select("#", ...), ...
  if count == 2 then
    if type(given) ~= "string" then return "first argument to %s must be a string" end
    return type(callback) ~= "function" and "second argument to %s must be a function"
  elseif count ~= 1 then
    return "wrong number of arguments to %s"
  elseif type(given) ~= "table" then
    return "calling %s with a single argument is only applicable to Lua table (representing named arguments)."
  end
  for name, value in pairs(given) do
    if type(name) ~= "string" then return "named argument key given to %s is not a string" end
    local expected = NAMED[name:lower()]
    if not expected then return "unknown argument given to %s" end
    if type(value) ~= expected[1] then return expected[2] end
  end
  if not given.function_name then return "%s must get a function name argument" end
  return not given.callback and "%s must get a callback argument"
end

-- A view in which reading a name that `content` lacks is an error.
local function closed(content)
  return readonly(setmetatable(content, {
    __index = function(_, name)
      error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
    end,
  }))
end

-- The globals of a library during `FUNCTION LOAD`. A stored library gets those of a script instead,
-- because a cluster may have libraries that need them, or that these checks would refuse.
local loading_globals
do
  local offered = { log = redis.log }
  for name, value in pairs(redis) do
    if type(value) ~= "function" and not name:find("^REPL_") then offered[name] = value end
  end
  function offered.register_function(...)
    local fault = registration_fault(...)
    if fault then fail(fault:format("redis.register_function")) end
    redis.register_function(...)
  end
  local view = closed(offered)
  loading_globals = closed { redis = view, server = view }
end

libraries.math, libraries.redis, libraries.string, libraries.table = math, redis, string, table
libraries.os = { clock = native.clock }
for name, library in pairs(libraries) do
  globals[name] = readonly(library)
end
globals.server = globals.redis
globals._G = closed(globals)

-- What the present run executes, and the line of its error. `xpcall` passes no arguments, and
-- closures for each run would be most of a short script's garbage.
local chunk, wanted, keys, args, line

local function execute()
  local result, functions = chunk(), registry
  registry = nil
  if not wanted then return result end
  if wanted == "" then return functions end
  return functions[wanted].callback(keys, args)
end

local function locate(problem)
  line = native.line()
  return problem
end

-- `wanted`: nil for a script; for a library the name of a function, or "" for the table of all.
-- `is_new`: the library is that of a `FUNCTION LOAD`.
-- Returns true, the result and its protocol, or false, the error and its line.
return compile, function(...)
  local is_new
  chunk, wanted, keys, args, seed, host, is_new = ...
  if wanted then setfenv(chunk, is_new and loading_globals or globals._G) end
  protocol, registry, json, line = 2, wanted and {}, DEFAULT_JSON, nil
  globals.KEYS, globals.ARGV = not wanted and keys or nil, not wanted and args or nil
  local ok, result = xpcall(execute, locate)
  globals.KEYS, globals.ARGV, keys, args = nil, nil, nil, nil
  if ok then return true, result, protocol end
  result = native.survive(result)
  if message(result) ~= result then return false, result.err, line end
  local is_plain = not result or result == true or type(result) == "string" or type(result) == "number"
  return false, "ERR " .. (is_plain and tostring(result) or "unknown error"), line
end
