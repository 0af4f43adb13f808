// Writes libs/dashboard/assets.
import { bundle } from "./bundle";
import { writeOrCheck } from "./generated";

for (const [name, text] of await bundle()) writeOrCheck(`../assets/${name}`, text);
