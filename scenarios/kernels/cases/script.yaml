# The script of the case `readme`. LuaJIT's interpreter, its unwinding of errors and its allocator differ between processors.
apiVersion: extensions.istio.io/v1alpha1
kind: TrafficExtension
metadata: {name: test, namespace: bookinfo}
spec:
  selector: {matchLabels: {app: ratings}}
  match: [{mode: SERVER}]
  lua:
    inlineCode: |
      function envoy_on_request(handle)
        local test = handle:headers():get("x-test")
        if test == "deny" then
          handle:respond({[":status"] = "401"}, "denied\n")
        elseif test == "error" then
          local _, reason = pcall(error, "on purpose")
          handle:respond({[":status"] = "403"}, reason)
        elseif test == "loop" then
          while true do end
        elseif test == "memory" then
          handle:logInfo("allocated " .. #string.rep("x", 256 * 1024 * 1024))
        end
      end
      function envoy_on_response(handle)
        local sum = 0
        for number = 1, 10000 do sum = sum + number end
        handle:headers():replace("x-sum", tostring(sum))
      end
