// Actions change the real mesh, and what users write stays text.
import { expect } from "@playwright/test";
import { rmSync, writeFileSync } from "node:fs";
import { button, column, expectAccessible, openDialog, test } from "./support/fixtures";

const MARKUP = "<img src=x onerror=alert(1)>";

test("a drain shows its effect first, appears in other clusters, and is cancelled", async ({ page, mesh }) => {
  await page.goto("/#/clusters/us-west");
  await button(page, "Drain…").click();
  await expect(page.getByRole("dialog")).toContainText("bookinfo/details would stay");
  await page.getByLabel("Move traffic over").fill("soon");
  await expect(button(page, "Start the drain")).toBeDisabled();
  await page.getByLabel("Move traffic over").fill("0s");
  await page.getByLabel("Reason").fill(MARKUP);
  await expect(page.getByRole("dialog")).toContainText(
    `isthmus cluster drain us-west --over 0s --for 2h --reason '${MARKUP}'`,
  );
  await expectAccessible(page);
  await button(page, "Start the drain").click();
  await expect(page.getByRole("dialog")).toBeHidden();
  await expect.poll(() => mesh.run("failover", "operations")).toContain(MARKUP);

  await page.goto(mesh.dashboard("eu-west"));
  await expect(column(page, "us-west")).toContainText("Drained");
  await expect(page.getByRole("article").filter({ hasText: MARKUP })).toContainText("isthmus cluster undrain us-west");
  await expect(page.locator("img")).toHaveCount(0);

  await page.goto("/#/failover");
  await openDialog(page, "Cancel the drain…");
  await button(page, "Cancel the drain").click();
  await expect.poll(() => mesh.run("failover", "operations")).not.toContain(MARKUP);
  await expect(page.locator(".events")).toContainText(MARKUP);
});

test("an admin cluster cancels the drain that another cluster has started", async ({ page, mesh }) => {
  await mesh.run("cluster", "drain", "us-west", "--at", "us-west", "--reason", "started elsewhere");
  await page.goto("/#/failover");
  await openDialog(page, "Cancel the drain…");
  await button(page, "Cancel the drain").click();
  await expect(button(page, "Cancel the drain…")).toBeHidden();
  await expect.poll(() => mesh.run("failover", "operations")).not.toContain("started elsewhere");
});

for (const [noun, opener, address] of [
  ["pin", "Pin…", "services/bookinfo/echo"],
  ["evacuation", "Evacuate…", "services/bookinfo/echo"],
  ["drill", "Drill…", "clusters/eu-west"],
] as const) {
  test(`the ${noun} starts and is cancelled`, async ({ page, mesh }) => {
    await page.goto(`/#/${address}`);
    await openDialog(page, opener);
    await page.getByLabel("Reason").fill(`testing the ${noun}`);
    await button(page, `Start the ${noun}`).click();
    await openDialog(page, `Cancel the ${noun}…`);
    await button(page, `Cancel the ${noun}`).click();
    await expect(button(page, `Cancel the ${noun}…`)).toBeHidden();
    await expect.poll(() => mesh.run("failover", "history")).toContain(`testing the ${noun}`);
  });
}

test("an overload needs the cluster's name, and a refusal stays in the dialog", async ({ page, expectedErrors }) => {
  const clusters = [{ cluster: "us-east", now_rps: 50, then_rps: 90, capacity_rps: 100 }];
  const readiness = { state: "ready", findings: [], omitted: 0, grade: "checked", verdicts: {} };
  await page.route("**/simulate?*", (route) =>
    route.fulfill({
      json: { clusters, overloads: [], rows: [], needed_by: {}, silent: [], not_applied_to: [], readiness },
    }),
  );
  await page.goto("/#/clusters/us-west");
  await openDialog(page, "Drain…");
  await page.getByLabel("Reason").fill("too long");
  await page.getByLabel("End after").fill("400d");
  await expect(page.getByRole("dialog")).toContainText("us-east would reach 90");
  await expect(button(page, "Start the drain")).toBeDisabled();
  await page.getByLabel("Type us-west to confirm").fill("us-west");
  expectedErrors.push(/status of 4.*operations/);
  await button(page, "Start the drain").click();
  await expect(page.getByRole("dialog").getByRole("alert")).toContainText("at most");
});

test("a join token is listed and revoked", async ({ page, mesh }) => {
  await mesh.run("token", "create", "--cluster", "ap-south");
  await page.goto("/#/federation");
  await page.getByRole("row", { name: "ap-south" }).getByRole("button").click();
  await button(page, "Revoke").click();
  await expect(page.getByText("There is no unused token.")).toBeVisible();
  await expect(page.getByRole("table", { name: "Last changes" })).toContainText(/revoke/i);
});

test("a rejected object is shown with its line", async ({ page, mesh }) => {
  const file = mesh.configFile("us-east", "invalid.yaml");
  writeFileSync(
    file,
    `apiVersion: isthmus.dev/v1alpha1\nkind: FailoverPolicy\nmetadata: {name: invalid, namespace: bookinfo}\nspec:\n  whenNothingHealthy: ${MARKUP}\n`,
  );
  await page.goto("/#/config");
  await expect(page.locator("pre .here")).toContainText(MARKUP);
  await expect(page.locator("img")).toHaveCount(0);
  await expectAccessible(page);
  rmSync(file);
});
