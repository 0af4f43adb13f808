// The waves of a release, from an edited answer: the mesh of the tests has no Flagger.
import { expect } from "@playwright/test";
import type { RolloutCluster } from "../src/api/types";
import { PHONE } from "./support/browser";
import { editAnswer, expectAccessible, test } from "./support/fixtures";

const row = (cluster: string, wave: number, fields: Partial<RolloutCluster>): RolloutCluster => ({
  cluster,
  wave,
  revision: "1.1.0",
  state: "succeeded",
  since_ms: Date.now(),
  canary_ratio: 0,
  reachable: true,
  skipped: false,
  held: null,
  waits_for: [],
  ...fields,
});

test("the waves show each revision and weight, and who waits for whom", async ({ page }) => {
  const wait = { cluster: "us-east", why: "us-east cannot be reached", stuck: true, until_ms: null };
  const clusters = [
    row("us-west", 1, {}),
    row("us-east", 2, { state: "progressing", canary_ratio: 0.2, reachable: false }),
    row("eu-west", 3, { state: "waiting", waits_for: [wait] }),
  ];
  await editAnswer(page, "rollouts", () => [
    { service: "bookinfo/details", clusters: [row("us-west", 1, {})] },
    { service: "bookinfo/reviews", clusters },
  ]);
  await page.goto("/#/rollouts");
  await expect(page.locator(".wave")).toContainText([
    /Wave 1.*us-west.*1\.1\.0.*Succeeded/,
    /Wave 2.*us-east.*Progressing.*The canary gets 20\s%.*Unreachable/,
    /Wave 3.*eu-west.*Waiting.*Waits for us-east/,
    /Wave 1/,
  ]);
  await expect(page.getByText("isthmus rollout skip us-east --service reviews.bookinfo")).toBeVisible();
  await page.setViewportSize(PHONE);
  await expectAccessible(page);
});
