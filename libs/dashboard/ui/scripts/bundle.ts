// Bundles the sources into the four files that control embeds. The same sources and lock file give the same bytes.
import { build } from "esbuild";
import { readFileSync } from "node:fs";
import { basename } from "node:path";
import manifest from "../package.json";

function licences(): string {
  const texts = Object.entries(manifest.dependencies).map(
    ([name, version]) => `${name} ${version}\n\n${readFileSync(`node_modules/${name}/LICENSE`, "utf8").trim()}`,
  );
  return `/*! The Isthmus dashboard (Apache-2.0) includes these libraries:\n\n${texts.join("\n\n")}\n*/`;
}

/** The text of each asset by its file name. */
export async function bundle(): Promise<Map<string, string>> {
  const { outputFiles } = await build({
    entryPoints: { app: "src/main.tsx", index: "src/index.html", icon: "src/icon.svg" },
    loader: { ".html": "copy", ".svg": "copy" },
    banner: { js: licences(), css: "/*! Includes the styles of uPlot (MIT). app.js has the licence. */" },
    target: ["chrome123", "firefox120", "safari17.5"],
    bundle: true,
    minify: true,
    outdir: "assets",
    write: false,
  });
  return new Map(outputFiles.map((file) => [basename(file.path), file.text]));
}
