//! Browser logins with a mock OpenID Connect provider. The tests act as the browser.

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use parking_lot::Mutex;
use ring::digest;
use tests::Process;
use url::{Url, form_urlencoded};

use super::https_server::{HttpsServer, Request};
use super::*;

/// The redirect URI in these tests, except when the `login` command provides its own callback listener.
const PAGE: &str = "https://consul.example/ui/oidc/callback";

type Pairs = BTreeMap<String, String>;

fn pairs(text: &str) -> Pairs {
    form_urlencoded::parse(text.as_bytes())
        .into_owned()
        .collect()
}

/// A provider with the client `me`, whose secret is `s:1`.
struct Provider {
    server: HttpsServer,
    /// By authorization code: the query parameters of the login page, and the user's claims.
    logins: Arc<Mutex<BTreeMap<String, (Pairs, Value)>>>,
}

impl Provider {
    fn new() -> Self {
        let server = HttpsServer::new(|_| (404, String::new()));
        let url = server.url("");
        let metadata = json!({
            "issuer": url, "jwks_uri": format!("{url}/keys"),
            "authorization_endpoint": format!("{url}/login"), "token_endpoint": format!("{url}/token"),
            "userinfo_endpoint": format!("{url}/me"),
        });
        let issuer = Issuer::new("a");
        let logins = Arc::new(Mutex::new(BTreeMap::new()));
        let known = logins.clone();
        server.set(move |request| match request.line.as_str() {
            "GET /.well-known/openid-configuration" => (200, metadata.to_string()),
            "GET /keys" => (200, issuer.jwks()),
            "POST /token" => match token(request, &known, &issuer, &url) {
                Ok(answer) => (200, answer.to_string()),
                Err(why) => (400, json!({ "error": why }).to_string()),
            },
            "GET /me" if request.authorization == "Bearer access" => {
                (200, json!({ "sub": "ann", "groups": ["dev"] }).to_string())
            }
            _ => (404, String::new()),
        });
        Self { server, logins }
    }

    /// Creates the auth method `corp`, with a rule for people of the group `dev`.
    fn create_method(&self, http: &Http) {
        let config = json!({
            "OIDCDiscoveryURL": self.server.url(""), "OIDCDiscoveryCACert": self.server.ca,
            "OIDCClientID": "me", "OIDCClientSecret": "s:1", "JWTSupportedAlgs": ["ES256"],
            "AllowedRedirectURIs": [PAGE, "http://127.0.0.1:8550/oidc/callback"],
            "ClaimMappings": { "sub": "name" }, "ListClaimMappings": { "groups": "groups" },
        });
        let more = json!({
            "MaxTokenTTL": "8h", "DisplayName": "Corp", "TokenNameFormat": "${value.name} by ${auth_method_name}",
        });
        assert_ok(&put_method(http, "corp", "oidc", &config, &more));
        let selector = "\"dev\" in list.groups";
        assert_ok(&put_rule(
            http,
            "corp",
            selector,
            "service",
            "${value.name}",
        ));
    }

    /// Logs in at the login page with this URL, and returns the URL to which the provider redirects the browser. `more` replaces
    /// claims of the ID token.
    fn log_in(&self, page: &str, more: &Value) -> Url {
        let page = Url::parse(page).expect("a URL");
        assert_eq!(page.path(), "/login");
        let asked = pairs(page.query().expect("a query"));
        assert_eq!(
            (&*asked["client_id"], &*asked["response_type"]),
            ("me", "code")
        );
        let mut back = Url::parse(&asked["redirect_uri"]).expect("a URL");
        let mut logins = self.logins.lock();
        let code = format!("code {}", logins.len());
        back.query_pairs_mut()
            .append_pair("code", &code)
            .append_pair("state", &asked["state"]);
        logins.insert(code, (asked, more.clone()));
        back
    }
}

/// Exchanges an authorization code for an ID token, after checking the client's credentials and PKCE verifier.
fn token(
    request: &Request,
    logins: &Mutex<BTreeMap<String, (Pairs, Value)>>,
    issuer: &Issuer,
    url: &str,
) -> Result<Value, &'static str> {
    let form = pairs(&request.body);
    if request.authorization != format!("Basic {}", STANDARD.encode("me:s%3A1")) {
        return Err("invalid_client");
    }
    let found = logins.lock().remove(&form["code"]);
    let (asked, more) = found.ok_or("invalid_grant")?;
    let challenge = digest::digest(&digest::SHA256, form["code_verifier"].as_bytes());
    if form["grant_type"] != "authorization_code"
        || form["redirect_uri"] != asked["redirect_uri"]
        || URL_SAFE_NO_PAD.encode(challenge) != asked["code_challenge"]
    {
        return Err("invalid_grant");
    }
    let mut claims = json!({
        "iss": url, "aud": "me", "sub": "ann", "nonce": asked["nonce"],
        "iat": now(), "exp": now() + 60,
    });
    let fields = claims.as_object_mut().expect("an object");
    fields.extend(more.as_object().expect("an object").clone());
    Ok(
        json!({ "id_token": issuer.sign(&claims), "access_token": "access", "token_type": "Bearer" }),
    )
}

fn post(http: &Http, path: &str, body: &Value) -> Reply {
    let reply = http.request("POST", path, body.to_string().as_bytes());
    reply.expect("an answer")
}

/// Requests the URL of the login page.
fn start(http: &Http, redirect_uri: &str) -> Reply {
    let body = json!({
        "AuthMethod": "corp", "RedirectURI": redirect_uri, "ClientNonce": "mine", "Meta": { "from": "page" },
    });
    post(http, "/v1/acl/oidc/auth-url", &body)
}

fn login_page(http: &Http) -> String {
    let reply = start(http, PAGE);
    assert_ok(&reply);
    let url = reply.json()["AuthURL"].clone();
    url.as_str().expect("an address").to_owned()
}

/// Sends the callback request that the UI makes after the redirect. `more` replaces fields.
fn call_back(http: &Http, back: &Url, more: &Value) -> Reply {
    let query = pairs(back.query().expect("a query"));
    let mut body = json!({
        "AuthMethod": "corp", "ClientNonce": "mine", "State": query["state"], "Code": query["code"],
    });
    let fields = body.as_object_mut().expect("an object");
    fields.extend(more.as_object().expect("an object").clone());
    post(http, "/v1/acl/oidc/callback", &body)
}

#[test]
fn an_oidc_login_can_begin_at_one_agent_and_complete_at_another() {
    let cluster = cluster_with_acls();
    let provider = Provider::new();
    let begin = cluster[follower(&cluster)].http();
    let end = cluster["D"].http();
    provider.create_method(&begin);
    // Without a token, only the names of the available auth methods are shown.
    let methods = end.get("/v1/internal/ui/oidc-auth-methods");
    assert_eq!(
        methods.expect("an answer").json(),
        json!([{ "Name": "corp", "DisplayName": "Corp" }])
    );
    let back = provider.log_in(&login_page(&begin), &json!({}));
    let reply = call_back(&end, &back, &json!({}));
    let token = secret(&reply);
    let shown = reply.json();
    assert_eq!(shown["Name"], "ann by corp");
    assert_eq!(
        shown["Description"],
        r#"token created via login: {"from":"page"}"#
    );
    assert_eq!(
        shown["ServiceIdentities"],
        json!([{ "ServiceName": "ann" }])
    );
    let own = end.get(&format!("/v1/acl/token/self?token={token}"));
    assert_eq!(own.expect("an answer").json()["Name"], "ann by corp");
    assert_eq!(log_out(&end, &token).text(), "true");
}

#[test]
fn invalid_oidc_logins_are_refused_with_a_reason() {
    let server = AclServer::new();
    let provider = Provider::new();
    let http = server.http();
    provider.create_method(&http);
    let before = count_tokens(&http);
    let refused = |reply: Reply, why: &str| {
        let text = reply.text();
        assert_eq!(reply.status, 403, "{text}");
        let begin = "Permission denied: auth method \"corp\" rejected the login: ";
        assert!(text.starts_with(begin) && text.contains(why), "{text}");
    };
    refused(
        start(&http, "https://evil.example/"),
        "unauthorized redirect_uri: https://evil.example/",
    );
    for (claims, why) in [
        (
            json!({ "nonce": "other" }),
            "the ID token's nonce does not match",
        ),
        (json!({ "exp": now() - 600 }), "it expired"),
        (
            json!({ "aud": "other" }),
            "does not include OIDCClientID \"me\"",
        ),
        (json!({ "iss": "https://other" }), "issuer is"),
    ] {
        let back = provider.log_in(&login_page(&http), &claims);
        refused(call_back(&http, &back, &json!({})), why);
    }
    for (sent, why) in [
        (json!({ "State": "other" }), "missing OAuth state"),
        (
            json!({ "ClientNonce": "" }),
            "a different AuthMethod or ClientNonce",
        ),
        (json!({ "Code": "other" }), "invalid_grant"),
    ] {
        let back = provider.log_in(&login_page(&http), &json!({}));
        refused(call_back(&http, &back, &sent), why);
    }
    // If no binding rule matches, the response is the same as Consul's.
    let back = provider.log_in(&login_page(&http), &json!({ "sub": "bob" }));
    let denied = call_back(&http, &back, &json!({}));
    assert_eq!(
        (denied.status, denied.text().as_str()),
        (403, "Permission denied")
    );
    assert_eq!(count_tokens(&http), before);
    // Each login can be completed once.
    let back = provider.log_in(&login_page(&http), &json!({}));
    secret(&call_back(&http, &back, &json!({})));
    refused(call_back(&http, &back, &json!({})), "was already completed");
    assert_eq!(count_tokens(&http), before + 1);
    // An OIDC auth method does not accept bearer tokens.
    let reply = log_in(&http, "corp", "x");
    refused(reply, "requires a browser login");
}

#[test]
fn the_command_line_waits_for_the_browser() {
    let server = AclServer::new();
    let provider = Provider::new();
    let http = server.http();
    provider.create_method(&http);
    let sink = server.cluster.path("sink");
    let login = |name: &str| {
        let mut command = Command::new(tests::binary("agent"));
        command.args(["login", "-type=oidc", "-method=corp"]);
        command.arg("-oidc-callback-listen-addr=127.0.0.1:0");
        command.arg(format!("-http-addr={}", http.address));
        command.arg(format!("-token-sink-file={}", sink.display()));
        Process::start(name, command)
    };
    // Follows the redirect of the provider.
    let visit = |back: &Url| {
        let address = format!("127.0.0.1:{}", back.port().expect("a port"));
        let browser = Http {
            address: address.parse().expect("an address"),
        };
        let path = &back[url::Position::BeforePath..];
        browser.get(path).expect("an answer").text()
    };
    let mut process = login("login");
    let page = process.wait_for_line(&provider.server.url("/login")).text;
    let back = provider.log_in(page.trim(), &json!({}));
    let mut foreign = back.clone();
    foreign.set_query(Some("code=x&state=y"));
    assert!(visit(&foreign).contains("does not belong to the login"));
    assert!(visit(&back).starts_with("You are logged in."));
    assert_eq!(process.wait().code(), Some(0));
    let token = fs::read_to_string(&sink).expect("a token");
    let own = http.get(&format!("/v1/acl/token/self?token={token}"));
    assert_eq!(own.expect("an answer").json()["AuthMethod"], "corp");

    let mut process = login("refused login");
    let page = process.wait_for_line(&provider.server.url("/login")).text;
    let mut back = provider.log_in(page.trim(), &json!({}));
    let state = pairs(back.query().expect("a query"))["state"].clone();
    back.query_pairs_mut()
        .clear()
        .append_pair("error", "access_denied")
        .append_pair("state", &state);
    assert!(visit(&back).starts_with("The login failed."));
    assert_eq!(process.wait().code(), Some(1));
    let said = process.stderr();
    assert!(said.contains("Error logging in: access_denied"), "{said}");
}
