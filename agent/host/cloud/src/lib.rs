//! Cloud API clients: instance discovery for `retry_join`, and AWS credentials, which S3 uses too.
//!
//! The providers take the same arguments as in HashiCorp's go-discover. Errors contain no secrets, so they can be logged.
//!
//! May use the group `host` and those below it: `cluster`, `data`, `client`, `base`.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use agent_env::{Clock, Net};

// The providers.
mod arguments;
pub mod aws;
mod azure;
mod gce;

// Code that the providers share.
mod api;
pub mod retries;
#[cfg(test)]
mod testing;
pub mod transport;

use api::Context;
pub use arguments::{Arguments, Error as ArgumentsError};
use retries::Retries;
use transport::Transport;

/// Time limit of one search, with all its pages and retries.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(60);

/// Finds an environment variable.
pub type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The trimmed value of a variable, unless it is empty. A value that was read from a file often has a byte-order mark or a
/// trailing newline.
pub fn variable(env: Variables<'_>, name: &str) -> Option<String> {
    let value = env(name)?;
    let value = value.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}');
    (!value.is_empty()).then(|| value.to_owned())
}

/// Why a search cannot be set up, or has failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The arguments of this provider are invalid.
    #[error("provider={0}: {1}")]
    Configure(String, #[source] Box<Error>),
    /// An error of `provider=aws`.
    #[error(transparent)]
    Aws(#[from] aws::Error),
    /// An error of `provider=azure`.
    #[error(transparent)]
    Azure(#[from] azure::Error),
    /// An error of `provider=gce`.
    #[error(transparent)]
    Gce(#[from] gce::Error),
    /// The search took too long.
    #[error("no result within {} s", SEARCH_TIME_MAX.as_secs())]
    TimedOut,
}

/// A cloud auto-join search: a provider, and the instances to select from it.
pub struct Search {
    cloud: Cloud,
    /// Warnings about arguments that are ignored, as go-discover ignores them.
    pub warnings: Vec<String>,
}

enum Cloud {
    Aws(aws::Search),
    Azure(azure::Search),
    Gce(gce::Search),
}

impl Search {
    /// Validates the arguments of a provider, without sending any request. Returns `None` if the provider is not `aws`, `azure`
    /// or `gce`.
    pub fn new(provider: &str, arguments: Arguments) -> Option<Result<Self, Error>> {
        let mut ignored = Vec::new();
        let cloud = match provider {
            "aws" => aws::Search::new(arguments, &mut ignored)
                .map(Cloud::Aws)
                .map_err(Error::Aws),
            "azure" => azure::Search::new(arguments, &mut ignored)
                .map(Cloud::Azure)
                .map_err(Error::Azure),
            "gce" => gce::Search::new(arguments)
                .map(Cloud::Gce)
                .map_err(Error::Gce),
            _ => return None,
        };
        let placed = |why: &str| format!("provider={provider}: {why}");
        let warnings = ignored.into_iter().map(placed).collect();
        Some(
            cloud
                .map(|cloud| Self { cloud, warnings })
                .map_err(|error| Error::Configure(provider.to_owned(), Box::new(error))),
        )
    }

    /// Queries the cloud API for the addresses of the matching instances.
    ///
    /// # Errors
    /// There are no credentials, or the API returns an error or does not respond.
    pub async fn addresses(
        &self,
        net: Arc<dyn Net>,
        clock: &dyn Clock,
        env: &(dyn Fn(&str) -> Option<String> + Sync),
    ) -> Result<Vec<IpAddr>, Error> {
        self.run(&Context {
            transport: Transport::new(net, env).limited(api::TIME_MAX, api::PAGE_BYTES_MAX),
            retries: Retries::DISCOVERY,
            clock,
            env: &|name| variable(env, name),
        })
        .await
    }

    async fn run(&self, context: &Context<'_>) -> Result<Vec<IpAddr>, Error> {
        let search = async {
            match &self.cloud {
                Cloud::Aws(search) => search.addresses(context).await.map_err(Error::Aws),
                Cloud::Azure(search) => search.addresses(context).await.map_err(Error::Azure),
                Cloud::Gce(search) => search.addresses(context).await.map_err(Error::Gce),
            }
        };
        let found = tokio::time::timeout(SEARCH_TIME_MAX, search).await;
        let mut found = found.map_err(|_| Error::TimedOut)??;
        // An instance can be on two pages if the list changes between them.
        found.sort_unstable();
        found.dedup();
        Ok(found)
    }
}
