/**
 * Runs the test files that the command line names, one after the other, in one process with one browser.
 *
 * `node --test` starts both again for each file, which takes longer than the tests of most files.
 */

import { createRequire } from "node:module";
import { basename, resolve } from "node:path";
import { describe } from "node:test";
// Imported first, so that the browser outlives each suite.
import "./browser.js";

// Unlike `import()`, this evaluates a file at once, so that its tests and hooks belong to the current suite.
const require = createRequire(import.meta.url);

for (const file of process.argv.slice(2)) {
  describe(basename(file), () => {
    require(resolve(file));
  });
}
