/** A simulated identity provider (OpenID Connect), for agents on the same machine. */

import assert from "node:assert/strict";
import { createHash, generateKeyPairSync, sign } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:https";

/** Of the certificate below. Nobody else trusts it. */
const CA = `-----BEGIN CERTIFICATE-----
MIIBnjCCAUOgAwIBAgIUFGySqQ6Z2znAdRuSAiPZgedcyTQwCgYIKoZIzj0EAwIw
GzEZMBcGA1UEAwwQVGVzdCBwcm92aWRlciBDQTAgFw0yNjEyMjMyMzQwMTNaGA8y
MTI2MTEyOTIzNDAxM1owGzEZMBcGA1UEAwwQVGVzdCBwcm92aWRlciBDQTBZMBMG
ByqGSM49AgEGCCqGSM49AwEHA0IABNOaRN71S9dZXjUXdAl2yGqphZu+L9x0hicg
moTx2uYRJ4ZwVXJwAa9b8zf5LjphbcPyOAkv9qZElLRuYdSTfyajYzBhMB0GA1Ud
DgQWBBQTOBoR9f8dOXXx/riaOfE8JROYPTAfBgNVHSMEGDAWgBQTOBoR9f8dOXXx
/riaOfE8JROYPTAPBgNVHRMBAf8EBTADAQH/MA4GA1UdDwEB/wQEAwICBDAKBggq
hkjOPQQDAgNJADBGAiEAljZJg5/scFcX/HnohXF++Z2v8VJDdsf6eCFiECDCXd0C
IQCk9vSiG70IySG32x9LgK8x9wEqWs/Fc3NTjqOpNJCsIw==
-----END CERTIFICATE-----
`;

/** For 127.0.0.1. */
const CERTIFICATE = `-----BEGIN CERTIFICATE-----
MIIBuDCCAV6gAwIBAgIUGXWzuifVVPH9Kw1FaBZKT7/LdQwwCgYIKoZIzj0EAwIw
GzEZMBcGA1UEAwwQVGVzdCBwcm92aWRlciBDQTAgFw0yNjEyMjMyMzQwMTNaGA8y
MTI2MTEyOTIzNDAxM1owFDESMBAGA1UEAwwJMTI3LjAuMC4xMFkwEwYHKoZIzj0C
AQYIKoZIzj0DAQcDQgAEcbb2kcdUS69dP//9Sx9xZp14duPFMGIHzSITEr4Jnf12
ExkCyI5HIUQtI89for8gJzM1jgNVhddQGvJ1T7hrVaOBhDCBgTAPBgNVHREECDAG
hwR/AAABMBMGA1UdJQQMMAoGCCsGAQUFBwMBMAkGA1UdEwQCMAAwDgYDVR0PAQH/
BAQDAgeAMB0GA1UdDgQWBBRKdGPbt6BpEARa+Z9g/kupV3YyJzAfBgNVHSMEGDAW
gBQTOBoR9f8dOXXx/riaOfE8JROYPTAKBggqhkjOPQQDAgNIADBFAiAXdlQM8zTC
00j5NaB/uElUgpj8zXfByHw6V2do0e5o9wIhALPCNb3pmm5PZ3d2/o/NJ06uGk2A
83BvefcEFZBVoxVM
-----END CERTIFICATE-----
`;

const KEY = `-----BEGIN PRIVATE KEY-----
MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQglk/h8XIrZ1l8zu+G
hsHwI8u5xSNSVfmvnmoDoZD6bs+hRANCAARxtvaRx1RLr10///1LH3FmnXh248Uw
YgfNIhMSvgmd/XYTGQLIjkchRC0jz1+ivyAnMzWOA1WF11Aa8nVPuGtV
-----END PRIVATE KEY-----
`;

const CLIENT = { id: "consul", secret: "provider-secret" };

/**
 * Starts a provider at which everybody is logged in as `ann`.
 * @param {import("node:test").TestContext} test Ends it.
 */
export async function startProvider(test) {
  const { publicKey, privateKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });
  /** What the login page was asked, by code. @type {Map<string, URLSearchParams>} */
  const logins = new Map();
  let url = "";

  /** @param {URLSearchParams} form */
  const exchange = (form) => {
    const asked = logins.get(form.get("code") ?? "");
    const challenge = createHash("sha256")
      .update(form.get("code_verifier") ?? "")
      .digest("base64url");
    assert.equal(challenge, asked?.get("code_challenge"));
    assert.equal(form.get("redirect_uri"), asked?.get("redirect_uri"));
    const now = Math.floor(Date.now() / 1_000);
    const claims = { iss: url, aud: CLIENT.id, sub: "ann", nonce: asked?.get("nonce"), iat: now, exp: now + 60 };
    const encode = (/** @type {object} */ part) => Buffer.from(JSON.stringify(part)).toString("base64url");
    const message = `${encode({ alg: "RS256" })}.${encode(claims)}`;
    return { id_token: `${message}.${sign("sha256", Buffer.from(message), privateKey).toString("base64url")}` };
  };

  const server = createServer({ cert: CERTIFICATE, key: KEY }, async (request, response) => {
    const { pathname, searchParams } = new URL(request.url ?? "/", url);
    const answer = (/** @type {object} */ body) => response.end(JSON.stringify(body));
    if (pathname === "/.well-known/openid-configuration") {
      const [login, token, keys] = ["login", "token", "keys"].map((name) => `${url}/${name}`);
      answer({ issuer: url, authorization_endpoint: login, token_endpoint: token, jwks_uri: keys });
    } else if (pathname === "/keys") {
      answer({ keys: [publicKey.export({ format: "jwk" })] });
    } else if (pathname === "/login") {
      const back = new URL(searchParams.get("redirect_uri") ?? "");
      const code = String(logins.size);
      logins.set(code, searchParams);
      back.searchParams.set("code", code);
      back.searchParams.set("state", searchParams.get("state") ?? "");
      response.writeHead(302, { Location: back.href }).end();
    } else {
      const chunks = [];
      for await (const chunk of request) {
        chunks.push(chunk);
      }
      answer(exchange(new URLSearchParams(Buffer.concat(chunks).toString())));
    }
  });
  server.listen(0, "127.0.0.1");
  await once(server, "listening");
  test.after(() => {
    server.close();
    server.closeAllConnections();
  });
  const address = /** @type {import("node:net").AddressInfo} */ (server.address());
  url = `https://127.0.0.1:${address.port}`;
  return {
    /** The settings of an auth method for it. */
    settings: {
      OIDCDiscoveryURL: url,
      OIDCDiscoveryCACert: CA,
      OIDCClientID: CLIENT.id,
      OIDCClientSecret: CLIENT.secret,
      ClaimMappings: { sub: "name" },
    },
  };
}
