import assert from "node:assert/strict";
import { test } from "node:test";
import { api, open } from "./browser.js";

test("the menu has groups", async (context) => {
  const page = await open(context, "dc1/nodes");
  const links = page
    .getByRole("navigation", { name: "Pages" })
    .getByRole("list", { name: "Catalog" })
    .getByRole("link");
  await links.first().waitFor();
  assert.deepEqual(await links.allTextContents(), ["Services", "Nodes", "Prepared queries"]);
});

test("a long name breaks no word beside it, and does not widen the page", async (context) => {
  const Node = "layout-test";
  const Service = { Service: `layout-${"x".repeat(150)}`, Tags: ["production", "frankfurt"] };
  const Check = { Name: "HTTP", ServiceID: Service.Service, Status: "warning", Output: "slow answer ".repeat(30) };
  await api("PUT", "/v1/catalog/register", { Node, Address: "192.0.2.41", Service, Check });
  context.after(() => api("PUT", "/v1/catalog/deregister", { Node }));
  const page = await open(context, `dc1/services/${Service.Service}`, { viewport: { width: 1280, height: 800 } });
  await page.getByRole("row").filter({ hasText: Node }).waitFor();
  assert.deepEqual(await page.locator("tbody").first().evaluate(brokenWords), []);
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 1280);
});

/**
 * The words of ordinary length that stand on two lines.
 * @param {Element} root
 */
function brokenWords(root) {
  const broken = [];
  const texts = document.createTreeWalker(root, NodeFilter.SHOW_TEXT);
  for (let text = texts.nextNode(); text; text = texts.nextNode()) {
    for (const { 0: word, index } of String(text.nodeValue).matchAll(/\b\w{2,20}\b/g)) {
      const range = new Range();
      range.setStart(text, index);
      range.setEnd(text, index + word.length);
      if (new Set([...range.getClientRects()].map(({ top }) => top)).size > 1) {
        broken.push(word);
      }
    }
  }
  return broken;
}
