use std::time::Duration;

use super::*;
use agent_testing::{ScriptedAnswer, ScriptedServer};

fn s3(settings: &Settings, env: &[(&str, &str)]) -> Result<S3, Error> {
    let find = |name: &str| {
        let found = env.iter().find(|(known, _)| *known == name);
        found.map(|(_, value)| (*value).to_owned())
    };
    S3::new("bucket", settings, &find, Retries::COMMAND)
}

/// A client of a mock server that returns `answers`. The client retries immediately.
async fn scripted(answers: &[ScriptedAnswer]) -> (S3, ScriptedServer) {
    let server = ScriptedServer::start(answers).await;
    let settings = Settings {
        endpoint: Some(format!("http://{}", server.address)),
        ..Settings::default()
    };
    let mut s3 = s3(&settings, &KEYS).expect("usable");
    s3.retries.first_pause = Duration::from_millis(1);
    (s3, server)
}

/// The access key of a client with static credentials.
async fn access_key(s3: &S3) -> String {
    let credentials = s3.credentials.current(&s3.retries).await;
    credentials.expect("fixed keys").key().to_owned()
}

const REFUSED: &str = "<Error><Code>AccessDenied</Code></Error>";
const KEYS: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "a"), ("AWS_SECRET_ACCESS_KEY", "b")];

#[test]
fn errors_name_the_missing_or_invalid_setting() {
    let settings = Settings::default();
    let said = s3(&settings, &[]).err().expect("no key").to_string();
    assert!(said.starts_with("AWS_ACCESS_KEY_ID is not set"), "{said}");
    let said = s3(&settings, &KEYS[..1])
        .err()
        .expect("no secret")
        .to_string();
    assert!(
        said.starts_with("AWS_SECRET_ACCESS_KEY is not set"),
        "{said}"
    );
    for wrong in ["minio:9000/x", "ftp://minio", "nothing"] {
        let settings = Settings {
            endpoint: Some(wrong.into()),
            ..Settings::default()
        };
        let said = s3(&settings, &KEYS).err().expect(wrong).to_string();
        assert!(said.contains(wrong), "{said}");
    }
}

#[tokio::test]
async fn amazon_uses_virtual_host_urls_and_other_endpoints_use_path_style() {
    let amazon = s3(&Settings::default(), &KEYS).expect("usable");
    let url = amazon.bucket.object_url("a/b");
    assert_eq!(
        url.as_str(),
        "https://bucket.s3.us-east-1.amazonaws.com/a/b"
    );
    let key = ("AWS_ACCESS_KEY_ID", "a\n");
    let env = [
        key,
        KEYS[1],
        ("AWS_ENDPOINT_URL", "\u{feff}http://minio:9000\n"),
    ];
    let other = s3(&Settings::default(), &env).expect("usable");
    assert_eq!(access_key(&other).await, "a");
    let url = other.bucket.object_url("a/b");
    assert_eq!(url.as_str(), "http://minio:9000/bucket/a/b");
    // Ignore `AWS_S3_ENDPOINT` here: Consul's snapshot agent reads it, but other programs use it for other servers.
    let foreign = [KEYS[0], KEYS[1], ("AWS_S3_ENDPOINT", "minio")];
    assert_eq!(
        s3(&Settings::default(), &foreign).expect("usable").endpoint,
        amazon.endpoint
    );
    let china = [KEYS[0], KEYS[1], ("AWS_DEFAULT_REGION", "cn-north-1")];
    let china = s3(&Settings::default(), &china).expect("usable");
    assert_eq!(china.endpoint, "https://s3.cn-north-1.amazonaws.com.cn");
}

#[tokio::test]
async fn a_key_cannot_escape_its_bucket() {
    let (s3, _server) = scripted(&[]).await;
    for key in ["../o/x", "a/../../bucket2/x", "../"] {
        assert!(s3.check_key(key).is_err(), "{key}");
    }
    for key in ["", "a/../x", "./x", "a..b", "%2e%2e/o/x"] {
        assert!(s3.check_key(key).is_ok(), "{key}");
    }
}

#[tokio::test]
async fn bucket_name_with_dots_uses_path_style() {
    let find = |name: &str| {
        let found = KEYS.iter().find(|(known, _)| *known == name);
        found.map(|(_, value)| format!("\u{feff}{value}\r\n"))
    };
    let client = |settings: &Settings| {
        let s3 = S3::new("backups.example.org", settings, &find, Retries::COMMAND);
        s3.expect("usable")
    };
    let usual = client(&Settings::default());
    let key = access_key(&usual).await;
    assert_eq!(key, "a", "the byte order mark and CRLF are stripped");
    assert_eq!(
        usual.bucket.object_url("a").as_str(),
        "https://s3.us-east-1.amazonaws.com/backups.example.org/a"
    );
    let asked = Settings {
        path_style: Some(false),
        ..Settings::default()
    };
    let url = client(&asked).bucket.object_url("a");
    assert!(url.as_str().starts_with("https://backups.example.org.s3."));
}

#[tokio::test]
async fn each_attempt_is_signed_with_credentials_that_are_still_valid() {
    // The first credentials have expired by the time the request is retried.
    let old = r#"{"AccessKeyId": "OLD", "SecretAccessKey": "a", "Token": "t1", "Expiration": "2001-02-03T04:05:06Z"}"#;
    let new = r#"{"AccessKeyId": "NEW", "SecretAccessKey": "b", "Token": "t2", "Expiration": "2999-02-03T04:05:06Z"}"#;
    let source = ScriptedServer::start(&[(200, old), (200, new)]).await;
    let server = ScriptedServer::start(&[(503, ""), (200, ""), (403, REFUSED)]).await;
    let settings = Settings {
        endpoint: Some(format!("http://{}", server.address)),
        ..Settings::default()
    };
    let uri = format!("http://{}/", source.address);
    let mut s3 = s3(
        &settings,
        &[("AWS_CONTAINER_CREDENTIALS_FULL_URI", uri.as_str())],
    )
    .expect("usable");
    s3.retries.first_pause = Duration::from_millis(1);
    s3.put("k", Bytes::from_static(b"state"))
        .await
        .expect("written");
    let said = s3.get("k").await.expect_err("it is refused").to_string();
    let advice = "check the permissions of the role behind AWS_CONTAINER_CREDENTIALS_FULL_URI";
    assert!(said.ends_with(advice), "{said}");
    let lines = server.lines();
    assert_eq!((lines.len(), source.lines().len()), (3, 2), "{lines:?}");
    for (line, key, token) in [
        (&lines[0], "OLD", "t1"),
        (&lines[1], "NEW", "t2"),
        (&lines[2], "NEW", "t2"),
    ] {
        for wanted in [
            format!("X-Amz-Credential={key}%2F"),
            format!("X-Amz-Security-Token={token}&"),
        ] {
            assert!(line.contains(&wanted), "{wanted}: {line}");
        }
    }
}

#[tokio::test]
async fn incomplete_listing_is_an_error() {
    let cut = "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>";
    let no_size = "<ListBucketResult><Contents><Key>a</Key></Contents></ListBucketResult>";
    for body in [cut, no_size, "<html>Welcome</html>"] {
        let (s3, _server) = scripted(&[(200, body)]).await;
        let listed = s3.files("").await;
        assert!(matches!(listed, Err(Error::Listing { .. })), "{body}");
    }
}

#[tokio::test]
async fn transient_errors_are_retried() {
    let slow = "<Error><Code>SlowDown</Code></Error>";
    let (s3, server) = scripted(&[(503, slow), (0, ""), (500, ""), (200, "state")]).await;
    assert_eq!(s3.get("k").await.unwrap(), b"state".as_slice());
    assert_eq!(server.lines().len(), 4);

    let (mut s3, server) = scripted(&[(503, slow), (503, slow)]).await;
    s3.retries.time_max = Duration::ZERO;
    let said = s3.get("k").await.expect_err("the time is over").to_string();
    assert!(said.ends_with("refused to read s3://bucket/k: 503 SlowDown"));
    assert_eq!(server.lines().len(), 1);

    let (s3, server) = scripted(&[(503, slow), (403, "")]).await;
    let said = s3.get("k").await.expect_err("403 is final").to_string();
    assert!(said.ends_with("(after 2 attempts)"), "{said}");
    assert_eq!(server.lines().len(), 2);
}

#[tokio::test]
async fn copy_is_retried_if_a_200_response_has_an_error_body() {
    let failed = "<?xml version=\"1.0\"?>\n<Error><Code>InternalError</Code></Error>";
    let copied = "<CopyObjectResult><ETag>x</ETag></CopyObjectResult>";
    let (s3, server) = scripted(&[(200, failed), (200, copied)]).await;
    s3.copy("a b", "c").await.expect("copied");
    let requests = server.requests();
    assert_eq!(requests.len(), 2);
    for wanted in [
        "X-Amz-Copy-Source: bucket/a%20b\r\n",
        "Content-Length: 0\r\n",
        "Content-Md5: 1B2M2Y8AsgTpgAmY7PhCfg==\r\n",
    ] {
        let wanted = wanted.to_lowercase();
        assert!(requests[0].headers.contains(&wanted), "{requests:?}");
    }
}

#[tokio::test]
async fn error_for_a_denied_upload_suggests_checking_the_encryption_settings() {
    for (encryption, advice) in [
        (None, "demands server-side encryption"),
        (Some(Encryption::Kms(None)), "kms:GenerateDataKey"),
    ] {
        let (mut s3, _server) = scripted(&[(403, REFUSED)]).await;
        s3.encryption = encryption;
        let said = s3
            .put("k", Bytes::new())
            .await
            .expect_err("denied")
            .to_string();
        assert!(said.contains(advice), "{said}");
    }
}

#[test]
fn s3_errors_suggest_a_fix() {
    let s3 = s3(&Settings::default(), &KEYS).expect("usable");
    let refused = |status: u16, body: &str| {
        let answer = Answer {
            status: StatusCode::from_u16(status).expect("a status"),
            body: Bytes::copy_from_slice(body.as_bytes()),
            retry_after: None,
            attempts: 1,
        };
        s3.refused("write", "k", &answer).to_string()
    };
    let xml = |code: &str| format!("<Error><Code>{code}</Code><Message>m</Message></Error>");
    for (code, wanted) in [
        ("NoSuchBucket", "create it"),
        ("NoSuchKey", "no object \"k\""),
        ("SignatureDoesNotMatch", "check AWS_ACCESS_KEY_ID"),
        ("PermanentRedirect", "set AWS_REGION"),
        ("RequestTimeTooSkewed", "the clock of this machine"),
        ("InvalidRequest", "s3://bucket/k: 403 InvalidRequest: \"m\""),
    ] {
        let said = refused(403, &xml(code));
        assert!(said.contains(wanted), "{said}");
    }
    let code = "<Code>AuthorizationQueryParametersError</Code>";
    let said = refused(
        400,
        &format!("<Error>{code}<Region>eu-west-1</Region></Error>"),
    );
    assert!(said.contains("another one (eu-west-1): set"), "{said}");
    assert!(refused(418, "<html>").ends_with("is it an S3 server?"));
}
