//! The metadata service of an EC2 instance (IMDS): its region, and the credentials of its role.

use hyper::Method;
use serde::Deserialize;
use url::Url;

use super::credentials::{Issued, Temporary};
use super::is_true;
use crate::Variables;
use crate::api::{self, ask};
use crate::retries::Retries;
use crate::transport::{Answer, Stage, Transport};

/// Variable with the URL of the service.
pub(super) const ENDPOINT: &str = "AWS_EC2_METADATA_SERVICE_ENDPOINT";
/// Variable that disables use of the metadata service.
pub(super) const DISABLED: &str = "AWS_EC2_METADATA_DISABLED";

/// Why the metadata cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{DISABLED} forbids reading the instance metadata")]
    Disabled,
    #[error("the instance has no role")]
    NoRole,
    #[error(transparent)]
    Request(#[from] api::Error),
}

/// The metadata service.
pub(super) struct InstanceMetadata {
    transport: Transport,
    url: Url,
    /// Whether to fall back to IMDSv1 when no session token can be obtained.
    allows_v1: bool,
}

impl InstanceMetadata {
    /// Reads the variables of Amazon's SDKs. Sends nothing.
    pub(super) fn new(env: Variables<'_>, transport: &Transport) -> Result<Self, Error> {
        if is_true(env, DISABLED) {
            return Err(Error::Disabled);
        }
        let mode = env("AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE");
        let default = if mode.is_some_and(|mode| mode.eq_ignore_ascii_case("ipv6")) {
            "http://[fd00:ec2::254]"
        } else {
            "http://169.254.169.254"
        };
        Ok(Self {
            transport: api::for_metadata(transport),
            url: api::http_url(ENDPOINT, env(ENDPOINT).as_deref().unwrap_or(default))?,
            allows_v1: !is_true(env, "AWS_EC2_METADATA_V1_DISABLED"),
        })
    }

    pub(super) async fn region(&self, retries: &Retries) -> Result<String, Error> {
        #[derive(Deserialize)]
        struct Identity {
            region: String,
        }
        let token = self.session_token(retries).await?;
        let answer = self
            .get(
                retries,
                &["latest", "dynamic", "instance-identity", "document"],
                token.as_deref(),
            )
            .await?;
        Ok(api::json::<Identity>(&self.url, &answer)?.region)
    }

    pub(super) async fn credentials(&self, retries: &Retries) -> Result<Temporary, Error> {
        let token = self.session_token(retries).await?;
        let path = |role| ["latest", "meta-data", "iam", "security-credentials", role];
        let roles = self.get(retries, &path(""), token.as_deref()).await?;
        let roles = String::from_utf8_lossy(&roles.body).into_owned();
        let role = roles.split_whitespace().next().ok_or(Error::NoRole)?;
        let answer = self.get(retries, &path(role), token.as_deref()).await?;
        Ok(api::json::<Issued>(&self.url, &answer)?.into())
    }

    /// Gets the IMDSv2 session token. As in Amazon's SDKs, returns `None` if the service does not support tokens or if its
    /// response is lost. In containers, the hop limit can drop that response.
    async fn session_token(&self, retries: &Retries) -> Result<Option<String>, api::Error> {
        let url = api::below(&self.url, &["latest", "api", "token"], &[]);
        let headers = [("x-aws-ec2-metadata-token-ttl-seconds", "300".to_owned())];
        let attempt = || {
            ask(
                &self.transport,
                Method::PUT,
                &url,
                &headers,
                String::new(),
                None,
            )
        };
        let answer = match attempt().await {
            Err(error) if error.stage == Stage::Connected && self.allows_v1 => return Ok(None),
            first if retries.is_temporary(&first) => retries.run(attempt).await?,
            first => first?,
        };
        if self.allows_v1 && matches!(answer.status.as_u16(), 403..=405) {
            return Ok(None);
        }
        let answer = api::successful(&url, answer)?;
        Ok(Some(
            String::from_utf8_lossy(&answer.body).trim().to_owned(),
        ))
    }

    async fn get(
        &self,
        retries: &Retries,
        path: &[&str],
        token: Option<&str>,
    ) -> Result<Answer, api::Error> {
        let url = api::below(&self.url, path, &[]);
        let headers =
            Vec::from_iter(token.map(|token| ("x-aws-ec2-metadata-token", token.to_owned())));
        let attempt = || {
            ask(
                &self.transport,
                Method::GET,
                &url,
                &headers,
                String::new(),
                token,
            )
        };
        api::successful(&url, retries.run(attempt).await?)
    }
}
