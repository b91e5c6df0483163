import assert from "node:assert/strict";
import { test } from "node:test";
import { api, assertAccessible, open, servers, waitForValue } from "./browser.js";

const pids = (process.env.PIDS ?? "").split(" ").map(Number);

test("an open page follows a new leader, and says when the cluster and the agent are gone", async (context) => {
  const leaderAddress = await api("GET", "/v1/status/leader");
  const leader = servers.findIndex((server) => server.includes(leaderAddress.split(":")[0]));
  const [near = 0, far = 0] = [0, 1, 2].filter((at) => at !== leader);
  await api("PUT", "/v1/kv/outage", "kept");
  const permissions = ["clipboard-read", "clipboard-write"];
  const page = await open(context, "", { server: servers[near], expected: /Failed to load resource/, permissions });
  const row = page.getByRole("row").filter({ hasText: "leader" });
  const before = await row.getByRole("link").textContent();

  const lane = page
    .getByRole("list", { name: "States of each server" })
    .getByRole("listitem")
    .filter({ hasText: new RegExp(`^${before}:`) });

  kill(leader, "SIGTERM");
  await row
    .getByRole("link")
    .filter({ hasNotText: String(before) })
    .waitFor();
  await page
    .getByRole("row")
    .filter({ hasText: String(before) })
    .filter({ hasText: "restarting" })
    .waitFor();
  await lane.filter({ hasText: /restarting\.$/ }).waitFor();
  await page
    .getByRole("status")
    .filter({ hasText: /Restarting.*failure tolerance is 0/ })
    .waitFor();
  // On a busy machine, another server may be unhealthy for a moment.
  const withoutWarnings = page.locator("main:not(:has(.notice.warning, .notice.critical))");
  await withoutWarnings.getByRole("link", { name: "1 critical nodes" }).waitFor();
  await assertAccessible(page);

  kill(far);
  await page.getByRole("row").filter({ hasText: "unhealthy" }).first().waitFor();
  await page.locator(".span.down").first().waitFor();
  await page.getByRole("alert").getByText("No cluster leader").first().waitFor();
  await assertOutageIsExplained(page, String(before));

  // Pages that are opened now show the last known state.
  const later = await open(context, "dc1/kv/outage/edit", {
    server: servers[near],
    expected: /Failed to load resource/,
  });
  await later.getByText("Stale data: the cluster has no leader.").waitFor();
  await waitForValue(later.getByLabel("Value"), "kept");
  await later.getByRole("link", { name: "Services", exact: true }).click();
  await later.getByRole("table").getByRole("link", { name: "consul" }).waitFor();

  kill(near);
  await page.getByText("The agent is not responding").waitFor();
  await page.getByText("The leader and the quorum are unknown").waitFor();
  assert.equal(await page.getByText(/voters alive|^healthy$/).count(), 0);
  const other = new URL(String(servers[far])).hostname;
  await page.getByRole("alert").getByRole("link", { name: other }).waitFor();
});

/**
 * @param {import("playwright-core").Page} page The overview, without a quorum.
 * @param {string} dead The name of a server that is down.
 */
async function assertOutageIsExplained(page, dead) {
  const alerts = page.getByRole("alert");
  const command = alerts.locator(".command").filter({ hasText: "raft recover" }).first();
  await command.getByRole("button", { name: "Copy" }).click();
  await page.getByText("Copied.").waitFor();
  assert.equal(await page.evaluate(() => navigator.clipboard.readText()), await command.locator("code").textContent());
  assert.doesNotMatch((await alerts.allInnerTexts()).join(), /`|force-leave|remove-peer/);
  const cells = page.getByRole("row").filter({ has: page.getByRole("link", { name: dead, exact: true }) });
  assert.equal(await cells.locator('[data-label="Last log index"]').textContent(), "–");
  await assertAccessible(page);
}

/**
 * @param {number} at
 * @param {NodeJS.Signals} [signal]
 */
function kill(at, signal = "SIGKILL") {
  const pid = pids[at];
  assert.ok(pid, "PIDS names no process");
  process.kill(pid, signal);
}
