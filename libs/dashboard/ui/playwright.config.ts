// The tests share one mesh and run in turn. Their limits are for a loaded machine: each wait ends as soon as it can.
import { defineConfig } from "@playwright/test";
import { chromiumOptions, firefoxOptions } from "./tests/support/browser";

const isFirefox = process.env.ISTHMUS_BROWSER === "firefox";

export default defineConfig({
  testDir: "tests",
  workers: 1,
  reporter: "list",
  forbidOnly: true,
  maxFailures: 3,
  timeout: 300_000,
  expect: { timeout: 90_000 },
  use: {
    browserName: isFirefox ? "firefox" : "chromium",
    launchOptions: isFirefox ? firefoxOptions() : chromiumOptions(),
    viewport: { width: 1440, height: 900 },
    actionTimeout: 60_000,
    screenshot: "only-on-failure",
  },
});
