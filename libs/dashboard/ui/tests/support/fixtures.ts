// What every browser test has: a mesh under load, and a page that fails the test at any error in its console.
import { test as base, expect, type Page } from "@playwright/test";
import axe from "axe-core";
import type { Api } from "../../src/api/types";
import { overrideAssets } from "./browser";
import { LocalMesh } from "./mesh";

const FIRST_NUMBER = 200;

export const test = base.extend<{ expectedErrors: RegExp[] }, { mesh: LocalMesh }>({
  mesh: [
    // eslint-disable-next-line no-empty-pattern -- Playwright reads the dependencies of a fixture from this pattern.
    async ({}, provide) => {
      const mesh = new LocalMesh(FIRST_NUMBER);
      try {
        await mesh.ready();
        mesh.configureRatings();
        mesh.load("us-east", "productpage", "/productpage", 2);
        mesh.load("us-west", "ratings", "/ratings/0", 4);
        mesh.load("eu-west", "details", "/details/0", 2);
        await provide(mesh);
      } finally {
        await mesh.stop();
      }
    },
    { scope: "worker" },
  ],
  baseURL: ({ mesh }, provide) => provide(mesh.dashboard()),
  // Chromium logs violations of the content security policy as errors too.
  expectedErrors: [
    async ({ page }, provide) => {
      const [errors, expected]: [string[], RegExp[]] = [[], []];
      page.on(
        "console",
        (message) => message.type() === "error" && errors.push(`${message.text()} ${message.location().url}`),
      );
      page.on("pageerror", (error) => errors.push(error.message));
      await overrideAssets(page);
      await provide(expected);
      expect(errors.filter((error) => !expected.some((pattern) => pattern.test(error)))).toEqual([]);
    },
    { auto: true },
  ],
});

export const heading = (page: Page) => page.getByRole("heading", { level: 1 });
export const button = (page: Page, name: string) => page.getByRole("button", { name, exact: true });
export const column = (page: Page, name: string) => page.getByRole("columnheader", { name: new RegExp(`^${name}`) });

/**
 * Opens a dialog with the keyboard. After an operation, the mesh raises and ends banners for some seconds. Each of them
 * moves the page, and a click is lost if that happens between the press and the release of the mouse button.
 */
export async function openDialog(page: Page, opener: string): Promise<void> {
  await expect(page.getByRole("dialog")).toBeHidden();
  await expect(button(page, opener)).toBeEnabled();
  await button(page, opener).press("Enter");
}

/** Runs axe with the rules of WCAG 2.2 AA and its best practices, and checks that the page fits the window's width. */
export async function expectAccessible(page: Page): Promise<void> {
  if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(axe.source);
  const violations = () =>
    page.evaluate(async () => {
      const result = await (window as unknown as { axe: typeof axe }).axe.run({
        preload: false,
        resultTypes: ["violations"],
        rules: { "target-size": { enabled: true } },
      });
      return result.violations.flatMap(({ id, nodes }) =>
        nodes.map((node) => `${id}: ${node.html} ${node.failureSummary ?? ""}`),
      );
    });
  // An update or a new width may change the page while axe reads it.
  await expect.poll(violations, page.url()).toEqual([]);
  await expect
    .poll(() => page.evaluate(() => document.documentElement.scrollWidth - innerWidth))
    .toBeLessThanOrEqual(0);
}

/** Lets the page get an edited copy of a real answer, for states that a mesh on one machine does not reach. */
export async function editAnswer<Route extends keyof Api>(
  page: Page,
  route: Route,
  edit: (answer: Api[Route]) => Api[Route],
): Promise<void> {
  const json = edit((await (await page.request.get(`/api/v1/${route}`)).json()) as Api[Route]);
  await page.route("**/api/v1/stream?*", (request) => request.fulfill({ contentType: "text/event-stream", body: "" }));
  await page.route(`**/api/v1/${route}`, (request) => request.fulfill({ json }));
}
