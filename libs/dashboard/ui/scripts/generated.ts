// Generated files are committed. Their scripts write them, or compare them when they are called with --check.
import { readFileSync, writeFileSync } from "node:fs";

export function writeOrCheck(path: string, text: string): void {
  if (!process.argv.includes("--check")) {
    writeFileSync(path, text);
  } else if (readFileSync(path, "utf8") !== text) {
    console.error(
      `error: ${path} does not match its source. Run \`npm run build\` in libs/dashboard/ui and commit the result.`,
    );
    process.exitCode = 1;
  }
}
