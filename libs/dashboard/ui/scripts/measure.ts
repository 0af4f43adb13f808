// Measures each page from navigation with an empty cache to the frame that has all its data, and fails above a second.
// The answers are files that the benchmark of the dashboard crate writes: npm run measure -- DIRECTORY
import { chromium } from "@playwright/test";
import { readFileSync } from "node:fs";
import type { Api } from "../src/api/types";
import { DESKTOP, chromiumOptions, pages } from "../tests/support/browser";
import { bundle } from "./bundle";
import { serve } from "./server";

const RUNS = 5;
const LIMIT_MS = 1000;
// The benchmark writes no answers for these pages.
const UNMEASURED = new Set(["Rollouts", "Traffic"]);

const directory = process.argv[2];
if (!directory)
  throw new Error("Name the directory with the answers. docs/reference/performance.md says how to write them.");
const file = (route: string) => readFileSync(`${directory}/${route}.json`, "utf8");
const answer = <Route extends keyof Api>(route: Route) => JSON.parse(file(route)) as Api[Route];

const assets = bundle();
const { server, url } = await serve(
  0,
  () => assets,
  (request, response) => {
    const [, route = "", more] = /^\/api\/v1\/(\w+)(\/)?/.exec(request.url ?? "") ?? [];
    if (route === "stream" || route === "session") response.writeHead(404).end();
    else response.end(file(more ? "service" : route));
  },
);
const browser = await chromium.launch(chromiumOptions());

async function measure(address: string, selector: string): Promise<number> {
  const page = await browser.newPage({ viewport: DESKTOP });
  await page.goto(url + address, { waitUntil: "commit" });
  await page.waitForFunction(
    (wanted) => document.querySelector(wanted) && !document.querySelector("[aria-busy]"),
    selector,
  );
  const ms = await page.evaluate(() => new Promise(requestAnimationFrame).then(() => performance.now()));
  await page.close();
  return Math.round(ms);
}

const { clusters, observer } = answer("mesh");
console.log(
  `${clusters.length} clusters, ${answer("services").length} services, ${answer("graph").edges.length} calls; ${RUNS} runs`,
);
for (const [name, address, selector] of pages(observer, answer("service").service)) {
  if (UNMEASURED.has(name)) continue;
  const times = [];
  for (let run = 0; run < RUNS; run++) times.push(await measure(address, selector));
  const median = times.sort((a, b) => a - b)[Math.floor(RUNS / 2)] ?? 0;
  console.log(`${name.padEnd(14)} median ${median} ms, slowest ${Math.max(...times)} ms`);
  if (median >= LIMIT_MS) process.exitCode = 1;
}
await browser.close();
server.close();
