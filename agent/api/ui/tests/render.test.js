import assert from "node:assert/strict";
import { test } from "node:test";
import { open } from "./browser.js";

test("elements keep what was typed when others come and go", async (context) => {
  const page = await open(context, "dc1/overview");
  const kept = await page.evaluate(async () => {
    const { h, render } = await import(`${location.origin}/ui/assets/lib/render.js`);
    const parent = document.createElement("div");
    /** @param {...unknown} before */
    const show = (...before) => render(parent, before, h("label", null, "Name ", h("input", null)), h("footer", null));
    show();
    const input = /** @type {HTMLInputElement} */ (parent.querySelector("input"));
    const states = [
      [h("p", null, "a notice")],
      [h("p", null, "a notice"), h("ul", { key: "list" }), "text"],
      [h("ul", { key: "list" })],
      [h("section", null), h("p", null, "another")],
      [],
    ];
    return states.map((before) => {
      show(...before);
      return parent.querySelector("input") === input;
    });
  });
  assert.deepEqual(kept, [true, true, true, true, true]);
});

test("any description becomes what it says", async (context) => {
  const page = await open(context, "dc1/overview");
  const wrong = await page.evaluate(async () => {
    const { h, render } = await import(`${location.origin}/ui/assets/lib/render.js`);
    const parent = document.createElement("div");
    let seed = 1;
    const random = (/** @type {number} */ below) => {
      seed = (seed * 48_271) % 2_147_483_647;
      return seed % below;
    };
    const differences = [];
    for (let round = 0; round < 2_000; round += 1) {
      const keys = [..."abcdef"].filter(() => random(2) === 0).toSorted(() => random(3) - 1);
      const names = [...keys, ...Array.from({ length: random(6) }, () => "")].toSorted(() => random(3) - 1);
      const items = names.map((key) => ({ key, tag: ["p", "i", "b"][random(3)], text: String(random(9)) }));
      render(
        parent,
        items.map(({ key, tag, text }) => h(tag, key ? { key } : null, text)),
      );
      const expected = items.map(({ tag, text }) => `<${tag}>${text}</${tag}>`).join("");
      if (parent.innerHTML !== expected) {
        differences.push([expected, parent.innerHTML]);
      }
    }
    return differences;
  });
  assert.deepEqual(wrong, []);
});
