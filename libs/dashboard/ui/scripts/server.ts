// A server on loopback that has the pages as they are in the sources, in front of an API.
import { once } from "node:events";
import { createServer, type RequestListener } from "node:http";
import type { AddressInfo } from "node:net";
import { extname } from "node:path";

const TYPES: Record<string, string> = {
  ".html": "text/html",
  ".js": "text/javascript",
  ".css": "text/css",
  ".svg": "image/svg+xml",
};

export async function serve(port: number, assets: () => Promise<Map<string, string>>, api: RequestListener) {
  const server = createServer().listen(port, "127.0.0.1");
  await once(server, "listening");
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  server.on("request", (request, response) => {
    const { host = "", origin = url } = request.headers;
    const name = request.url?.slice(1) || "index.html";
    // Pages of other sites must not reach the API through this server.
    if (`http://${host}` !== url || origin !== url) response.writeHead(403).end(`Open ${url}`);
    else if (name.startsWith("api/")) api(request, response);
    else
      assets().then(
        (files) =>
          response
            .writeHead(files.has(name) ? 200 : 404, { "Content-Type": TYPES[extname(name)] ?? "text/plain" })
            .end(files.get(name)),
        (error: unknown) => response.writeHead(500).end(String(error)),
      );
  });
  return { server, url };
}
