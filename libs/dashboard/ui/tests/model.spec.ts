// The pure parts, without a browser.
import { expect, test } from "@playwright/test";
import { execFileSync } from "node:child_process";
import type { Problem, SimulatedRoute } from "../src/api/types";
import { arcLevels } from "../src/model/columns";
import { command, parseDuration } from "../src/model/commands";
import { forecast } from "../src/model/forecast";
import { date, exactPercent, rate, sentence } from "../src/model/format";
import { layers } from "../src/model/layout";
import { heights } from "../src/plot/spec";

test("unknown, zero and small values look different", () => {
  expect([null, 0, 0.01, 2.5, 2767].map(rate)).toEqual(["–", "0/s", "<0.1/s", "2.5/s", "2,767/s"]);
  expect(exactPercent(0.99995)).toContain("99.995");
  expect(date(2 ** 64)).toBe("–");
});

test("a sentence keeps the case of a name at its start", () => {
  expect(["no path", "us-east is down.", "shop/cart fails"].map(sentence)).toEqual([
    "No path.",
    "us-east is down.",
    "shop/cart fails.",
  ]);
});

test("durations are read as people write them, or refused", () => {
  expect(["0", "90s", " 10 MIN ", "1h30m"].map(parseDuration)).toEqual([0, 90_000, 600_000, 5_400_000]);
  for (const text of ["", "10", "-1s", "1.5h", "5ms", "1 0s"]) expect(parseDuration(text), text).toBeNull();
});

test("a shell reads each word of a command as it was written", () => {
  const words = ["it's", '"$HOME"', "a; echo b", "", "*"];
  expect(execFileSync("sh", ["-c", `printf '%s|' ${command(...words)}`]).toString()).toBe(
    `isthmus|${words.join("|")}|`,
  );
});

test("callers are left of what they call, and cycles place each node once", () => {
  const edges = (...pairs: string[]) => pairs.map((pair) => ({ from: pair.charAt(0), to: pair.charAt(1) }));
  expect(layers(edges("bc", "ab", "ac"))).toEqual([["a"], ["b"], ["c"]]);
  expect(
    layers(edges("ab", "bc", "ca", "dd"))
      .flat()
      .sort(),
  ).toEqual(["a", "b", "c", "d"]);
});

test("a link that skips a cluster is drawn above the others", () => {
  expect(arcLevels(3).map((arc) => arc.level)).toEqual([0, 0, 1]);
});

test("a stack has a gap only where nothing is known", () => {
  const lines = [
    [1, null, 1, null],
    [2, 2, null, null],
  ].map((values) => ({ name: "", colour: "", values }));
  expect(heights({ title: "", format: rate, stacked: true, lines })[1]).toEqual([3, 2, 1, null]);
});

test("a forecast is dangerous if it loses a service that was served, or adds to the trouble of an application", () => {
  const of = (route: Partial<SimulatedRoute>, ...problems: Partial<Problem>[]) =>
    forecast(
      {
        down: "a",
        drained: null,
        pinned: null,
        service: null,
        clusters: [],
        overloads: route.then_rps === 99 ? [{ service: "shop/db", cluster: "b", then_rps: 99, capacity_rps: 50 }] : [],
        silent: [],
        visitors: [],
        readiness: { state: "ready", findings: [], omitted: 0 },
        not_applied_to: [],
        needed_by: { "shop/db": ["shop/web"] },
        rows: [
          {
            service: "shop/db",
            from: "b",
            rps: 0,
            then_rps: 0,
            now: { a: 1 },
            then: {},
            refused_rps: 0,
            stays: false,
            ...route,
          },
        ],
      },
      problems.map((problem) => ({ service: "shop/db", ...problem }) as Problem),
    );
  expect(of({})).toMatchObject({ dangerous: true, details: ["shop/web needs it."] });
  expect(of({ now: {} })).toMatchObject({ dangerous: false, level: "warning" });
  expect(of({ then: { b: 1 } })).toMatchObject({ dangerous: false, level: "ok" });
  expect(of({ then: { b: 0.5 }, refused_rps: 3 })).toMatchObject({ dangerous: true });
  expect(of({ now: {}, then_rps: 5 })).toMatchObject({ dangerous: true, level: "critical" });
  const moved = { then: { b: 1 } };
  expect(of({ ...moved, then_rps: 99 })).toMatchObject({
    headline: "Requests may fail.",
    details: ["The capacity of shop/db in b would be exceeded."],
  });
  expect(of(moved, { kind: "errors", cluster: "a" })).toMatchObject({ dangerous: false });
  expect(of(moved, { kind: "errors", cluster: "b" })).toMatchObject({
    dangerous: true,
    headline: "Requests may fail.",
  });
  expect(of(moved, { kind: "overloaded", cluster: "a" })).toMatchObject({ dangerous: true });
});
