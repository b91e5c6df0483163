//! The credentials for requests to S3, EC2 and ECS. The first available source is used: keys in the environment, a web identity
//! token from Kubernetes, the container credentials endpoint, keys in a profile, or the role of the EC2 instance.
//!
//! Why no library:
//! - aws-config 1.15 with aws-sigv4 is cheap enough. A program that links both takes 35 s more CPU time for a debug build (4 % of
//!   `make demo`), 2.0 MB more on disk (5 % of the agent) and 1.1 MB more idle memory (3 %). But aws-config breaks set-ups that
//!   work with Consul or 0.7.0: it has no IMDSv1, which a container needs behind a hop limit of 1, and it refuses a container's
//!   token file that ends in a newline, and credentials without an expiry. It also logs the refusals of STS, which may repeat the
//!   token. It reads files and the environment by itself, so no wrapper can correct this. Only aws-sigv4 is used.
//! - reqsign 4.0 sends the container's token to any URL, quotes refusals that may repeat it, requires an expiry, and prefers
//!   the token in the variable to the rotated one in the file. Its other sources need an adapter as long as the code that
//!   they replace, and 17 more crates. They read the region by IMDSv2 alone, do not fall back to IMDSv1 when the hop limit
//!   drops the token, take a comment in a profile as part of the key, and treat an unreadable profile file as empty.
//! - object_store 0.14 does not check the container's URL either, requires an expiry, reads no profiles, and brings reqwest
//!   and aws-lc.
//! - aws-creds 0.40 blocks in an HTTP client of its own, and has a fixed address for the instance metadata.

use jiff::{SignedDuration, Timestamp};
use rusty_s3::Credentials;
use serde::Deserialize;
use tokio::sync::Mutex;

use super::instance::{self, InstanceMetadata};
use crate::Variables;
use crate::retries::Retries;
use crate::transport::Transport;
use container::ContainerEndpoint;
use web_identity::WebIdentity;

mod container;
mod profile;
mod web_identity;

/// Credentials are renewed this long before they expire. Servers check them when a request begins, so the margin only has to
/// cover network latency and clock skew.
const RENEWED_BEFORE: SignedDuration = SignedDuration::from_mins(5);

/// What credentials are needed for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// Snapshots in S3. The EC2 instance's role is used only if explicitly enabled. Otherwise a Job that lacks its own
    /// credentials would upload the cluster's secrets with the credentials of its node.
    Snapshots,
    /// `retry_join`.
    Discovery,
}

impl Purpose {
    /// The feature that needs the credentials, as users write it.
    fn user(self) -> &'static str {
        match self {
            Purpose::Snapshots => "s3://",
            Purpose::Discovery => "provider=aws",
        }
    }
}

/// Why there are no credentials.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No source is set up.
    #[error("AWS_ACCESS_KEY_ID is not set, and {} needs credentials: set it and AWS_SECRET_ACCESS_KEY, or on EKS give a role to the pod's ServiceAccount, or on EC2 set AWS_EC2_METADATA_DISABLED=false", .0.user())]
    NoSource(Purpose),
    /// Only one of the two key variables is set, and this one is missing.
    #[error("{0} is not set, and {user} needs credentials", user = .1.user())]
    HalfKeys(&'static str, Purpose),
    /// Getting credentials with a web identity token from Kubernetes failed.
    #[error(transparent)]
    WebIdentity(#[from] web_identity::Error),
    /// Getting credentials from the container's endpoint failed.
    #[error(transparent)]
    Container(#[from] container::Error),
    /// The profile cannot be used.
    #[error(transparent)]
    Profile(#[from] profile::Error),
    /// The instance metadata cannot be used.
    #[error(transparent)]
    Metadata(#[from] instance::Error),
    /// Getting credentials for the instance's role failed.
    #[error(
        "no credentials: give the instance a role, or set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY: {0}"
    )]
    InstanceRole(#[source] instance::Error),
}

/// Provides the credentials for each request.
pub struct Provider {
    source: Source,
    transport: Transport,
    /// The most recent temporary credentials from the source.
    issued: Mutex<Option<Temporary>>,
}

enum Source {
    Keys(Credentials),
    WebIdentity(WebIdentity),
    Container(ContainerEndpoint),
    /// The name and keys of a profile.
    Profile(String, Credentials),
    Instance(InstanceMetadata),
}

/// Temporary credentials with their expiry.
pub(super) struct Temporary {
    credentials: Credentials,
    /// `None` if the credentials do not expire.
    expires: Option<Timestamp>,
}

impl Temporary {
    fn is_current(&self, now: Timestamp) -> bool {
        self.expires
            .is_none_or(|end| end.duration_since(now) > RENEWED_BEFORE)
    }
}

/// The JSON credentials that the container endpoint and the instance metadata service return.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Issued {
    access_key_id: String,
    secret_access_key: String,
    token: Option<String>,
    expiration: Option<Timestamp>,
}

impl From<Issued> for Temporary {
    fn from(issued: Issued) -> Self {
        let token = issued.token.filter(|token| !token.is_empty());
        Self {
            credentials: credentials(issued.access_key_id, issued.secret_access_key, token),
            expires: issued.expiration,
        }
    }
}

impl Source {
    fn choose(
        env: Variables<'_>,
        region: &str,
        transport: &Transport,
        purpose: Purpose,
    ) -> Result<Self, Error> {
        let session = match purpose {
            Purpose::Snapshots => "consul-snapshot",
            Purpose::Discovery => "consul-agent",
        };

        let missing = |name| Error::HalfKeys(name, purpose);
        match (env("AWS_ACCESS_KEY_ID"), env("AWS_SECRET_ACCESS_KEY")) {
            (Some(key), Some(secret)) => {
                return Ok(Self::Keys(credentials(
                    key,
                    secret,
                    env("AWS_SESSION_TOKEN"),
                )));
            }
            (Some(_), None) => return Err(missing("AWS_SECRET_ACCESS_KEY")),
            (None, Some(_)) => return Err(missing("AWS_ACCESS_KEY_ID")),
            (None, None) => {}
        }

        if let Some(role) = WebIdentity::new(env, region, session)? {
            return Ok(Self::WebIdentity(role));
        }
        // The manual promises the container endpoint before profiles, although Amazon's SDKs do the opposite.
        if let Some(endpoint) = ContainerEndpoint::new(env)? {
            return Ok(Self::Container(endpoint));
        }
        if let Some((name, keys)) = profile::keys(env)? {
            return Ok(Self::Profile(name, keys));
        }

        let is_allowed = match env(instance::DISABLED) {
            Some(disabled) => disabled.eq_ignore_ascii_case("false"),
            None => purpose == Purpose::Discovery,
        };
        if is_allowed {
            Ok(Self::Instance(InstanceMetadata::new(env, transport)?))
        } else {
            Err(Error::NoSource(purpose))
        }
    }
}

impl Provider {
    /// Chooses the source from environment variables, without sending any request. `env` must omit empty variables.
    ///
    /// # Errors
    /// There is no source, or its settings are wrong.
    pub fn new(
        env: Variables<'_>,
        region: &str,
        transport: &Transport,
        purpose: Purpose,
    ) -> Result<Self, Error> {
        Ok(Self::of(
            Source::choose(env, region, transport, purpose)?,
            transport,
        ))
    }

    pub(super) fn fixed(keys: Credentials, transport: &Transport) -> Self {
        Self::of(Source::Keys(keys), transport)
    }

    fn of(source: Source, transport: &Transport) -> Self {
        Self {
            source,
            transport: transport.clone(),
            issued: Mutex::new(None),
        }
    }

    /// The credentials for a request that is sent now.
    ///
    /// # Errors
    /// The source fails to issue credentials.
    pub async fn current(&self, retries: &Retries) -> Result<Credentials, Error> {
        let mut issued = self.issued.lock().await;
        if let Some(known) = issued.as_ref()
            && known.is_current(Timestamp::now())
        {
            return Ok(known.credentials.clone());
        }
        let new = match &self.source {
            Source::Keys(keys) | Source::Profile(_, keys) => return Ok(keys.clone()),
            Source::WebIdentity(role) => role.assume(&self.transport, retries).await?,
            Source::Container(endpoint) => endpoint.read(&self.transport.direct(), retries).await?,
            Source::Instance(metadata) => metadata
                .credentials(retries)
                .await
                .map_err(Error::InstanceRole)?,
        };
        Ok(issued.insert(new).credentials.clone())
    }

    /// What a user has to check when S3 refuses the credentials.
    pub fn to_check(&self) -> String {
        match &self.source {
            Source::Keys(_) => {
                "AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and their permissions".to_owned()
            }
            Source::WebIdentity(role) => {
                format!("the permissions of the role {} (AWS_ROLE_ARN)", role.arn)
            }
            Source::Container(endpoint) => {
                format!("the permissions of the role behind {}", endpoint.variable)
            }
            Source::Profile(name, _) => {
                format!("the keys of the AWS profile {name:?} and their permissions")
            }
            Source::Instance(_) => "the permissions of the instance's role".to_owned(),
        }
    }
}

pub(super) fn credentials(key: String, secret: String, token: Option<String>) -> Credentials {
    match token {
        Some(token) => Credentials::new_with_token(key, secret, token),
        None => Credentials::new(key, secret),
    }
}

#[cfg(test)]
mod tests;
