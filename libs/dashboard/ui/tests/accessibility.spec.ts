// Every page with the data of a real mesh, in both themes and at both widths.
import { expect, type Page } from "@playwright/test";
import { DESKTOP, loaded, pages, PHONE } from "./support/browser";
import { expectAccessible, test } from "./support/fixtures";

/** Uses the page's own switch, because Firefox cannot be told to emulate the theme of a system. */
async function nextTheme(page: Page, colorScheme: string): Promise<void> {
  await page.keyboard.press("t");
  await expect(page.locator("html")).toHaveCSS("color-scheme", colorScheme);
}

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
    await nextTheme(page, "light");
    for (const size of [PHONE, DESKTOP]) {
      await page.setViewportSize(size);
      await expectAccessible(page);
    }
    await nextTheme(page, "dark");
    await expectAccessible(page);
    await nextTheme(page, "light dark");
    await page.keyboard.press("p");
  }
  expect([...origins]).toEqual([mesh.dashboard()]);
});
