//! A minimal S3 client that keeps objects in memory.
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

use crate::destination::File;
use agent_client::escape_path;
use agent_cloud::aws::amazon;
use agent_cloud::aws::credentials::{self, Provider, Purpose};
pub use agent_cloud::retries::Retries;
use agent_cloud::retries::after;
use agent_cloud::transport::{Answer, Headers, NoAnswer, TIME_MAX, Transport, xml_text};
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
    Refused {
        status: StatusCode,
        explanation: String,
        attempts: u32,
    },
    #[error("{endpoint} answered with an incomplete list of {url}: is it an S3 server?")]
    Listing { endpoint: String, url: String },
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

    /// Gets the first `bytes` of an object that is not empty.
    pub(crate) async fn get_start(&self, key: &str, bytes: usize) -> Result<Bytes, Error> {
        let headers = &[("range", format!("bytes=0-{}", bytes - 1))];
        let sign = |keys: &Credentials| signed(self.bucket.get_object(Some(keys), key), headers);
        let answer = self.send(Method::GET, sign, headers, Bytes::new()).await?;
        match answer.status {
            StatusCode::OK | StatusCode::PARTIAL_CONTENT => {
                Ok(answer.body.slice(..bytes.min(answer.body.len())))
            }
            _ => Err(self.refused("read", key, &answer)),
        }
    }

    /// Lists the objects directly below `prefix`.
    pub(crate) async fn files(&self, prefix: &str) -> Result<Vec<File>, Error> {
        let incomplete = || Error::Listing {
            endpoint: self.endpoint.clone(),
            url: self.url(prefix),
        };
        let mut files = Vec::new();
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
            if !body.contains("ListBucketResult") {
                return Err(incomplete());
            }
            for object in body.split("<Contents>").skip(1) {
                files.push(listed_file(object).ok_or_else(incomplete)?);
            }

            let is_truncated = answer.text("IsTruncated").as_deref() == Some("true");
            match answer.text("NextContinuationToken") {
                Some(token) if next.as_ref() != Some(&token) => next = Some(token),
                _ if is_truncated => return Err(incomplete()),
                _ => break,
            }
        }
        // Consoles create a folder as an object whose key is the prefix.
        files.retain(|file| !file.name.is_empty());
        Ok(files)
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
            status: answer.status,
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

/// Parses the elements of one object in a listing.
fn listed_file(xml: &str) -> Option<File> {
    let key = xml_text(xml, "Key")?;
    Some(File {
        name: key.rsplit('/').next()?.to_owned(),
        size: xml_text(xml, "Size")?.parse().ok()?,
        modified: xml_text(xml, "LastModified").and_then(|time| time.parse().ok()),
    })
}

/// The signed URL of a request with these headers.
fn signed<'a>(mut action: impl S3Action<'a>, headers: Headers<'_>) -> Url {
    for (name, value) in headers {
        action.headers_mut().insert(*name, value.clone());
    }
    action.sign(TIME_MAX)
}

#[cfg(test)]
mod tests;
