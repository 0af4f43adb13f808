-- The scripts that lua.rs runs under Envoy and under the proxy. Each begins with a line `--- NAME`, and has its requests in
-- lines `--> METHOD TARGET | HEADER: VALUE || BODY`. site.rs has the application, which is also the cluster in SITE.

--- a fixed header in each direction
--> GET /
function envoy_on_request(handle)
  handle:headers():add("X-From-Script", "request")
end
function envoy_on_response(handle)
  handle:headers():add("x-from-script", "response")
end

--- security headers unless the application has them
--> GET /page
local defaults = {
  ["strict-transport-security"] = "max-age=31536000; includeSubDomains",
  ["content-security-policy"] = "default-src 'self'",
  ["x-frame-options"] = "DENY",
}
function envoy_on_response(handle)
  for name, value in pairs(defaults) do
    if not handle:headers():get(name) then handle:headers():add(name, value) end
  end
  handle:headers():remove("x-powered-by")
end

--- headers removed by their prefix
--> GET / | x-internal-user: root | x-internal-role: admin | x-public: yes
function envoy_on_request(handle)
  local internal = {}
  for name in pairs(handle:headers()) do
    if name:sub(1, 11) == "x-internal-" then table.insert(internal, name) end
  end
  for _, name in ipairs(internal) do handle:headers():remove(name) end
end

--- the pseudo-headers in a header
--> DELETE /a/b?c=d
function envoy_on_request(handle)
  local names = {}
  for name, value in pairs(handle:headers()) do
    if name:find("^:") then names[#names + 1] = name .. "=" .. value end
  end
  table.sort(names)
  handle:headers():add("x-seen", table.concat(names, " ") .. " " .. tostring(handle:headers():get("Host")))
end

--- a header with several values
--> GET / | x-tag: a | x-tag: b
function envoy_on_request(handle)
  local headers = handle:headers()
  local seen = {headers:get("x-tag"), headers:getNumValues("x-tag"), headers:getAtIndex("x-tag", 1)}
  headers:add("x-seen", table.concat(seen, "|") .. tostring((headers:getAtIndex("x-tag", 2))))
  headers:replace("x-tag", 3.5)
end

--- attributes for each cookie of a response
--> GET /cookies
function envoy_on_response(handle)
  local headers = handle:headers()
  local cookies = {}
  for index = 0, headers:getNumValues("set-cookie") - 1 do
    cookies[#cookies + 1] = headers:getAtIndex("set-cookie", index)
  end
  headers:remove("set-cookie")
  for _, cookie in ipairs(cookies) do headers:add("set-cookie", cookie .. "; Secure; SameSite=Lax") end
end

--- a token from a cookie
--> GET / | cookie: theme=dark; session=abc.def-1; lang=en
--> GET /
function envoy_on_request(handle)
  for name, value in (handle:headers():get("cookie") or ""):gmatch("%s*([^=;]+)=([^;]*)") do
    if name == "session" then handle:headers():replace("authorization", "Bearer " .. value) end
  end
end

--- a parameter of the query as a header
--> GET /search?page=2&tenant=a%20b+c
function envoy_on_request(handle)
  local tenant = handle:headers():get(":path"):match("[?&]tenant=([^&]*)")
  local decoded = tenant:gsub("+", " "):gsub("%%(%x%x)", function(hex) return string.char(tonumber(hex, 16)) end)
  handle:headers():add("x-tenant", decoded)
end

--- a prefix removed from the path
--> GET /api/v1/page?a=b
function envoy_on_request(handle)
  handle:headers():replace(":path", (handle:headers():get(":path"):gsub("^/api/v%d+", "")))
end

--- the path in lower case, as the script sees it normalised
--> GET /Other/../PAGE
function envoy_on_request(handle)
  handle:headers():replace(":path", handle:headers():get(":path"):lower():gsub("^/other/%.%.", "") .. "")
end

--- the host without its port, and the subdomain as a header
--> GET / | host: Acme.Site.Test:8443
function envoy_on_request(handle)
  local host = handle:headers():get(":authority"):lower():gsub(":%d+$", "")
  handle:headers():replace(":authority", host)
  handle:headers():add("x-tenant", host:match("^([^.]+)"))
end

--- the method from a header
--> POST / | x-http-method-override: PUT || body
function envoy_on_request(handle)
  handle:headers():replace(":method", handle:headers():get("x-http-method-override"))
  handle:headers():remove("x-http-method-override")
end

--- a key that is required
--> GET /
--> HEAD /
--> POST / || unread
--> GET / | x-api-key: secret
function envoy_on_request(handle)
  if handle:headers():get("x-api-key") ~= "secret" then
    handle:respond({[":status"] = "401", ["content-type"] = "application/json"}, '{"error":"no key"}')
  end
  handle:headers():add("x-checked", "true")
end

--- basic authentication
--> GET / | authorization: Basic YWRhOnNlY3JldA==
--> GET / | authorization: Basic b3RoZXI=
function envoy_on_request(handle)
  if handle:headers():get("authorization") ~= "Basic " .. handle:base64Escape("ada:secret") then
    handle:respond({[":status"] = 401, ["www-authenticate"] = 'Basic realm="site"'}, "Unauthorized")
  end
end

--- a redirect with two cookies, which the response function sees
--> GET /old/page
function envoy_on_request(handle)
  local location = "https://new.test" .. handle:headers():get(":path"):sub(5)
  handle:respond({[":status"] = "301", location = location, ["set-cookie"] = {"a=1", "b=2"}})
end
function envoy_on_response(handle)
  handle:headers():add("x-status", handle:headers():get(":status"))
end

--- CORS with the origin kept in dynamic metadata
--> OPTIONS / | origin: https://a.test
--> GET / | origin: https://a.test
--> GET /
function envoy_on_request(handle)
  local origin = handle:headers():get("origin")
  if not origin then return end
  handle:streamInfo():dynamicMetadata():set("cors", "origin", origin)
  if handle:headers():get(":method") == "OPTIONS" then
    handle:respond({[":status"] = "204", ["access-control-allow-methods"] = "GET, POST"}, "")
  end
end
function envoy_on_response(handle)
  local cors = handle:streamInfo():dynamicMetadata():get("cors")
  if cors then handle:headers():replace("access-control-allow-origin", cors.origin) end
end

--- tables in dynamic metadata
--> GET /
function envoy_on_request(handle)
  handle:streamInfo():dynamicMetadata():set("own", "info", {tags = {"a", "b"}, count = 2, on = true, none = {}})
end
function envoy_on_response(handle)
  for filter, entries in pairs(handle:streamInfo():dynamicMetadata()) do
    local info = entries.info
    handle:headers():add("x-" .. filter, table.concat(info.tags) .. info.count .. tostring(info.on) .. type(info.none))
  end
  handle:headers():add("x-unset", tostring((handle:metadata():get("a"))))
end

--- a call of gRPC that is denied
--> POST /a.B/C | content-type: application/grpc
function envoy_on_request(handle)
  handle:respond({[":status"] = "403", ["x-why"] = "script"}, "not for you")
end

--- a field of a JSON body as a header
--> POST / | content-type: application/json || {"tenant": "acme", "items": [1, 2]}
--> GET /
function envoy_on_request(handle)
  local body = handle:body()
  local text = body and body:getBytes(0, body:length()) or ""
  handle:headers():add("x-tenant", text:match('"tenant"%s*:%s*"(.-)"') or "none")
end

--- a body that is refused for its content or its size
--> POST / || DROP TABLE users
--> POST / || harmless
--> POST / || LARGE
function envoy_on_request(handle)
  local body = handle:body()
  if body:getBytes(0, body:length()):upper():find("DROP TABLE", 1, true) then
    handle:respond({[":status"] = "400"}, "refused")
  end
end

--- a request body that is wrapped, or made from nothing
--> POST / || 42
--> POST /
function envoy_on_request(handle)
  local body = handle:body(true)
  handle:headers():replace("content-length", body:setBytes('{"value":[' .. body:getBytes(0, body:length()) .. "]}"))
  handle:headers():replace("content-type", "application/json")
end

--- a text replaced in a response
--> GET /page
--> GET /chunks
--> HEAD /page
function envoy_on_response(handle)
  local body = handle:body()
  if body then body:setBytes((body:getBytes(0, body:length()):gsub("http://internal", "https://www.example.test"))) end
end

--- an error page
--> GET /missing
--> GET /empty
function envoy_on_response(handle)
  local status = handle:headers():get(":status")
  handle:headers():replace(":status", "200")
  handle:headers():replace("content-type", "text/html")
  handle:body(true):setBytes("<h1>" .. status .. "</h1>")
end

--- another status
--> GET /missing
function envoy_on_response(handle)
  if tonumber(handle:headers():get(":status")) == 404 then handle:headers():replace(":status", 410) end
end

--- a body that is replaced in its last chunk
--> GET /page
--> GET /chunks
function envoy_on_response(handle)
  handle:headers():replace("content-length", 8)
  local last
  for chunk in handle:bodyChunks() do
    chunk:setBytes("")
    last = chunk
  end
  last:setBytes("replaced")
end

--- chunks that change their length
--> POST /chunks || some words
--> POST /page || LARGE
local function shout(handle)
  handle:headers():remove("content-length")
  for chunk in handle:bodyChunks() do
    chunk:setBytes((chunk:getBytes(0, chunk:length()):upper():gsub(" ", "--")))
  end
end
envoy_on_request = shout
envoy_on_response = shout

--- bytes that are held back for the empty last chunk
--> GET /chunks?http1
--> GET /page?http1
function envoy_on_response(handle)
  local held = ""
  for chunk in handle:bodyChunks() do
    held = held .. chunk:getBytes(0, chunk:length())
    chunk:setBytes(chunk:length() == 0 and held:upper() or "")
  end
end

--- chunks that are counted for the response
--> POST / || LARGE
--> GET /
function envoy_on_request(handle)
  local bytes = 0
  for chunk in handle:bodyChunks() do
    bytes = bytes + chunk:length()
    handle:streamInfo():dynamicMetadata():set("size", "bytes", bytes)
  end
end
function envoy_on_response(handle)
  handle:headers():add("x-bytes", (handle:streamInfo():dynamicMetadata():get("size") or {bytes = 0}).bytes)
end

--- headers that are changed too late
--> GET /chunks
function envoy_on_response(handle)
  handle:headers():add("x-early", "true")
  for _ in handle:bodyChunks() do end
  handle:headers():add("x-late", "true")
end

--- trailers that are changed
--> GET /trailers | te: trailers
--> GET /page
function envoy_on_response(handle)
  local trailers = handle:trailers()
  if trailers then trailers:replace("x-checksum", trailers:get("x-checksum") .. "-seen") end
end

--- a trailer as a header
--> GET /trailers | te: trailers
function envoy_on_response(handle)
  handle:body()
  handle:headers():add("x-checksum", handle:trailers():get("x-checksum"))
end

--- a service that is asked for permission
--> GET / | authorization: good
--> POST / | authorization: good || kept for the application
--> GET / | authorization: bad
function envoy_on_request(handle)
  local request = {
    [":method"] = "POST", [":path"] = "/check", [":authority"] = "auth",
    authorization = handle:headers():get("authorization"),
  }
  local headers, body = handle:httpCall(SITE, request, handle:headers():get(":path"), 30000)
  if headers[":status"] ~= "200" then handle:respond({[":status"] = headers[":status"]}, body) end
  handle:headers():replace("x-user", headers["x-user"])
end

--- a token that is fetched once
--> GET /
--> GET /
function envoy_on_request(handle)
  if not token then
    token = select(2, handle:httpCall(SITE, {[":method"] = "GET", [":path"] = "/", [":authority"] = "a"}, nil, 30000))
  end
  handle:headers():add("x-token", token)
end

--- the options of a call, from the response function
--> GET /
function envoy_on_response(handle)
  local request = {[":method"] = "GET", [":path"] = "/cookies", [":authority"] = "a", ["x-list"] = {"1", "2"}}
  local all = handle:httpCall(SITE, request, "", {timeout_ms = 30000, return_duplicate_headers = true})
  local last = handle:httpCall(SITE, request, "", {timeout_ms = 30000, trace_sampled = false})
  request[":path"] = "/empty"
  local _, none = handle:httpCall(SITE, request, nil, 30000)
  handle:headers():add("x-seen", table.concat(all["set-cookie"], " ") .. " " .. last["set-cookie"] .. tostring(none))
end

--- a call that times out
--> GET /
function envoy_on_request(handle)
  local headers, body = handle:httpCall(SITE, {[":method"] = "GET", [":path"] = "/hang", [":authority"] = "a"}, nil, 20)
  handle:respond({[":status"] = headers[":status"]}, body)
end

--- an error in the middle of a response
--> GET /
function envoy_on_response(handle)
  handle:headers():add("x-before", "true")
  handle:respond({[":status"] = "500"}, "too late")
  handle:headers():add("x-after", "true")
end

--- errors that are caught
--> POST / || short
function envoy_on_request(handle)
  local body = handle:body()
  local results = {
    tostring(pcall(function() body:getBytes(0, 100) end)),
    tostring(pcall(function() handle:headers():add("x-none", nil) end)),
    tostring(pcall(function() handle:httpCall(SITE, {}, nil, 1) end)),
    tostring(pcall(require, "cjson")),
    select(2, xpcall(function() error({code = 7}) end, function(fault) return fault.code end)),
  }
  handle:headers():add("x-results", table.concat(results, " "))
end

--- a bucket by a hash of the user
--> GET / | x-user: ada@example.test
local bit = require("bit")
local function fnv(text)
  local hash = 0x811c9dc5
  for index = 1, #text do
    hash = bit.bxor(hash, text:byte(index))
    hash = bit.tobit(bit.lshift(hash, 24) + hash * 0x193)
  end
  return hash
end
function envoy_on_request(handle)
  local hash = fnv(handle:headers():get("x-user"))
  handle:headers():add("x-bucket", string.format("%s/%02d/%.2f", bit.tohex(hash), hash % 100, hash / 3))
end

--- the subject of a token, decoded in Lua
--> GET / | authorization: Bearer e30.eyJzdWIiOiJhZGEiLCJhZG1pbiI6dHJ1ZX0.c2ln
local alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
local function decode(text)
  local digits = text:gsub(".", function(letter)
    local value, bits = alphabet:find(letter, 1, true) - 1, ""
    for place = 5, 0, -1 do bits = bits .. math.floor(value / 2 ^ place) % 2 end
    return bits
  end)
  return (digits:gsub("%d%d?%d?%d?%d?%d?%d?%d?", function(bits) return #bits == 8 and string.char(tonumber(bits, 2)) or "" end))
end
function envoy_on_request(handle)
  local payload = handle:headers():get("authorization"):match("^Bearer [^.]+%.([^.]+)%.")
  handle:headers():add("x-subject", decode(payload):match('"sub":"([^"]+)"'))
end

--- a counter in a global variable
--> GET /
--> GET /
--> GET /
local count = 0
function envoy_on_request(handle)
  count = count + 1
  if count > 2 then handle:respond({[":status"] = "429", ["retry-after"] = 1}, "slow down") end
end

--- times
--> GET /
function envoy_on_request(handle)
  local seconds = handle:timestamp(EnvoyTimestampResolution.MILLISECOND) / 1000
  local micros = handle:timestampString(EnvoyTimestampResolution.MICROSECOND)
  local facts = {tostring(math.abs(seconds - os.time()) < 60), #micros, os.date("!%Y-%m-%dT%H:%M:%SZ", 86400)}
  handle:headers():add("x-times", table.concat(facts, " "))
end

--- an ID that is returned, and logs
--> GET /
function envoy_on_request(handle)
  handle:logDebug("request " .. handle:headers():get("x-request-id"))
  handle:streamInfo():dynamicMetadata():set("envoy.filters.http.lua", "id", handle:headers():get("x-request-id"))
end
function envoy_on_response(handle)
  handle:headers():add("x-id-length", #handle:streamInfo():dynamicMetadata():get("envoy.filters.http.lua").id)
end

--- the dialect
--> GET /
function envoy_on_request(handle)
  local words = coroutine.wrap(function() for _, word in ipairs({"a", "b", "c"}) do coroutine.yield(word) end end)
  local kept = {}
  for word in words do
    if word == "b" then goto continue end
    kept[#kept + 1] = word
    ::continue::
  end
  local packed = table.pack(table.unpack(kept))
  handle:headers():add("x-dialect", _VERSION .. packed.n .. table.concat(kept) .. 10 / 2 .. tostring(2 ^ 53) .. #"\u{e9}")
end

--- the reason phrase
--> GET /
function envoy_on_response(handle)
  handle:headers():setHttp1ReasonPhrase("Fine")
end
