use std::fs;
use std::time::Duration;

use super::*;
use agent_testing::{ScriptedAnswer, ScriptedServer};
use tempfile::TempDir;

/// A retry policy with almost no delay.
const RETRIES: Retries = Retries {
    first_pause: Duration::from_millis(1),
    ..Retries::COMMAND
};
const ARN: &str = "arn:aws:iam::123456789012:role/backup";

/// Responses with credentials that are already due for renewal (`_OLD`), and with long-lived ones (`_NEW`).
const ROLE_OLD: &str = "<AssumeRoleWithWebIdentityResponse xmlns=\"https://sts.amazonaws.com/doc/2011-06-15/\">\
    <AssumeRoleWithWebIdentityResult><Credentials><SessionToken>old-token</SessionToken>\
    <SecretAccessKey>a+/=</SecretAccessKey><Expiration>2001-02-03T04:05:06Z</Expiration><AccessKeyId>OLD</AccessKeyId>\
    </Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>";
const ROLE_NEW: &str = "<Credentials><AccessKeyId>NEW</AccessKeyId><SecretAccessKey>b</SecretAccessKey>\
    <SessionToken>new-token</SessionToken><Expiration>2999-02-03T04:05:06.789Z</Expiration></Credentials>";
const POD_OLD: &str = r#"{"AccessKeyId":"OLD","SecretAccessKey":"a+/=","Token":"old-token","Expiration":"2001-02-03T04:05:06Z","AccountId":"1"}"#;
const POD_NEW: &str = r#"{"AccessKeyId":"NEW","SecretAccessKey":"b","Token":"new-token"}"#;

fn provider(set: &[(&str, &str)]) -> Result<Provider, String> {
    let env = |name: &str| {
        let found = set.iter().find(|(known, _)| *known == name);
        found.map(|(_, value)| (*value).to_owned())
    };
    Provider::new(
        &env,
        "eu-west-1",
        &crate::testing::transport(),
        Purpose::Snapshots,
    )
    .map_err(|error| error.to_string())
}

/// A mock server with scripted responses, a file with the token `first-token`, and a provider that uses both.
struct Scene {
    server: ScriptedServer,
    folder: TempDir,
    provider: Provider,
}

impl Scene {
    async fn new(is_role: bool, answers: &[ScriptedAnswer]) -> Self {
        let server = ScriptedServer::start(answers).await;
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("token");
        let file = file.to_str().expect("text");
        let url = format!("http://{}", server.address);
        let endpoint = format!("{url}/v1/credentials");
        let provider = if is_role {
            provider(&[
                ("AWS_ENDPOINT_URL_STS", url.as_str()),
                ("AWS_ROLE_ARN", ARN),
                ("AWS_WEB_IDENTITY_TOKEN_FILE", file),
            ])
        } else {
            provider(&[
                ("AWS_CONTAINER_AUTHORIZATION_TOKEN", "not this one"),
                ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", file),
                ("AWS_CONTAINER_CREDENTIALS_FULL_URI", endpoint.as_str()),
            ])
        };
        let scene = Self {
            server,
            folder,
            provider: provider.expect("usable"),
        };
        scene.rotate("first-token");
        scene
    }

    /// Replaces the token, as the kubelet does.
    fn rotate(&self, token: &str) {
        fs::write(self.folder.path().join("token"), format!("{token}\n")).expect("written");
    }

    async fn current(&self) -> Result<Credentials, String> {
        self.provider
            .current(&RETRIES)
            .await
            .map_err(|error| error.to_string())
    }
}

#[tokio::test]
async fn sources_are_chosen_in_the_order_of_amazons_sdks() {
    let container = ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://127.0.0.1:9/");
    let role = ("AWS_ROLE_ARN", ARN);
    let file = ("AWS_WEB_IDENTITY_TOKEN_FILE", "/token");
    let key = ("AWS_ACCESS_KEY_ID", "k");
    let secret = ("AWS_SECRET_ACCESS_KEY", "s");
    let session = ("AWS_SESSION_TOKEN", "t");
    let chosen = |set: &[(&str, &str)]| provider(set).expect("usable").to_check();
    // `AWS_ROLE_ARN` without a token file is meant for other programs, and is ignored.
    assert!(chosen(&[container, role]).contains("AWS_CONTAINER_CREDENTIALS_FULL_URI"));
    let on_ecs = (
        "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
        "/v2/credentials/a",
    );
    assert!(chosen(&[container, on_ecs]).contains("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"));
    assert!(chosen(&[container, role, file]).contains(ARN));
    assert!(chosen(&[container, role, file, key, secret]).contains("AWS_ACCESS_KEY_ID"));
    let on_ec2 = (instance::DISABLED, "false");
    assert!(chosen(&[on_ec2]).contains("the instance's role"));
    assert!(chosen(&[on_ec2, container]).contains("AWS_CONTAINER_CREDENTIALS_FULL_URI"));
    let keys = provider(&[key, secret, session]).expect("usable");
    let keys = keys.current(&RETRIES).await.expect("nothing is asked");
    assert_eq!((keys.key(), keys.secret()), ("k", "s"));
    assert_eq!(keys.token(), Some("t"));

    let cases: [(&[(&str, &str)], &str); 5] = [
        (&[role], "AWS_ACCESS_KEY_ID is not set"),
        (
            &[container, role, file, key],
            "AWS_SECRET_ACCESS_KEY is not set",
        ),
        (&[secret], "AWS_ACCESS_KEY_ID is not set"),
        (&[file, container], "AWS_ROLE_ARN is not set"),
        (
            &[("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://192.0.2.1/x")],
            "AWS_CONTAINER_CREDENTIALS_FULL_URI points to http://192.0.2.1: without https",
        ),
    ];
    for (set, wanted) in cases {
        let said = provider(set).err().expect(wanted);
        assert!(said.starts_with(wanted), "{said}");
    }
}

#[tokio::test]
async fn credentials_are_renewed_before_expiry_with_the_current_token() {
    let busy = "<ErrorResponse><Error><Code>Throttling</Code></Error></ErrorResponse>";
    for (is_role, old, new) in [(true, ROLE_OLD, ROLE_NEW), (false, POD_OLD, POD_NEW)] {
        let answers = [(503, ""), (0, ""), (400, busy), (200, old), (200, new)];
        let scene = Scene::new(is_role, &answers).await;
        let first = scene.current().await.expect("issued after three errors");
        assert_eq!((first.key(), first.secret()), ("OLD", "a+/="));
        assert_eq!(first.token(), Some("old-token"));
        scene.rotate("second-token");
        for _ in 0..3 {
            let second = scene.current().await.expect("issued");
            assert_eq!((second.key(), second.token()), ("NEW", Some("new-token")));
        }
        let requests = scene.server.requests();
        assert_eq!(requests.len(), 5, "{requests:?}");
        for (request, token) in [
            (&requests[3], "first-token"),
            (&requests[4], "second-token"),
        ] {
            if is_role {
                let arn = "arn%3Aaws%3Aiam%3A%3A123456789012%3Arole%2Fbackup";
                let form = format!(
                    "Action=AssumeRoleWithWebIdentity&Version=2011-06-15&RoleArn={arn}\
                         &RoleSessionName=consul-snapshot&WebIdentityToken={token}"
                );
                assert_eq!(request.line, "POST /");
                assert_eq!(String::from_utf8_lossy(&request.body), form);
                let kind = "content-type: application/x-www-form-urlencoded\r\n";
                assert!(request.headers.contains(kind), "{request:?}");
            } else {
                assert_eq!(request.line, "GET /v1/credentials");
                let header = format!("authorization: {token}\r\n");
                assert!(request.headers.contains(&header), "{request:?}");
            }
        }
    }
}

#[tokio::test]
async fn rejections_are_not_retried_and_never_show_the_token() {
    let denied = "<ErrorResponse><Error><Type>Sender</Type><Code>AccessDenied</Code>\
        <Message>Not authorized to perform sts:AssumeRoleWithWebIdentity</Message></Error></ErrorResponse>";
    let invalid = "<ErrorResponse><Error><Code>InvalidIdentityToken</Code>\
        <Message>No provider\nfor &apos;first-token&apos;</Message></Error></ErrorResponse>";
    let expired =
        "<Error><Code>ExpiredTokenException</Code><Message>Token expired</Message></Error>";
    let json = r#"{"code": "AccessDenied", "message": "no association for first-token"}"#;
    for (is_role, status, body, wanted) in [
        (
            true,
            403,
            denied,
            " answered 403 AccessDenied: Not authorized to perform sts:AssumeRoleWithWebIdentity; check the role's trust \
             policy",
        ),
        (
            true,
            400,
            invalid,
            " answered 400 InvalidIdentityToken: No provider for '...'",
        ),
        (
            true,
            400,
            expired,
            " answered 400 ExpiredTokenException: Token expired",
        ),
        (true, 404, "<html>", " answered 404"),
        (
            false,
            403,
            json,
            " answered 403 AccessDenied: no association for ...",
        ),
        (
            false,
            400,
            "[1]: unauthorized\nfirst-token\n",
            " answered 400: [1]: unauthorized ...",
        ),
    ] {
        let scene = Scene::new(is_role, &[(status, body), (200, ROLE_NEW)]).await;
        let said = scene.current().await.expect_err(wanted);
        assert!(said.ends_with(wanted), "{said}");
        let named: &[&str] = if is_role {
            &[ARN, "AWS_ROLE_ARN", "AWS_WEB_IDENTITY_TOKEN_FILE", "/token"]
        } else {
            &["AWS_CONTAINER_CREDENTIALS_FULL_URI"]
        };
        for name in named {
            assert!(said.contains(name), "{name}: {said}");
        }
        assert_eq!(scene.server.lines().len(), 1, "a refusal is final");
    }
}

#[tokio::test]
async fn response_without_credentials_gives_an_error_that_contains_no_secret() {
    let part = "<AccessKeyId>A</AccessKeyId><SecretAccessKey>hidden</SecretAccessKey><Expiration>2999-01-01T00:00:00Z</Expiration>";
    let json = r#"{"AccessKeyId":"A","SecretAccessKey":["hidden"]}"#;
    for (is_role, body, wanted) in [
        (true, part, "has no SessionToken"),
        (true, "{}", "has no Expiration"),
        (false, json, "is not JSON with AccessKeyId"),
        (false, "", "is not JSON with AccessKeyId"),
    ] {
        let scene = Scene::new(is_role, &[(200, body)]).await;
        let said = scene.current().await.expect_err(wanted);
        assert!(said.contains(wanted) && !said.contains("hidden"), "{said}");
    }
}

#[tokio::test]
async fn an_unusable_token_is_not_sent() {
    for (is_role, variable) in [
        (true, "AWS_WEB_IDENTITY_TOKEN_FILE"),
        (false, "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"),
    ] {
        let scene = Scene::new(is_role, &[]).await;
        scene.rotate("");
        let said = scene.current().await.expect_err("an empty file");
        assert!(said.contains(variable), "{said}");
        assert!(said.ends_with("the file is empty"), "{said}");
        fs::remove_file(scene.folder.path().join("token")).expect("deleted");
        let said = scene.current().await.expect_err("no file");
        assert!(said.contains("No such file"), "{said}");
        assert_eq!(said.matches("/token").count(), 1, "{said}");
        assert_eq!(scene.server.lines(), [""; 0]);
    }
    let scene = Scene::new(false, &[]).await;
    scene.rotate("two\nlines");
    let said = scene.current().await.expect_err("no header");
    assert!(said.contains("invalid in an HTTP header"), "{said}");
    assert!(!said.contains("lines"), "{said}");
}
