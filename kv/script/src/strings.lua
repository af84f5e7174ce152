-- Replaces the functions of `string` whose work no limit could end. `find` is that of pattern.rs.

local find = ...
local sub, rep, concat = string.sub, string.rep, table.concat

string.find = find

function string.rep(text, times)
  return text == "" and "" or rep(text, times)
end

-- From the results of `find`: the ends, and the captures or else the whole match.
local function captured(text, first, last, ...)
  if first and not ... then return first, last, sub(text, first, last) end
  if first then return first, last, ... end
  return nil, nil, nil
end

function string.match(text, pattern, from)
  return select(3, captured(text, find(text, pattern, from)))
end

-- An iterator over what `captured` returns for each match.
local function matches(text, pattern)
  local from, beyond = 1, string.len(text) + 2
  local function advance(first, last, ...)
    from = first and math.max(first, last) + 1 or beyond
    return first, last, ...
  end
  return function()
    if from < beyond then return advance(captured(text, find(text, pattern, from))) end
  end
end

function string.gmatch(text, pattern)
  local following = matches(text, sub(pattern, 1, 1) == "^" and "%" .. pattern or pattern)
  return function() return select(3, following()) end
end
string.gfind = string.gmatch

local function expanded(template, whole, ...)
  local parts, from = {}, 1
  for first, last, name in matches(template, "%%(.)") do
    local index = tonumber(name)
    parts[#parts + 1] = sub(template, from, first - 1)
    parts[#parts + 1] = not index and name or select(index + 1, whole, ...) or error("invalid capture index", 0)
    from = last + 1
  end
  return concat(parts) .. sub(template, from)
end

function string.gsub(text, pattern, with, most)
  local kind, parts, from, count = type(with), {}, 1, 0
  local is_constant = kind ~= "function" and kind ~= "table" and not find(with, "%", 1, true)
  local function replace(first, last, ...)
    if not first then return false end
    local new
    if is_constant then new = with
    elseif kind == "function" then new = with(...)
    elseif kind == "table" then new = with[...]
    else new = expanded(with, sub(text, first, last), ...) end
    if new then parts[#parts + 1], from = sub(text, from, first - 1) .. new, last + 1 end
    return true
  end
  most = math.min(most or math.huge, sub(pattern, 1, 1) == "^" and 1 or math.huge)
  local following = matches(text, pattern)
  while count + 1 <= most and replace(following()) do count = count + 1 end
  return concat(parts) .. sub(text, from), count
end
