// Finding one's way with the pointer, with the keyboard, and on a phone.
import { expect } from "@playwright/test";
import { loaded, PHONE } from "./support/browser";
import { button, column, expectAccessible, heading, test } from "./support/fixtures";

test("clicks lead from a cluster to a service, its callers and a trace", async ({ page }) => {
  await page.goto("/");
  await column(page, "us-west").getByRole("link").click();
  await expect(page.getByText("would have nowhere to go")).toContainText("bookinfo/details");
  await page.getByRole("row", { name: "Only here" }).getByRole("link", { name: "bookinfo/details" }).click();
  await expect(page.getByRole("slider", { name: "Latency" })).toHaveAttribute(
    "aria-valuetext",
    /p50 \d.*p90 \d.*p99 \d/,
  );
  await Promise.all([
    page.waitForResponse((response) => response.url().endsWith("details?range=week") && response.ok()),
    page.getByRole("link", { name: "week" }).click(),
  ]);
  await page.getByRole("link", { name: "Show in the graph" }).click();
  await expect(page.getByRole("row", { name: "productpage" })).toContainText("us-east → us-west");
  await page.goBack();
  await expect(page.getByRole("heading", { name: "Last week" })).toBeVisible();
  await page.getByRole("link", { name: "Trace a request" }).click();
  await page.getByLabel("Path").fill("/details/0");
  await button(page, "Send").click();
  await expect(page.getByRole("main")).toContainText(/Answered with status 200.*served in us-west/);
  await expect(page.getByRole("list", { name: "Hops" })).toContainText("spiffe://");
  await expectAccessible(page);
});

test("a service shows the burn rates of its objective", async ({ page }) => {
  await page.goto("/#/services/bookinfo/ratings");
  await expect(page.getByRole("article").filter({ hasText: "of requests succeed" })).toContainText(
    /99\s%.*5\smin<?[\d.]+×/,
  );
});

test("an address keeps the choices of its page, and a wrong one says so", async ({ page, expectedErrors }) => {
  await page.goto("/services");
  await page.getByLabel("Filter").pressSequentially("RAT book");
  await page.reload();
  await expect(page.getByRole("rowheader")).toHaveText(["bookinfo/ratings"]);
  expectedErrors.push(/404/);
  await page.goto("/#/services/no/such");
  await expect(heading(page)).toHaveText("There is no service no/such");
  await page.goto("/#/services/../%E0");
  await expect(heading(page)).toHaveText("There is no such page");
});

test("the keyboard opens pages, searches and reads plots, and updates leave the focus alone", async ({ page }) => {
  await page.goto("/");
  await loaded(page, "table");
  await page.keyboard.press("5");
  await expect(heading(page)).toHaveText("Trust");
  await expect(page.getByRole("main")).toBeFocused();
  await page.keyboard.press("/");
  await expect(page.getByRole("textbox")).toBeFocused();
  await page.keyboard.type("ratings");
  await expectAccessible(page);
  await page.keyboard.press("ArrowDown");
  await page.keyboard.press("Enter");
  await expect(heading(page)).toContainText("bookinfo/ratings");
  const plot = page.getByRole("slider").first();
  await plot.focus();
  await page.waitForResponse("**/services/bookinfo/ratings*");
  await page.keyboard.press("p");
  await expect(page.getByText("Updates are paused.")).toBeVisible();
  await expect(plot).toBeFocused();
  await page.keyboard.press("Home");
  await page.keyboard.press("ArrowRight");
  await expect(page.getByRole("slider", { name: "Latency" })).toHaveAttribute("aria-valuenow", "1");
});

test("the theme is remembered, and shortcuts can be switched off", async ({ page }) => {
  await page.goto("/#/trust");
  await page.keyboard.type("tt");
  await button(page, "Keys").click();
  await page.getByLabel("Use single-key shortcuts").uncheck();
  await page.keyboard.press("Escape");
  await expect(button(page, "Keys")).toBeFocused();
  await page.reload();
  await page.keyboard.press("t");
  await expect(page.locator("html")).toHaveCSS("color-scheme", "dark");
});

test("a phone has four pages at the bottom and the others in a menu", async ({ page }) => {
  await page.setViewportSize(PHONE);
  await page.goto("/");
  const links = page.getByRole("navigation").getByRole("link");
  await expect(links).toHaveCount(4);
  await button(page, "More").click();
  await links.getByText("Federation").click();
  await expect(page.getByText("3 of 3 voters answer")).toBeVisible();
  await expect(links).toHaveCount(4);
});
