//! Credentials of a role, from Amazon's Security Token Service (STS), for a token that Kubernetes gives to a pod. On EKS,
//! this is called IRSA ("IAM roles for service accounts"), and a webhook sets the variables in the pod.

use hyper::Method;
use jiff::Timestamp;
use url::Url;
use url::form_urlencoded::Serializer;

use super::{Temporary, credentials};
use crate::Variables;
use crate::api::{self, ask, http_url, read_token, refusal, server};
use crate::aws::amazon;
use crate::retries::Retries;
use crate::transport::{Answer, NoAnswer, Transport};

/// Regions in which `AWS_STS_REGIONAL_ENDPOINTS=legacy` selects the global endpoint. Amazon's SDKs have the same list.
const GLOBAL_REGIONS: [&str; 15] = [
    "ap-northeast-1",
    "ap-south-1",
    "ap-southeast-1",
    "ap-southeast-2",
    "ca-central-1",
    "eu-central-1",
    "eu-north-1",
    "eu-west-1",
    "eu-west-2",
    "eu-west-3",
    "sa-east-1",
    "us-east-1",
    "us-east-2",
    "us-west-1",
    "us-west-2",
];

/// Why the role gives no credentials.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("AWS_ROLE_ARN is not set, and AWS_WEB_IDENTITY_TOKEN_FILE needs a role to assume")]
    NoRole,
    #[error("{url:?} cannot be used, check the region: {source}")]
    ParseUrl {
        url: String,
        source: url::ParseError,
    },
    #[error(
        "cannot assume the role {arn} (AWS_ROLE_ARN) with the token in {token_file} (AWS_WEB_IDENTITY_TOKEN_FILE): {source}"
    )]
    Assume {
        arn: String,
        token_file: String,
        source: Box<Error>,
    },
    #[error(transparent)]
    Request(#[from] api::Error),
    #[error("{0}; check the role's trust policy")]
    Denied(#[source] api::Error),
    #[error("the answer of {server} has no {element}")]
    Decode {
        server: String,
        element: &'static str,
    },
    #[error("the Expiration {0:?} in the STS response is not a timestamp")]
    ParseExpiration(String),
}

/// A role, and the file with the token for assuming it.
pub(super) struct WebIdentity {
    pub(super) arn: String,
    token_file: String,
    session: String,
    url: Url,
}

impl WebIdentity {
    /// Reads the settings. Returns `None` if no token file is set. `session` is the default session name, which appears in
    /// Amazon's logs.
    pub(super) fn new(
        env: Variables<'_>,
        service_region: &str,
        session: &str,
    ) -> Result<Option<Self>, Error> {
        let Some(token_file) = env("AWS_WEB_IDENTITY_TOKEN_FILE") else {
            return Ok(None);
        };
        let arn = env("AWS_ROLE_ARN").ok_or(Error::NoRole)?;
        Ok(Some(Self {
            arn,
            token_file,
            session: env("AWS_ROLE_SESSION_NAME").unwrap_or_else(|| session.to_owned()),
            url: url(env, service_region)?,
        }))
    }

    /// Gets credentials of the role.
    pub(super) async fn assume(
        &self,
        transport: &Transport,
        retries: &Retries,
    ) -> Result<Temporary, Error> {
        let answer = retries.run(|| self.send(transport)).await;
        let issued = answer
            .map_err(|error| Error::Request(error.into()))
            .and_then(|answer| self.issued(&answer));
        issued.map_err(|error| Error::Assume {
            arn: self.arn.clone(),
            token_file: self.token_file.clone(),
            source: Box::new(error),
        })
    }

    async fn send(&self, transport: &Transport) -> Result<Answer, NoAnswer> {
        let token = read_token(&self.token_file).map_err(NoAnswer::without_credentials)?;
        let body = Serializer::new(String::new())
            .append_pair("Action", "AssumeRoleWithWebIdentity")
            .append_pair("Version", "2011-06-15")
            .append_pair("RoleArn", &self.arn)
            .append_pair("RoleSessionName", &self.session)
            .append_pair("WebIdentityToken", &token)
            .finish();
        let form = "application/x-www-form-urlencoded".to_owned();
        let headers = [("content-type", form)];
        ask(
            transport,
            Method::POST,
            &self.url,
            &headers,
            body,
            Some(&token),
        )
        .await
    }

    fn issued(&self, answer: &Answer) -> Result<Temporary, Error> {
        if !answer.status.is_success() {
            let code = answer.text("Code");
            let message = answer.text("Message");
            let error = refusal(&self.url, answer, code.as_deref(), message.as_deref());
            return Err(match code.as_deref() {
                Some("AccessDenied") => Error::Denied(error),
                _ => Error::Request(error),
            });
        }

        let part = |element: &'static str| {
            let found = answer.text(element);
            found.ok_or_else(|| Error::Decode {
                server: server(&self.url),
                element,
            })
        };
        let expires = part("Expiration")?;
        let expires: Timestamp = expires
            .parse()
            .map_err(|_| Error::ParseExpiration(expires))?;
        let key = part("AccessKeyId")?;
        let secret = part("SecretAccessKey")?;
        Ok(Temporary {
            credentials: credentials(key, secret, Some(part("SessionToken")?)),
            expires: Some(expires),
        })
    }
}

/// URL of the token service.
fn url(env: Variables<'_>, service_region: &str) -> Result<Url, Error> {
    for name in ["AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL"] {
        if let Some(text) = env(name) {
            return Ok(http_url(name, &text)?);
        }
    }
    let region = env("AWS_REGION").or_else(|| env("AWS_DEFAULT_REGION"));
    let region = region.as_deref().unwrap_or(service_region);
    let is_legacy = env("AWS_STS_REGIONAL_ENDPOINTS").as_deref() == Some("legacy");
    let url = if is_legacy && GLOBAL_REGIONS.contains(&region) {
        "https://sts.amazonaws.com".to_owned()
    } else {
        amazon("sts", region)
    };
    Url::parse(&url).map_err(|source| Error::ParseUrl { url, source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sts_endpoint_depends_on_the_region() {
        let found = |set: &[(&str, &str)]| {
            let env = |name: &str| {
                let found = set.iter().find(|(known, _)| *known == name);
                found.map(|(_, value)| (*value).to_owned())
            };
            url(&env, "us-gov-west-1").map(String::from)
        };
        let legacy = ("AWS_STS_REGIONAL_ENDPOINTS", "legacy");
        let regional = ("AWS_STS_REGIONAL_ENDPOINTS", "regional");
        let own = ("AWS_ENDPOINT_URL_STS", "http://127.0.0.1:9/sts");
        let cases: [(&[(&str, &str)], &str); 8] = [
            (&[], "https://sts.us-gov-west-1.amazonaws.com/"),
            (
                &[("AWS_DEFAULT_REGION", "eu-west-1")],
                "https://sts.eu-west-1.amazonaws.com/",
            ),
            (
                &[
                    ("AWS_DEFAULT_REGION", "eu-west-1"),
                    ("AWS_REGION", "cn-north-1"),
                ],
                "https://sts.cn-north-1.amazonaws.com.cn/",
            ),
            (
                &[("AWS_REGION", "eu-west-1"), regional],
                "https://sts.eu-west-1.amazonaws.com/",
            ),
            (
                &[("AWS_REGION", "eu-west-1"), legacy],
                "https://sts.amazonaws.com/",
            ),
            (
                &[("AWS_REGION", "eu-south-1"), legacy],
                "https://sts.eu-south-1.amazonaws.com/",
            ),
            (
                &[("AWS_ENDPOINT_URL", "https://minio:9000")],
                "https://minio:9000/",
            ),
            (
                &[("AWS_ENDPOINT_URL", "https://minio:9000"), own],
                "http://127.0.0.1:9/sts",
            ),
        ];
        for (set, wanted) in cases {
            assert_eq!(found(set).expect(wanted), wanted, "{set:?}");
        }
        for wrong in ["minio:9000", "minio", "ftp://minio"] {
            let said = found(&[("AWS_ENDPOINT_URL_STS", wrong)])
                .expect_err(wrong)
                .to_string();
            assert!(
                said.starts_with("AWS_ENDPOINT_URL_STS is not a URL"),
                "{said}"
            );
        }
    }
}
