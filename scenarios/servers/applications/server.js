// The application in Node. calls.py describes its paths.

const crypto = require("node:crypto");
const http = require("node:http");
const { buffer } = require("node:stream/consumers");
const { setTimeout: sleep } = require("node:timers/promises");

const STRAY_DELAY_MS = 5;

function logIn(request, response) {
  const connection = request.socket;
  const [scheme, token] = (request.headers.authorization ?? "").split(" ");
  let challenge = "NTLM";
  if (scheme === "NTLM" && token.startsWith("TlRMTVNTUAAB")) {
    connection.user = undefined;
    connection.isChallenged = true;
    challenge = "NTLM TlRMTVNTUAACAAAA";
  } else if (scheme === "Negotiate" || (scheme === "NTLM" && connection.isChallenged)) {
    connection.user = token;
    connection.isChallenged = false;
  }
  if (!connection.user) {
    response.statusCode = 401;
    response.setHeader("WWW-Authenticate", challenge);
  }
  response.end(connection.user);
}

async function answer(request, response) {
  const digest = crypto.createHash("sha1").update(await buffer(request)).digest("hex");
  const url = new URL(request.url, "http://localhost");
  if (url.pathname === "/login") {
    return logIn(request, response);
  }
  const [status, size] = url.pathname.split("/").slice(1).map(Number);
  const body = Buffer.alloc(size, `${request.method} ${request.url} ${digest}\n`);
  const wait = Number(url.searchParams.get("wait"));
  if (wait > 0) {
    await sleep(wait);
  }
  response.writeHead(status, url.searchParams.get("stream") === "1" ? {} : { "Content-Length": size });
  response.end(body);
  // Node leaves out a body that the response must not have, so the mistake of a careless server needs the socket.
  if (url.searchParams.get("stray") === "1") {
    await sleep(STRAY_DELAY_MS);
    if (request.socket.writable) {
      request.socket.write(body);
    }
  }
}

const server = http.createServer((request, response) => answer(request, response).catch(() => response.destroy()));
server.listen(Number(process.argv[2]), "127.0.0.1");
process.on("SIGTERM", () => server.close());
