use std::fs;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{RSA_PKCS1_2048_8192_SHA256, RsaKeyPair, UnparsedPublicKey};
use serde_json::{Value, json};
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;

use crate::testing::{bodies, parse, search, search_at};
use agent_testing::{ScriptedAnswer, ScriptedServer};

const KEY: &str = include_str!("../../../../data/acl/src/login/tests/client_key.pem");
const METADATA: (&str, &str) = ("GCE_METADATA_HOST", "MOCK");
const TOKEN: ScriptedAnswer = (
    200,
    r#"{"access_token": "bearer-secret", "expires_in": 3599}"#,
);
const ZONE: ScriptedAnswer = (200, r#"{"items": [{"name": "z"}]}"#);
const INSTANCES: ScriptedAnswer = (
    200,
    r#"{"items": [
        {"status": "RUNNING", "tags": {"items": ["web", "consul"]}, "labels": {"role": "server"},
         "networkInterfaces": [{"networkIP": "10.0.0.1"}, {"networkIP": "10.9.9.9"}]},
        {"status": "RUNNING", "tags": {"items": ["consul"]}, "networkInterfaces": [{"networkIP": "10.0.0.2"}]},
        {"status": "RUNNING", "tags": {"items": ["consul-2"]}, "labels": {"role": "server"}, "networkInterfaces": [{"networkIP": "10.0.0.3"}]},
        {"status": "TERMINATED", "tags": {"items": ["consul"]}, "networkInterfaces": [{"networkIP": "10.0.0.4"}]},
        {"status": "RUNNING", "tags": {"items": ["consul"]}}]}"#,
);

#[tokio::test]
async fn all_pages_are_listed_with_the_project_and_token_from_instance_metadata() {
    let busy = r#"{"error": {"code": 403, "errors": [{"reason": "rateLimitExceeded"}]}}"#;
    let answers = [
        (200, "own"),
        TOKEN,
        (200, r#"{"nextPageToken": "z/2"}"#),
        ZONE,
        (403, busy),
        (
            200,
            r#"{"items": [{"tags": {"items": ["consul"]}, "networkInterfaces": [{"networkIP": "10.0.0.9"}]}], "nextPageToken": "i2"}"#,
        ),
        INSTANCES,
    ];
    let entry = "provider=gce tag_value=consul zone_pattern=us-.* endpoint=http://MOCK";
    let (found, mock) = search(entry, &[METADATA], &answers).await;
    assert_eq!(found.unwrap(), ["10.0.0.1", "10.0.0.2", "10.0.0.9"]);
    let requests = mock.requests();
    assert_eq!(
        requests[0].line,
        "GET /computeMetadata/v1/project/project-id"
    );
    assert_eq!(
        requests[1].line,
        "GET /computeMetadata/v1/instance/service-accounts/default/token"
    );
    assert!(requests[1].headers.contains("metadata-flavor: google\r\n"));
    let zones = "GET /compute/v1/projects/own/zones?fields=items%28name%29%2CnextPageToken&filter=name+eq+us-.*&pageToken=z%2F2";
    assert_eq!(requests[3].line, zones);
    let last = &requests[6];
    assert!(
        last.line
            .starts_with("GET /compute/v1/projects/own/zones/z/instances?")
            && last.line.ends_with("&pageToken=i2")
    );
    assert!(
        last.headers
            .contains("authorization: bearer bearer-secret\r\n")
    );
}

#[tokio::test]
async fn label_and_tag_must_both_match() {
    for (tag, wanted) in [
        ("", &["10.0.0.1", "10.0.0.3"][..]),
        ("tag_value=consul", &["10.0.0.1"]),
    ] {
        let entry = format!(
            "provider=gce project_name=p label_key=role label_value=server endpoint=http://MOCK {tag}"
        );
        let (found, mock) = search(&entry, &[METADATA], &[TOKEN, ZONE, INSTANCES]).await;
        assert_eq!(found.unwrap(), wanted);
        assert!(mock.lines()[2].ends_with("&filter=labels.role%3D%22server%22"));
    }
}

/// Searches with a credentials file. Its `token_uri` defaults to the mock server.
async fn with_file(
    mut file: Value,
    answers: &[ScriptedAnswer],
) -> (Result<Vec<String>, String>, ScriptedServer) {
    let mock = ScriptedServer::start(answers).await;
    let dir = tempfile::tempdir().unwrap();
    if file["token_uri"].is_null() {
        file["token_uri"] = format!("http://{}/token", mock.address).into();
    }
    let path = dir.path().join("key.json");
    fs::write(&path, file.to_string()).unwrap();
    let variables = [("GOOGLE_APPLICATION_CREDENTIALS", path.to_str().unwrap())];
    let entry = "provider=gce project_name=p tag_value=web endpoint=http://MOCK";
    (search_at(&mock.address, entry, &variables).await, mock)
}

#[tokio::test]
async fn service_account_key_is_used_to_sign_the_jwt_of_the_token_request() {
    let file = json!({"type": "service_account", "client_email": "a@p.test", "private_key": KEY, "private_key_id": "k1"});
    let (found, mock) = with_file(file, &[TOKEN, ZONE, INSTANCES]).await;
    assert_eq!(found.unwrap(), ["10.0.0.1"]);
    let body = bodies(&mock).remove(0);
    let jwt = body
        .strip_prefix("grant_type=urn%3Aietf%3Aparams%3Aoauth%3Agrant-type%3Ajwt-bearer&assertion=")
        .unwrap();
    let parts: Vec<_> = jwt
        .split('.')
        .map(|part| URL_SAFE_NO_PAD.decode(part).unwrap())
        .collect();
    let part = |at: usize| serde_json::from_slice::<Value>(&parts[at]).unwrap();
    assert_eq!(part(0), json!({"alg": "RS256", "typ": "JWT", "kid": "k1"}));
    let claims = json!({"iss": "a@p.test", "scope": "https://www.googleapis.com/auth/compute.readonly",
        "aud": format!("http://{}/token", mock.address), "iat": 1_699_999_990, "exp": 1_700_003_590});
    assert_eq!(part(1), claims);
    let key = RsaKeyPair::from_pkcs8(
        PrivateKeyDer::from_pem_slice(KEY.as_bytes())
            .unwrap()
            .secret_der(),
    )
    .unwrap();
    let (signed, _) = jwt.rsplit_once('.').unwrap();
    UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, key.public().as_ref())
        .verify(signed.as_bytes(), &parts[2])
        .unwrap();
}

#[tokio::test]
async fn credentials_file_errors_contain_no_secrets() {
    let user = json!({"type": "authorized_user", "client_id": "c", "client_secret": "s", "refresh_token": "hidden/1"});
    let refused = (
        400,
        r#"{"error": "invalid_grant", "error_description": "hidden%2F1 has expired"}"#,
    );
    let (found, mock) = with_file(user.clone(), &[refused]).await;
    assert!(
        found
            .unwrap_err()
            .ends_with("answered 400 invalid_grant: ... has expired")
    );
    assert_eq!(
        bodies(&mock),
        ["grant_type=refresh_token&client_id=c&client_secret=s&refresh_token=hidden%2F1"]
    );
    for (file, wanted) in [
        (
            json!({"type": "hidden"}),
            "service_account or authorized_user",
        ),
        (
            json!({"type": "service_account", "client_email": "a", "private_key": "hidden"}),
            "not an RSA key",
        ),
    ] {
        let error = with_file(file, &[]).await.0.unwrap_err();
        assert!(
            error.contains(wanted) && !error.contains("hidden"),
            "{error}"
        );
    }
    let denied = (
        403,
        r#"{"error": {"code": 403, "status": "PERMISSION_DENIED", "message": "Required 'compute.zones.list'"}}"#,
    );
    let (found, mock) = with_file(user, &[TOKEN, denied]).await;
    assert!(
        found
            .unwrap_err()
            .ends_with("403 PERMISSION_DENIED: Required 'compute.zones.list'")
    );
    assert_eq!(mock.lines().len(), 2);
}

#[test]
fn argument_errors_suggest_a_fix() {
    for (arguments, wanted) in [
        ("project_name=p", "set tag_value, or label_key"),
        ("label_key=a", "set both label_key and label_value"),
        (
            r#"label_key=a label_value="b\" OR c""#,
            "only letters, digits",
        ),
        ("tag_value=a endpoint=http://192.0.2.1", "use https"),
    ] {
        let error = parse(&format!("provider=gce {arguments}"))
            .err()
            .expect(arguments);
        assert!(error.contains(wanted), "{error}");
    }
}
