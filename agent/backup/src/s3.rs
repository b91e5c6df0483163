//! A minimal S3 client that works on whole objects.
//!
//! `rusty-s3` is used only to sign requests.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hyper::{Method, StatusCode};
use md5::{Digest as _, Md5};
use rusty_s3::{Bucket, Credentials, S3Action, UrlStyle};
use url::Url;

use agent_client::escape_path;
use agent_cloud::aws::amazon;
use agent_cloud::aws::credentials::{self, Provider, Purpose};
pub use agent_cloud::retries::Retries;
use agent_cloud::retries::after;
use agent_cloud::transport::{Answer, Headers, NoAnswer, TIME_MAX, Transport};
use agent_env::RealNet;

/// Maximum length of a server's message in an error, in characters. It is limited because the error must fit into a Job's report
/// of at most 4 KiB.
const MESSAGE_CHARS_MAX: usize = 300;

/// Why S3 cannot be used, or a request has failed.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "each message says what its variant is")]
pub enum Error {
    #[error(transparent)]
    Credentials(#[from] credentials::Error),
    /// `reason` is the message of the URL parser or of `rusty-s3`.
    #[error("the S3 endpoint {endpoint:?} cannot be used: {reason}")]
    Endpoint { endpoint: String, reason: String },
    #[error("{url} is outside of its bucket: remove \"..\" from the key")]
    OutsideBucket { url: String },
    #[error(transparent)]
    NoAnswer(#[from] NoAnswer),
    /// `explanation` is the server's error code and message, with advice for known codes.
    #[error("{explanation}{}", after(*attempts))]
    Refused { explanation: String, attempts: u32 },
}

/// How to reach the S3 server. A missing value is taken from the environment.
#[derive(Debug, Default)]
pub struct Settings {
    /// URL of the server.
    pub endpoint: Option<String>,
    /// Region of the bucket.
    pub region: Option<String>,
    /// Whether the bucket name is in the path of URLs instead of the host.
    pub path_style: Option<bool>,
}

/// Server-side encryption of an object.
#[derive(Clone)]
pub enum Encryption {
    /// Encryption with keys that S3 manages.
    Aes256,
    /// Encryption with the given KMS key, or with the default KMS key.
    Kms(Option<String>),
}

impl Encryption {
    fn headers(&self) -> Vec<(&'static str, String)> {
        let (algorithm, key) = match self {
            Encryption::Aes256 => ("AES256", None),
            Encryption::Kms(key) => ("aws:kms", key.clone()),
        };
        let mut headers = vec![("x-amz-server-side-encryption", algorithm.to_owned())];
        headers.extend(key.map(|key| ("x-amz-server-side-encryption-aws-kms-key-id", key)));
        headers
    }
}

/// A bucket and the credentials for it.
#[derive(Clone)]
pub struct S3 {
    bucket: Bucket,
    credentials: Arc<Provider>,
    endpoint: String,
    transport: Transport,
    retries: Retries,
    /// The encryption to request on every write. That includes copies, because a copy does not inherit the encryption of its
    /// source.
    pub encryption: Option<Encryption>,
}

impl S3 {
    /// Completes the settings from environment variables. Sends nothing.
    ///
    /// # Errors
    /// The endpoint is invalid, or there are no credentials.
    pub fn new(
        bucket: &str,
        settings: &Settings,
        env: &dyn Fn(&str) -> Option<String>,
        retries: Retries,
    ) -> Result<Self, Error> {
        let env = |name: &str| agent_cloud::variable(env, name);
        let region = settings.region.clone().or_else(|| env("AWS_REGION"));
        let region = region.or_else(|| env("AWS_DEFAULT_REGION"));
        let region = region.unwrap_or_else(|| "us-east-1".to_owned());
        let transport = Transport::new(Arc::new(RealNet), &env);
        let credentials = Provider::new(&env, &region, &transport, Purpose::Snapshots)?;

        let given = settings
            .endpoint
            .clone()
            .or_else(|| env("AWS_ENDPOINT_URL_S3"))
            .or_else(|| env("AWS_ENDPOINT_URL"));
        // Use path style for a bucket name with a dot, because Amazon's certificates do not cover such host names.
        let in_path = given.is_some() || bucket.contains('.');
        let style = if settings.path_style.unwrap_or(in_path) {
            UrlStyle::Path
        } else {
            UrlStyle::VirtualHost
        };

        let endpoint = given.unwrap_or_else(|| amazon("s3", &region));
        let wrong = |reason: String| Error::Endpoint {
            endpoint: endpoint.clone(),
            reason,
        };
        let url: Url = endpoint
            .parse()
            .map_err(|error: url::ParseError| wrong(error.to_string()))?;
        let bucket = Bucket::new(url, style, bucket.to_owned(), region)
            .map_err(|error| wrong(error.to_string()))?;
        Ok(S3 {
            bucket,
            credentials: Arc::new(credentials),
            endpoint,
            transport,
            retries,
            encryption: None,
        })
    }

    /// Shares another client's credentials, so that an IAM role's credentials are fetched only once.
    pub(crate) fn share_credentials(&mut self, other: &S3) {
        self.credentials = Arc::clone(&other.credentials);
    }

    /// The `s3://` location of an object, for display.
    pub(crate) fn url(&self, key: &str) -> String {
        format!("s3://{}/{key}", self.bucket.name())
    }

    /// The URL that requests for an object go to.
    pub(crate) fn address(&self, key: &str) -> Url {
        self.bucket.object_url(key)
    }

    /// Rejects a key or prefix in which `..` would escape the bucket once it is part of a URL.
    pub(crate) fn check_key(&self, key: &str) -> Result<(), Error> {
        if self
            .address(key)
            .path()
            .starts_with(self.address("").path())
        {
            return Ok(());
        }
        Err(Error::OutsideBucket { url: self.url(key) })
    }

    /// Gets an object.
    pub(crate) async fn get(&self, key: &str) -> Result<Bytes, Error> {
        let sign = |keys: &Credentials| signed(self.bucket.get_object(Some(keys), key), &[]);
        let answer = self.send(Method::GET, sign, &[], Bytes::new()).await?;
        match answer.status {
            StatusCode::OK => Ok(answer.body),
            _ => Err(self.refused("read", key, &answer)),
        }
    }

    /// Lists the names of the objects directly below `prefix`, without the prefix. XML escapes in names are not decoded.
    pub(crate) async fn names(&self, prefix: &str) -> Result<Vec<String>, Error> {
        let mut names = Vec::new();
        let mut next: Option<String> = None;
        loop {
            let sign = |keys: &Credentials| {
                let mut action = self.bucket.get_object(Some(keys), "");
                let params = [("list-type", "2"), ("delimiter", "/"), ("prefix", prefix)];
                let token = next.as_deref().map(|token| ("continuation-token", token));
                for (name, value) in params.into_iter().chain(token) {
                    action.query_mut().insert(name, value.to_owned());
                }
                signed(action, &[])
            };
            let answer = self.send(Method::GET, sign, &[], Bytes::new()).await?;
            if answer.status != StatusCode::OK {
                return Err(self.refused("list", prefix, &answer));
            }
            let body = String::from_utf8_lossy(&answer.body);
            let keys = body
                .split("<Key>")
                .skip(1)
                .filter_map(|rest| rest.split('<').next());
            names.extend(
                keys.filter_map(|key| key.rsplit('/').next())
                    .map(str::to_owned),
            );
            match answer.text("NextContinuationToken") {
                Some(token) if next.as_ref() != Some(&token) => next = Some(token),
                _ => return Ok(names),
            }
        }
    }

    /// Whether an object exists. Also false if the credentials do not permit the request.
    pub(crate) async fn exists(&self, key: &str) -> Result<bool, Error> {
        let sign = |keys: &Credentials| signed(self.bucket.head_object(Some(keys), key), &[]);
        let answer = self.send(Method::HEAD, sign, &[], Bytes::new()).await?;
        if answer.status.is_server_error() {
            Err(self.refused("read", key, &answer))
        } else {
            Ok(answer.status.is_success())
        }
    }

    /// Creates or replaces an object.
    pub(crate) async fn put(&self, key: &str, body: Bytes) -> Result<(), Error> {
        self.write(key, &[], body, &[]).await.map(drop)
    }

    /// Creates or replaces an object. False if the credentials do not allow it.
    pub(crate) async fn put_if_allowed(&self, key: &str, body: Bytes) -> Result<bool, Error> {
        self.write(key, &[], body, &[StatusCode::FORBIDDEN]).await
    }

    /// Creates an object if it does not exist. False if it exists, or if the server does not support conditional writes.
    pub(crate) async fn create(&self, key: &str, body: Bytes) -> Result<bool, Error> {
        let headers = [("if-none-match", "*".to_owned())];
        let not_done = [StatusCode::PRECONDITION_FAILED, StatusCode::NOT_IMPLEMENTED];
        self.write(key, &headers, body, &not_done).await
    }

    /// Copies an object within the bucket. An object at the new key is replaced as a whole.
    pub(crate) async fn copy(&self, from: &str, to: &str) -> Result<(), Error> {
        let source = format!("{}/{}", self.bucket.name(), escape_path(from));
        let headers = [("x-amz-copy-source", source)];
        self.write(to, &headers, Bytes::new(), &[]).await.map(drop)
    }

    /// Writes an object. False if the server answers with one of the statuses in `not_done`.
    async fn write(
        &self,
        key: &str,
        headers: Headers<'_>,
        body: Bytes,
        not_done: &[StatusCode],
    ) -> Result<bool, Error> {
        // Buckets with Object Lock require a checksum. Every S3-compatible server supports `Content-MD5`.
        let checksum = ("content-md5", STANDARD.encode(Md5::digest(&body)));
        let encryption = self
            .encryption
            .as_ref()
            .map_or_else(Vec::new, Encryption::headers);
        let headers = &[headers, &[checksum], &encryption].concat();
        let sign = |keys: &Credentials| signed(self.bucket.put_object(Some(keys), key), headers);
        let answer = self.send(Method::PUT, sign, headers, body).await?;
        match answer.status {
            status if status.is_success() => Ok(true),
            status if not_done.contains(&status) => Ok(false),
            _ => Err(self.refused("write", key, &answer)),
        }
    }

    /// Deletes an object. A missing object is not an error.
    pub(crate) async fn delete(&self, key: &str) -> Result<(), Error> {
        let sign = |keys: &Credentials| signed(self.bucket.delete_object(Some(keys), key), &[]);
        let answer = self.send(Method::DELETE, sign, &[], Bytes::new()).await?;
        let gone =
            answer.status == StatusCode::NOT_FOUND && answer.code().as_deref() == Some("NoSuchKey");
        if answer.status.is_success() || gone {
            Ok(())
        } else {
            Err(self.refused("delete", key, &answer))
        }
    }

    /// The error for a refused request, with advice for known error codes.
    fn refused(&self, verb: &str, key: &str, answer: &Answer) -> Error {
        let bucket = self.bucket.name();
        let endpoint = &self.endpoint;
        let status = answer.status.as_u16();
        let place = answer.right_place();
        let message = answer.text("Message").map_or_else(String::new, |text| {
            let text: String = text.chars().take(MESSAGE_CHARS_MAX).collect();
            format!(": {text:?}")
        });
        let explanation = match answer.code().as_deref() {
            Some("NoSuchBucket") => format!(
                "there is no bucket {bucket:?} at {endpoint}: create it, or use another one"
            ),
            Some("NoSuchKey") => {
                format!("there is no object {key:?} in the bucket {bucket:?} at {endpoint}")
            }
            Some(
                code @ ("InvalidAccessKeyId"
                | "SignatureDoesNotMatch"
                | "AccessDenied"
                | "ExpiredToken"
                | "InvalidToken"),
            ) => format!(
                "the S3 server at {endpoint} does not allow these credentials to {verb} s3://{bucket}/{key} ({status} \
                 {code}{message}): check {}{}",
                self.credentials.to_check(),
                self.encryption_advice(verb, code)
            ),
            Some(
                code @ ("PermanentRedirect"
                | "TemporaryRedirect"
                | "AuthorizationHeaderMalformed"
                | "AuthorizationQueryParametersError"),
            ) if place.is_some() || code.ends_with("Redirect") => {
                let region = self.bucket.region();
                let place = place.map_or_else(String::new, |place| format!(" ({place})"));
                format!(
                    "the bucket {bucket:?} is not in the region {region:?} but in another one{place}: set AWS_REGION or \
                     -aws-s3-region to it ({status} {code} from {endpoint})"
                )
            }
            Some(code @ ("RequestTimeTooSkewed" | "RequestExpired")) => format!(
                "the clock of this machine differs too much from that of the S3 server at {endpoint} ({status} {code}): \
                 correct it, for example with NTP"
            ),
            Some(code) => format!(
                "the S3 server at {endpoint} refused to {verb} s3://{bucket}/{key}: {status} {code}{message}"
            ),
            None if answer.status.is_server_error() => format!(
                "the S3 server at {endpoint} failed to {verb} s3://{bucket}/{key}: {status}"
            ),
            None => format!(
                "{endpoint} answered {status} when asked to {verb} s3://{bucket}/{key}: is it an S3 server?"
            ),
        };
        Error::Refused {
            explanation,
            attempts: answer.attempts,
        }
    }

    /// Additional advice for a denied write. It is needed because S3 reports a violation of the bucket's encryption policy with
    /// the same error as a missing permission.
    fn encryption_advice(&self, verb: &str, code: &str) -> &'static str {
        if (verb, code) != ("write", "AccessDenied") {
            return "";
        }
        match self.encryption {
            None => "; also check whether the bucket demands server-side encryption",
            Some(Encryption::Aes256) => {
                "; also check whether the bucket demands encryption with KMS"
            }
            Some(Encryption::Kms(_)) => {
                "; also check the KMS key, and the permissions kms:GenerateDataKey and kms:Decrypt"
            }
        }
    }

    /// Sends a request, and retries until the response is final or the retry time is over. `sign` returns the signed URL.
    async fn send(
        &self,
        method: Method,
        sign: impl Fn(&Credentials) -> Url,
        headers: Headers<'_>,
        body: Bytes,
    ) -> Result<Answer, Error> {
        let attempt = || async {
            // Fetch the credentials for each attempt, because temporary credentials may expire between attempts.
            let credentials = self.credentials.current(&self.retries).await;
            let url = sign(&credentials.map_err(NoAnswer::without_credentials)?);
            self.transport
                .send(&self.endpoint, &method, &url, headers, body.clone())
                .await
        };
        Ok(self.retries.run(attempt).await?)
    }
}

/// The signed URL of a request with these headers.
fn signed<'a>(mut action: impl S3Action<'a>, headers: Headers<'_>) -> Url {
    for (name, value) in headers {
        action.headers_mut().insert(*name, value.clone());
    }
    action.sign(TIME_MAX)
}

#[cfg(test)]
mod tests {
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
}
