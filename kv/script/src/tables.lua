-- Replaces the functions of `table` whose work no limit could end.

local native = ...
local sort, insert, remove = table.sort, table.insert, table.remove
local foreach, foreachi = table.foreach, table.foreachi

local function less(a, b) return a < b end

-- Calls of a function of a library count no instructions. Those of this one do.
local function counted(callback)
  if type(callback) ~= "function" then return callback end
  return function(a, b) return (callback(a, b)) end
end

function table.sort(list, before)
  return sort(list, before == nil and less or counted(before))
end

function table.foreach(list, visit) return foreach(list, counted(visit)) end
function table.foreachi(list, visit) return foreachi(list, counted(visit)) end

local probe = 1

-- Whether a sample of the elements between two positions lacks one.
local function has_holes(list, first, last)
  for _ = 1, 16 do
    probe = probe * 16807 % 2147483647
    if rawget(list, first + probe % (last - first + 1)) == nil then return true end
  end
  return false
end

-- Lua moves elements one by one, also those that a sparse table lacks, and may rebuild the table for
-- each of those. Returns the position if such moves are needed, which must count as instructions.
local function slow_position(list, given)
  local position = type(list) == "table" and tonumber(given)
  if not position then return end
  -- Lua takes the lowest 32 bits of a position.
  position = (math.modf(position) + 2 ^ 31) % 2 ^ 32 - 2 ^ 31
  local last = #list
  if position ~= position or position < 1 then return position end
  if last - position <= 16 then return end
  native.moves(last - position)
  if has_holes(list, position, last) then return position end
end

local function shift(list, first, last, step)
  -- A list must be one for which there is memory, at 16 bytes an element.
  native.need(16 * math.max(0, (last - first) * step))
  for at = first, last, step do rawset(list, at, rawget(list, at + step)) end
end

function table.insert(list, ...)
  local position = select("#", ...) == 2 and slow_position(list, (...))
  if not position then return insert(list, ...) end
  shift(list, #list + 1, position + 1, -1)
  rawset(list, position, (select(2, ...)))
end

function table.remove(list, ...)
  local position = slow_position(list, (...))
  if not position then return remove(list, ...) end
  if position >= 1 then
    local value, last = rawget(list, position), #list
    shift(list, position, last - 1, 1)
    rawset(list, last, nil)
    return value
  end
end
