-- The settings of `cjson`. `native` encodes and decodes, and `ARRAY` is the metatable of arrays.
-- Returns the function that makes an instance of the library.

local native, ARRAY = ...

-- For each function that changes settings: their names and defaults, in the order of its arguments.
-- A number also has a least and a greatest value.
local MOST = 2 ^ 31 - 1
local SETTINGS = {
  decode_array_with_array_mt = { { "marks_arrays", false } },
  decode_invalid_numbers = { { "reads_any_number", true } },
  decode_max_depth = { { "read_depth", 1000, 1, MOST } },
  encode_invalid_numbers = { { "writes_any_number", false, may_be_null = true } },
  encode_keep_buffer = { { "keeps_buffer", true } },
  encode_max_depth = { { "write_depth", 1000, 1, MOST } },
  encode_number_precision = { { "digits", 14, 1, 14 } },
  encode_sparse_array = {
    { "converts_sparse", false }, { "sparse_ratio", 2, 0, MOST }, { "sparse_safe", 10, 0, MOST },
  },
}

local function checked(setting, value)
  local least, most = setting[3], setting[4]
  if least then
    value = tonumber(value)
    if value and value >= least and value < most + 1 then return math.floor(value) end
    error("expected integer between " .. least .. " and " .. most, 3)
  elseif type(value) == "boolean" or value == "null" and setting.may_be_null then
    return value
  elseif value == "on" or value == "off" then
    return value == "on"
  end
  error("invalid option '" .. tostring(value) .. "'", 3)
end

-- `settings` returns the table of the changed settings, and `own_settings` one that may be changed.
local function new(settings, own_settings)
  local cjson = { null = native.decode("null"), _NAME = "cjson", _VERSION = "2.1.0" }

  function cjson.encode(...)
    if select("#", ...) ~= 1 then error("bad argument #1 to 'encode' (expected 1 argument)", 2) end
    local set = settings()
    local is_changed = set.converts_sparse or set.sparse_ratio or set.sparse_safe
    local sparse = is_changed and { set.converts_sparse and 1 or 0, set.sparse_ratio or 2, set.sparse_safe or 10 }
    return native.encode(..., set.write_depth, set.digits, set.writes_any_number, sparse or nil)
  end

  function cjson.decode(...)
    if select("#", ...) ~= 1 then error("bad argument #1 to 'decode' (expected 1 argument)", 2) end
    local set = settings()
    return native.decode(..., set.read_depth, set.reads_any_number == false, set.marks_arrays and ARRAY or nil)
  end

  function cjson.new()
    local own = {}
    local function get() return own end
    return new(get, get)
  end

  for name, all in pairs(SETTINGS) do
    cjson[name] = function(...)
      if select("#", ...) > #all then error("found too many arguments", 2) end
      local own, values = own_settings(), {}
      for place, setting in ipairs(all) do
        local given = select(place, ...)
        if given ~= nil then own[setting[1]] = checked(setting, given) end
        values[place] = own[setting[1]]
        if values[place] == nil then values[place] = setting[2] end
      end
      return unpack(values)
    end
  end
  return cjson
end

return new
