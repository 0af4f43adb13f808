// A cluster is killed and started again while the page stays open.
import { expect } from "@playwright/test";
import { column, expectAccessible, heading, test } from "./support/fixtures";

test("the page goes from healthy to failed over to recovered", async ({ page, mesh }) => {
  const ratings = page.getByRole("row", { name: "bookinfo/ratings" });
  const [usEast, euWest] = [ratings.getByRole("cell").nth(1), ratings.getByRole("cell").nth(2)];
  const failover = page.getByRole("article").filter({ hasText: /Failover.*eu-west/ });
  const someRequests = /^[1-9]/;
  await page.goto("/");
  await expect(page.getByRole("columnheader")).toHaveText([
    /Served in/,
    /us-west.*Healthy/,
    /us-east.*Healthy/,
    /eu-west.*Healthy/,
  ]);
  await expect(euWest).toHaveText(someRequests);

  await mesh.run("cluster", "kill", "eu-west");
  await expect(heading(page)).toContainText("eu-west is down");
  await expect(column(page, "eu-west")).toContainText(/Down.*last report/);
  await expect(euWest).toHaveClass("silent");
  await expect(ratings.getByRole("img", { name: "Failed over" })).toBeVisible();
  await expect(usEast).toHaveText(someRequests);
  await expect(failover).toContainText("us-east");
  await expect(async () => expect(await mesh.run("status")).toContain(await heading(page).innerText())).toPass();
  await expect(page.getByRole("status").last()).toContainText("eu-west is down");
  await expectAccessible(page);

  await mesh.run("cluster", "start", "eu-west");
  await expect(column(page, "eu-west")).toContainText("Healthy");
  await expect(euWest).toHaveText(someRequests);
  await expect(failover).toHaveCount(0);
  await expect(heading(page)).toContainText("All 3 clusters are healthy.");
  await column(page, "eu-west").getByRole("link").click();
  await expect(page.locator(".events li").filter({ hasText: "eu-west is down" }).first()).toContainText("lasted");
});
