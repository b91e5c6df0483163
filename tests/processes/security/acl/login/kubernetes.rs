//! Logins with service account tokens, against a simulated Kubernetes API.

use super::https_server::{HttpsServer, Request};
use super::*;

const REVIEWER: &str = "head.reviewer.signature";

/// Answers like the Kubernetes API: token reviews, and service accounts. Only [`REVIEWER`] has access.
fn api(request: &Request) -> (u16, String) {
    if request.authorization != format!("Bearer {REVIEWER}") {
        return (401, "Unauthorized".to_owned());
    }
    if request.line == "POST /apis/authentication.k8s.io/v1/tokenreviews" {
        let review: Value = serde_json::from_str(&request.body).expect("JSON");
        assert_eq!(review["kind"], "TokenReview");
        let bearer = review["spec"]["token"].as_str().expect("a token");
        let status = match bearer.split_once('.') {
            Some((namespace, name)) => json!({
                "authenticated": true,
                "user": { "username": format!("system:serviceaccount:{namespace}:{name}"), "uid": "5" },
            }),
            None => json!({ "error": "token is expired" }),
        };
        return (201, json!({ "status": status }).to_string());
    }
    match request.line.as_str() {
        "GET /api/v1/namespaces/prod/serviceaccounts/web" => (200, r#"{"metadata":{}}"#.to_owned()),
        "GET /api/v1/namespaces/prod/serviceaccounts/named" => {
            let annotations = json!({ "consul.hashicorp.com/service-name": "shop" });
            (
                200,
                json!({ "metadata": { "annotations": annotations } }).to_string(),
            )
        }
        "GET /api/v1/namespaces/prod/serviceaccounts/hidden" => (403, "Forbidden".to_owned()),
        _ => (404, "not found".to_owned()),
    }
}

#[test]
fn service_accounts_get_the_permissions_of_matching_rules() {
    let server = AclServer::new();
    let http = server.http();
    let api_server = HttpsServer::new(api);
    let config = |token: &str| {
        json!({
            "Host": api_server.url(""), "CACert": api_server.ca, "ServiceAccountJWT": token,
        })
    };
    assert_ok(&put_method(
        &http,
        "k8s",
        "kubernetes",
        &config(REVIEWER),
        &json!({}),
    ));
    let selector = "serviceaccount.namespace == prod and serviceaccount.uid == 5";
    assert_ok(&put_rule(
        &http,
        "k8s",
        selector,
        "service",
        "${serviceaccount.name}",
    ));
    for (bearer, service) in [
        ("prod.web", "web"),
        ("prod.named", "shop"),
        // The annotations of this account cannot be read.
        ("prod.hidden", "hidden"),
    ] {
        let token = secret(&log_in(&http, "k8s", bearer));
        assert_eq!(register(&http, service, &token), 200, "{bearer}");
        assert_eq!(register(&http, "other", &token), 403, "{bearer}");
    }
    let before = count_tokens(&http);
    for (bearer, why) in [
        ("expired", "Kubernetes rejected the token: token is expired"),
        ("prod.a:b", "not a service account"),
        (
            "prod.gone",
            "cannot query Kubernetes: Unexpected response code: 404",
        ),
    ] {
        let reply = log_in(&http, "k8s", bearer);
        let text = reply.text();
        assert_eq!(reply.status, 403, "{text}");
        assert!(text.contains(why), "{text}");
    }
    assert_ok(&put_method(
        &http,
        "wrong",
        "kubernetes",
        &config("a.b.c"),
        &json!({}),
    ));
    assert_ok(&put_rule(&http, "wrong", "", "service", "x"));
    let reply = log_in(&http, "wrong", "prod.web");
    let text = reply.text();
    assert!(text.contains("Unexpected response code: 401"), "{text}");
    assert!(!text.contains("a.b.c"), "{text}");
    // An account of another namespace is authenticated, but no rule matches it.
    api_server.set(|request| {
        let other = Request {
            line: request
                .line
                .replace("/namespaces/dev/", "/namespaces/prod/"),
            ..request.clone()
        };
        api(&other)
    });
    let reply = log_in(&http, "k8s", "dev.web");
    assert_eq!(
        (reply.status, reply.text().as_str()),
        (403, "Permission denied")
    );
    assert_eq!(count_tokens(&http), before);
}
