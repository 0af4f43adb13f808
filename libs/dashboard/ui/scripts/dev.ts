// Serves the current sources in front of a running dashboard's API: npm run dev -- [URL]. A reload shows a change.
import { request } from "node:http";
import { pipeline } from "node:stream";
import { bundle } from "./bundle";
import { serve } from "./server";

const PORT = 15071;
const target = new URL(process.argv[2] ?? "http://127.1.1.1:15070");

const { url } = await serve(PORT, bundle, (incoming, response) => {
  const headers = { ...incoming.headers, host: target.host, origin: target.origin };
  const outgoing = request(target, { method: incoming.method, path: incoming.url, headers }, (answer) => {
    pipeline(answer, response.writeHead(answer.statusCode ?? 502, answer.headers), () => outgoing.destroy());
  });
  incoming.pipe(outgoing.on("error", () => response.destroy()));
});
console.log(`${url} shows the mesh of ${target.origin}`);
