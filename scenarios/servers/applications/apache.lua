-- The application in Apache. calls.py describes its paths.

local user = nil
local is_challenged = false

local function log_in(r)
    local scheme, token = (r.headers_in["Authorization"] or ""):match("^(%S+) (%S+)$")
    local challenge = "NTLM"
    if scheme == "NTLM" and token:find("^TlRMTVNTUAAB") then
        user = nil
        is_challenged = true
        challenge = "NTLM TlRMTVNTUAACAAAA"
    elseif scheme == "Negotiate" or (scheme == "NTLM" and is_challenged) then
        user = token
        is_challenged = false
    end
    if user then
        r:puts(user)
    else
        r.status = 401
        r.headers_out["WWW-Authenticate"] = challenge
    end
end

function handle(r)
    local body = r:requestbody() or ""
    if r.uri == "/login" then
        log_in(r)
        return apache2.OK
    end
    local query = r:parseargs()
    local status, size = r.uri:match("^/(%d+)/(%d+)$")
    local line = r.method .. " " .. r.unparsed_uri .. " " .. r:sha1(body) .. "\n"
    r.usleep(1000 * tonumber(query.wait))
    r.status = tonumber(status)
    if query.stream == "1" then
        r:flush()
    else
        r.headers_out["Content-Length"] = size
    end
    r:write(line:rep(size // #line + 1):sub(1, tonumber(size)))
    return apache2.OK
end
