// Every page with the data of a real mesh, in both themes and at both widths.
import { expect } from "@playwright/test";
import { DESKTOP, loaded, pages, PHONE } from "./support/browser";
import { expectAccessible, test } from "./support/fixtures";

test("every page passes axe in both themes and on a phone, and loads nothing from elsewhere", async ({
  page,
  mesh,
}) => {
  const origins = new Set<string>();
  page.on("request", (request) => origins.add(new URL(request.url()).origin));
  const policy = (await page.goto("/"))?.headers()["content-security-policy"];
  expect(policy).toContain("default-src 'none'");
  expect(policy).not.toContain("unsafe");
  for (const [, address, selector] of pages("us-west", "bookinfo/ratings")) {
    await page.goto(address);
    await loaded(page, selector);
    // Paused, the page does not change while axe measures it.
    await page.keyboard.press("p");
    for (const [colorScheme, size] of [
      ["light", PHONE],
      ["light", DESKTOP],
      ["dark", DESKTOP],
    ] as const) {
      await page.emulateMedia({ colorScheme });
      await page.setViewportSize(size);
      await expectAccessible(page);
    }
    await page.keyboard.press("p");
  }
  expect([...origins]).toEqual([mesh.dashboard()]);
});
