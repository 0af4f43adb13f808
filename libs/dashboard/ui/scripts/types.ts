// Writes the TypeScript types of the API from the schema that the Rust types generate.
import { compileFromFile } from "json-schema-to-typescript";
import { writeOrCheck } from "./generated";

const types = await compileFromFile("../schema.json", {
  bannerComment: "// Generated from libs/dashboard/schema.json by `npm run build`. Do not edit.",
  additionalProperties: false,
  style: { printWidth: 120, bracketSpacing: true, trailingComma: "all" },
});
writeOrCheck("src/api/types.ts", types);
