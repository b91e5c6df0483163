import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { test } from "node:test";
import { api, assertAccessible, management, openLoggedIn, variant } from "./browser.js";

const asManager = { token: management };

test("a role is created, changed and deleted", async (context) => {
  const name = `roles-${randomUUID()}`;
  const page = await openLoggedIn(context, "dc1/acls/roles");
  await page.clock.install();
  await page.getByRole("link", { name: "Create a role" }).click();
  const roleName = page.getByLabel("Name").first();
  await roleName.fill("a b");
  await page.getByLabel("Kind").selectOption("Service identity");
  await page.locator("#grant-name").fill("web");
  await page.locator("#grant-name").press("Enter");
  const create = page.getByRole("button", { name: "Create role" });
  await create.click();
  await page.getByText("Invalid Role: invalid Name.").waitFor();
  await page.locator("#role-name:focus").waitFor();
  await assertAccessible(page);
  await roleName.fill(name);
  await create.click();
  await page.getByRole("heading", { level: 1, name }).waitFor();
  const role = await api("GET", `/v1/acl/role/name/${name}`, undefined, asManager);
  assert.deepEqual(role.ServiceIdentities, [{ ServiceName: "web" }]);

  await api("PUT", "/v1/acl/token", { Description: `${name}-user`, Roles: [{ ID: role.ID }] }, asManager);
  // The page asks for its users every 10 seconds.
  await page.clock.fastForward(10_000);
  await page.getByRole("link", { name: `${name}-user` }).waitFor();
  await page.getByLabel("Description").fill("changed");
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByText("Saved the role.").waitFor();
  await page.getByRole("button", { name: "Delete" }).click();
  await page.getByText("It is used by 1 token, which").waitFor();
  await page.getByRole("button", { name: "Delete role" }).click();
  await page.getByRole("heading", { level: 1, name: "Roles", exact: true }).waitFor();
  const left = await api("GET", "/v1/acl/roles", undefined, asManager);
  assert.ok(!left.some((/** @type {{Name: string}} */ one) => one.Name === name));
});

variant("roles are found by what they have", async (context) => {
  const name = `roles-${randomUUID()}`;
  const identity = `service-${randomUUID()}`;
  const page = await openLoggedIn(context, `dc1/acls/roles?search=${identity}`);
  await page.locator(".empty").waitFor();
  await api("PUT", "/v1/acl/role", { Name: name, ServiceIdentities: [{ ServiceName: identity }] }, asManager);
  await page.getByRole("row", { name }).waitFor();
  await assertAccessible(page);
});

variant("a node identity is added beside that of another datacenter", async (context) => {
  const NodeIdentities = [{ NodeName: "web", Datacenter: "dc2" }];
  const { ID } = await api("PUT", "/v1/acl/role", { Name: `roles-${randomUUID()}`, NodeIdentities }, asManager);
  const page = await openLoggedIn(context, `dc1/acls/roles/${ID}`);
  await page.getByLabel("Kind").selectOption("Node identity");
  await page.locator("#grant-name").fill("web");
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByText("Saved the role.").waitFor();
  assert.equal((await api("GET", `/v1/acl/role/${ID}`, undefined, asManager)).NodeIdentities.length, 2);
});
