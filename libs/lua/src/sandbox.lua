-- Restricts the standard library. The argument has the functions of sandbox.rs.
--
-- The replacements use only local variables, so that a script cannot change what they do.
local native = ...
local caught, log, max_source = native.caught, native.log, native.max_source
local error, rawget, rawlen, rawset, select, tonumber, type = error, rawget, rawlen, rawset, select, tonumber, type
local concat, floor = table.concat, math.floor

-- Files, processes and bytecode are out of reach. `newproxy` would make finalizers, which run without the hook.
dofile, loadfile, newproxy, string.dump = nil, nil, nil, nil
os = {clock = os.clock, date = os.date, difftime = os.difftime, getenv = native.getenv, time = os.time}
debug = {traceback = function(message) return message or "" end}

local libraries = {bit = bit, coroutine = coroutine, math = math, os = os, string = string, table = table}
function require(name)
  return libraries[name] or error("module '" .. name .. "' not found", 2)
end

-- Whatever catches errors passes them to `caught`, which raises a stop again.
local function checked(succeeded, ...)
  if succeeded then return true, ... end
  return false, caught((...))
end

local raw_pcall = pcall
function pcall(f, ...)
  return checked(raw_pcall(f, ...))
end

local function handled(handler, succeeded, ...)
  if succeeded then return true, ... end
  local _, result = checked(raw_pcall(handler, ...))
  return false, result
end

-- The handler runs after the stack has unwound. LuaJIT would run it within the hook, where nothing interrupts it.
function xpcall(f, handler, ...)
  return handled(handler, checked(raw_pcall(f, ...)))
end

local create, raw_resume = coroutine.create, coroutine.resume
function coroutine.resume(thread, ...)
  return checked(raw_resume(thread, ...))
end

local function unwrapped(succeeded, ...)
  if succeeded then return ... end
  error((...), 0)
end

function coroutine.wrap(f)
  local thread = create(f)
  return function(...) return unwrapped(checked(raw_resume(thread, ...))) end
end

local raw_load = load
function load(chunk, name, _, environment)
  if type(chunk) == "function" then
    local pieces = {}
    for piece in chunk do
      if piece == "" then break end
      pieces[#pieces + 1] = piece
    end
    chunk = concat(pieces)
  end
  if type(chunk) ~= "string" or #chunk > max_source then
    return nil, "the chunk must be a string of at most " .. max_source .. " bytes"
  end
  local loaded, message = raw_load(chunk, name, "t", environment)
  if loaded then return loaded end
  return nil, caught(message)
end
loadstring = load

-- The hook counts only instructions of Lua. As their own metamethods, these three would loop without any.
local raw_ipairs, raw_pairs, raw_tostring = ipairs, pairs, tostring
function ipairs(value) return raw_ipairs(value) end
function pairs(value) return raw_pairs(value) end
function tostring(value) return raw_tostring(value) end

local function less(a, b) return a < b end

local raw_sort = table.sort
function table.sort(list, compare)
  compare = compare or less
  raw_sort(list, function(a, b) return compare(a, b) end)
end

-- LuaJIT moves the items in a loop of C, whose length a sparse table or a negative position can make billions.
local raw_insert = table.insert
function table.insert(list, ...)
  local position, value = ...
  if select("#", ...) ~= 2 or type(list) ~= "table" or not tonumber(position) then return raw_insert(list, ...) end
  position = floor(position)
  for index = rawlen(list), position, -1 do rawset(list, index + 1, rawget(list, index)) end
  rawset(list, position, value)
end

-- The sandbox decides when garbage is collected.
local raw_collectgarbage = collectgarbage
function collectgarbage(option)
  return option == "count" and raw_collectgarbage("count") or 0
end

function print(...)
  local texts = {}
  for index = 1, select("#", ...) do texts[index] = raw_tostring((select(index, ...))) end
  log(concat(texts, "\t"))
end
