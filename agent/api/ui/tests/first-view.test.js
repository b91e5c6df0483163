import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { test } from "node:test";
import { gzipSync } from "node:zlib";

const root = join(import.meta.dirname, "..");
const html = readFileSync(join(root, "index.html"), "utf8");
const named = [...html.matchAll(/\{\{\.ContentPath\}\}(assets\/[^"]+)"/g)].map((match) => String(match[1]));

/** The most that may be sent until the overview is shown, without headers. */
const BYTES_MAX = 150_000;

test("index.html names every module of the first view, and no other", () => {
  const needed = new Set(["assets/main.js"]);
  for (const file of [...needed, "assets/pages/overview.js"]) {
    addImports(file, needed);
  }
  assert.deepEqual(named.filter((file) => file.endsWith(".js")).sort(), [...needed].sort());
});

test("the first view is small", () => {
  const sizes = ["index.html", ...named].map((file) => gzipSync(readFileSync(join(root, file))).length);
  const sum = sizes.reduce((all, one) => all + one);
  assert.ok(sum < BYTES_MAX, `${sum} bytes`);
});

/**
 * @param {string} file
 * @param {Set<string>} needed
 */
function addImports(file, needed) {
  needed.add(file);
  const text = readFileSync(join(root, file), "utf8");
  for (const match of text.matchAll(/^(?:import|export) [^;]*?from "(\.[^"]+)"/gm)) {
    const imported = join(dirname(file), String(match[1]));
    if (!needed.has(imported)) {
      addImports(imported, needed);
    }
  }
}
