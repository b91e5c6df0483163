/** A page of another site cannot use the browser against the API, even after its name has started to resolve to the agent. */

import assert from "node:assert/strict";
import { execSync } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:http";
import { connect } from "node:net";
import { after, before, test } from "node:test";
import { chromium } from "playwright-core";

const agent = new URL((process.env.SERVERS ?? "").split(" ")[0] ?? "");
const KEY = "/v1/kv/rebinding/password";

/** Serves the other site's page, and nothing else. */
const site = createServer((_, response) => {
  response.writeHead(200, { "Content-Type": "text/html", Connection: "close" }).end("<title>Shop</title>");
});

/** @type {import("playwright-core").Browser} */
let browser;
let port = 0;

before(async () => {
  await once(site.listen(0, "127.0.0.1"), "listening");
  port = /** @type {import("node:net").AddressInfo} */ (site.address()).port;
  const find = "command -v chromium-headless-shell || command -v chromium || command -v google-chrome";
  browser = await chromium.launch({
    executablePath: process.env.CHROMIUM ?? execSync(find).toString().trim(),
    // Every other name fails to resolve, so that the browser contacts nothing else.
    args: [
      `--host-resolver-rules=MAP *.example 127.0.0.1, MAP *.consul ${agent.hostname}, MAP * ~NOTFOUND, EXCLUDE ${agent.hostname}`,
    ],
  });
  assert.ok((await fetch(new URL(KEY, agent), { method: "PUT", body: "hunter2" })).ok);
});

after(async () => {
  await browser.close();
  site.close();
  await fetch(new URL(KEY, agent), { method: "DELETE" });
});

/** From now on, the site's name and port lead to the agent, as after a new DNS answer. */
function rebind() {
  site.closeAllConnections();
  site.removeAllListeners("connection");
  site.on("connection", (socket) => {
    const upstream = connect(Number(agent.port), agent.hostname);
    socket.on("error", () => upstream.destroy());
    upstream.on("error", () => socket.destroy());
    socket.pipe(upstream).pipe(socket);
  });
}

test("a page of another site can neither embed the API nor use it after DNS rebinding", async () => {
  const page = await browser.newPage();
  await page.goto(`http://shop.example:${port}/`);

  const embedded = page.waitForResponse(new URL(KEY, agent).href);
  await page.evaluate((url) => {
    document.body.append(Object.assign(document.createElement("iframe"), { src: url }));
  }, new URL(KEY, agent).href);
  assert.equal((await embedded).status(), 403);

  rebind();
  const answers = await page.evaluate(async (key) => {
    const disguise = {
      Accept: "",
      "Accept-Language": "",
      Host: "localhost",
      "Sec-Fetch-Mode": "cors",
      "Sec-Fetch-Site": "same-origin",
      "User-Agent": "Go-http-client/1.1",
      "X-Consul-Token": "anonymous",
      "X-Forwarded-Host": "localhost",
      "X-Forwarded-Proto": "https",
      "X-Requested-With": "consul-ui",
    };
    /** @type {Record<string, string>[]} */
    const variants = [{}, disguise, { Range: "bytes=0-" }];
    const all = [];
    for (const headers of variants) {
      for (const method of ["GET", "PUT", "DELETE"]) {
        const response = await fetch(key, { method, headers, referrerPolicy: "no-referrer" });
        all.push(`${response.status} ${await response.text()}`);
      }
    }
    return all;
  }, KEY);
  for (const answer of answers) {
    assert.match(answer, /^403 .*"shop\.example".*http_config\.allowed_hosts/);
  }
  assert.equal(await (await fetch(new URL(`${KEY}?raw`, agent))).text(), "hunter2");
});

test("the browser can use the API under a name in the cluster's domain", async () => {
  const page = await browser.newPage();
  await page.goto(`http://consul.service.consul:${agent.port}/v1/status/leader`);
  assert.equal(await page.evaluate(async (key) => (await fetch(`${key}?raw`)).text(), KEY), "hunter2");
});
