-- Returns a function that makes a method that may wait. waiting.rs has `begin` and `finish`.
local finish = ...
local isyieldable, yield = coroutine.isyieldable, coroutine.yield

return function(begin)
  return function(...)
    local is_in_run_coroutine = begin(...)
    if is_in_run_coroutine == nil then return end
    if is_in_run_coroutine and isyieldable() then yield() end
    return finish()
  end
end
