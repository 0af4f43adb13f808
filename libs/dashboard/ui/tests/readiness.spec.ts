// A standby that would refuse its callers is shown before any outage, also among hundreds of services.
import { expect } from "@playwright/test";
import type { Grade, ReadinessFinding, ReadinessScenario, ServiceReadiness } from "../src/api/types";
import { PHONE } from "./support/browser";
import { button, editAnswer, expectAccessible, openDialog, test } from "./support/fixtures";
import { verdict } from "./support/verdicts";

test("a problem leads to its cell, stops a drill until it is forced, and ends with its repair", async ({
  page,
  mesh,
}) => {
  const reason = page.getByRole("region", { name: "Reason" });
  const repair = mesh.protect("us-east", "ratings", "closed", { action: "DENY", rules: [{}] });
  await page.goto("/");
  await page.locator(".problems a[href='#/readiness?service=bookinfo/ratings']").first().click();
  await expect(reason).toContainText(
    /without eu-west.*Call.*ratings.*ObjectAuthorizationPolicy bookinfo\/closed.*Remedy/,
  );
  await expect(page.getByRole("grid").locator("[aria-current]")).toHaveText("Fails");

  await reason.getByRole("link", { name: "where the requests would go" }).click();
  await openDialog(page, "Drill…");
  await expect(page.getByRole("dialog")).toContainText("bookinfo/closed");
  await page.getByLabel("Reason").fill("forced");
  await page.getByLabel("End after").fill("1s");
  await page.getByLabel("Type eu-west to confirm").fill("eu-west");
  await expect(button(page, "Start the drill")).toBeDisabled();
  await page.getByLabel("Force the drill").check();
  await expect(page.getByRole("dialog")).toContainText("isthmus failover drill eu-west --force");
  await button(page, "Start the drill").click();
  await expect(page.getByRole("dialog")).toBeHidden();

  repair();
  await page.goto("/#/readiness?lost=region:eu-west&service=bookinfo/ratings");
  await expect(page.getByRole("grid").locator("[aria-current]")).toHaveText(/Checked|Proven/);
});

test("each grade has its word, and a cell says what it rests on", async ({ page }) => {
  const grades: Grade[] = ["proven", "checked", "unknown", "fails"];
  const text = "the standby served its calls at 80 % of the week's peak";
  await editAnswer(page, "readiness", (answer) => {
    const verdicts = Object.fromEntries(grades.map((grade) => [`shop/${grade}`, verdict(grade)]));
    verdicts["shop/proven"] = verdict("proven", { text, proven_at_ms: answer.at_ms - 180_000, peak_share: 0.8 });
    verdicts["shop/unknown"] = verdict("unknown", { remedy: "call it once" });
    const services = Object.keys(verdicts).map((service): ServiceReadiness => ({ service, cells: { east: "ready" } }));
    const scenario: ReadinessScenario = {
      name: "east",
      clusters: ["east"],
      state: "loss",
      findings: [],
      omitted: 0,
      grade: "fails",
      verdicts,
    };
    return { ...answer, scenarios: [scenario], services };
  });
  const reason = page.getByRole("region", { name: "Reason" });
  await page.goto("/#/readiness");
  await expect(page.locator("td")).toHaveText(["Fails", "Unknown", "Checked", /^Proven 80\s%$/]);
  await expect(reason).toContainText("Proven: 1");
  await page.locator("td a").nth(1).click();
  await expect(reason).toContainText("Call it once.");
  await page.locator("td a").last().click();
  await expect(reason).toContainText(/80\s% of the week's peak.*When\d\smin ago/);
  await expectAccessible(page);
});

test("the worst of 300 services and 40 regions comes first, and the keyboard reaches its reason", async ({ page }) => {
  const text = "<img src=x> does not answer";
  const finding = { state: "unchecked", service: "shop/s299", text } as ReadinessFinding;
  const names = Array.from({ length: 300 }, (_, index) => `shop/s${index}`);
  const scenarios = Array.from({ length: 40 }, (_, index): ReadinessScenario => {
    const findings = index === 39 ? [finding] : [];
    const grade = index === 39 ? "unknown" : "checked";
    return {
      name: `region:r${index}`,
      clusters: [`c${index}`],
      state: findings[0]?.state ?? "ready",
      findings,
      omitted: 0,
      grade,
      verdicts: Object.fromEntries(names.map((name) => [name, verdict(name === finding.service ? grade : "checked")])),
    };
  });
  const services = names.map((service, index): ServiceReadiness => ({
    service,
    cells: Object.fromEntries(scenarios.map(({ name, state }) => [name, index === 299 ? state : "ready"])),
  }));
  await editAnswer(page, "readiness", (answer) => ({ ...answer, scenarios, services }));
  await page.setViewportSize(PHONE);
  await page.goto("/#/readiness");
  await expect(page.getByText("It is not known whether r39 can be lost.")).toBeVisible();
  await page.getByLabel("Filter").focus();
  for (const key of ["Tab", "ArrowDown", "End", "Home", "Enter"]) await page.keyboard.press(key);
  await expect(page).toHaveURL(/lost=region:r39&service=shop\/s299$/);
  await expect(page.getByText(text)).toBeInViewport();
  await page.keyboard.press("Escape");
  await expect(page.locator("td :focus")).toHaveText("Unknown");
  await page.getByLabel("Filter").fill("s250 r35");
  await expect(page.locator("td")).toHaveText(["Checked"]);
  await page.getByLabel("Filter").fill("s299");
  await expectAccessible(page);
});
