//! `provider=aws`: the instances of EC2 or the tasks of ECS that have a tag.

use std::net::IpAddr;

use hyper::Method;
use serde::Deserialize;
use url::Url;

use crate::api::{self, Context};
use crate::transport::{Answer, Headers, NoAnswer};
use crate::{Arguments, ArgumentsError};
use credentials::{Provider, Purpose};
use instance::InstanceMetadata;

pub mod credentials;
mod ec2;
mod ecs;
mod instance;
mod signature;
#[cfg(test)]
mod tests;

/// Why the instances or tasks cannot be listed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An argument is invalid.
    #[error(transparent)]
    Arguments(#[from] ArgumentsError),
    /// `tag_key` is missing.
    #[error("set tag_key and tag_value to the tag of the servers")]
    NoTag,
    /// The region from this source is invalid.
    #[error("{0} must be a name such as eu-west-1")]
    ParseRegion(&'static str),
    /// Neither the metadata nor the environment has the region.
    #[error("the region is unknown, set region=REGION: {0}")]
    FindRegion(#[source] Box<Error>),
    /// There are no credentials.
    #[error(transparent)]
    Credentials(#[from] credentials::Error),
    /// The instance metadata cannot be read.
    #[error(transparent)]
    Metadata(#[from] instance::Error),
    /// The credentials cannot be sent in a header.
    #[error(
        "cannot sign the request, check the access key and the session token for line breaks: {0}"
    )]
    Sign(#[source] aws_sigv4::http_request::SigningError),
    /// A request has no usable response.
    #[error(transparent)]
    Request(#[from] api::Error),
    /// This `SERVICE:ACTION` was refused.
    #[error("{0} failed: {1}")]
    Call(String, #[source] api::Error),
}

/// The arguments of `provider=aws`.
pub(crate) struct Search {
    region: Option<String>,
    tag: Tag,
    service: Service,
    keys: Option<rusty_s3::Credentials>,
    endpoint: Option<Url>,
}

struct Tag {
    key: String,
    value: String,
}

enum Service {
    Ec2(ec2::AddressType),
    Ecs {
        cluster: Option<String>,
        family: Option<String>,
    },
}

impl Search {
    pub(crate) fn new(
        mut arguments: Arguments,
        warnings: &mut Vec<&'static str>,
    ) -> Result<Self, Error> {
        let region = arguments
            .take("region")
            .map(|text| region("region", &text))
            .transpose()?;
        let key = arguments.take("tag_key");
        let value = arguments.take("tag_value");
        let address_type = ec2::AddressType::parse(arguments.take("addr_type").as_deref());
        let cluster = arguments.take("ecs_cluster");
        let family = arguments.take("ecs_family");
        let service = arguments.take("service");
        let keys = arguments.take_pair("access_key_id", "secret_access_key");
        let token = arguments.take("session_token");
        let endpoint = arguments.take_endpoint()?;

        // Check for unknown arguments first, because a misspelled name also makes an argument appear missing.
        arguments.finish()?;
        let service = if service.as_deref() == Some("ecs") {
            if address_type != Some(ec2::AddressType::PrivateV4) {
                warnings.push("addr_type is ignored: service=ecs has only private_v4");
            }
            Service::Ecs { cluster, family }
        } else {
            if service.is_some_and(|name| name != "ec2") {
                warnings.push("service is ignored because it is neither ec2 nor ecs; using ec2");
            }
            if cluster.is_some() || family.is_some() {
                warnings.push("ecs_cluster and ecs_family are ignored: they need service=ecs");
            }
            if address_type.is_none() {
                warnings.push("addr_type is ignored, and private_v4 is used: it must be private_v4, public_v4 or public_v6");
            }
            Service::Ec2(address_type.unwrap_or(ec2::AddressType::PrivateV4))
        };

        let keys = match (keys, token) {
            (Ok(Some((key, secret))), token) => Some(credentials::credentials(key, secret, token)),
            (Ok(None), None) => None,
            _ => {
                warnings.push("the credentials are ignored, and the default ones are used: set both access_key_id and secret_access_key");
                None
            }
        };

        let key = key.ok_or(Error::NoTag)?;
        let tag = Tag {
            key,
            value: value.unwrap_or_default(),
        };
        Ok(Self {
            region,
            tag,
            service,
            keys,
            endpoint,
        })
    }

    pub(crate) async fn addresses(&self, context: &Context<'_>) -> Result<Vec<IpAddr>, Error> {
        let region = match &self.region {
            Some(region) => region.clone(),
            None => own_region(context).await?,
        };
        let credentials = match &self.keys {
            Some(keys) => Provider::fixed(keys.clone(), &context.transport),
            None => Provider::new(context.env, &region, &context.transport, Purpose::Discovery)?,
        };

        let service = match self.service {
            Service::Ec2(_) => "ec2",
            Service::Ecs { .. } => "ecs",
        };
        let url = match &self.endpoint {
            Some(url) => url.clone(),
            None => endpoint(context.env, service, &region)?,
        };
        let client = Client {
            context,
            credentials,
            url,
            service,
            region,
        };

        match &self.service {
            Service::Ec2(address_type) => ec2::addresses(&client, &self.tag, *address_type).await,
            Service::Ecs { cluster, family } => {
                ecs::addresses(&client, &self.tag, cluster.as_deref(), family.as_deref()).await
            }
        }
    }
}

/// Sends signed requests to one service in one region.
struct Client<'a> {
    context: &'a Context<'a>,
    credentials: Provider,
    url: Url,
    service: &'static str,
    region: String,
}

impl Client<'_> {
    /// Calls an action, which must succeed.
    async fn call(&self, action: &str, headers: Headers<'_>, body: &str) -> Result<Answer, Error> {
        let Context {
            transport, retries, ..
        } = self.context;
        let attempt = || async {
            let keys = self.credentials.current(retries).await;
            let keys = keys.map_err(NoAnswer::without_credentials)?;
            let scope = signature::Scope {
                service: self.service,
                region: &self.region,
                time: self.context.now(),
            };
            let headers = signature::sign_post(&keys, &scope, &self.url, headers, body)
                .map_err(|source| NoAnswer::without_credentials(Error::Sign(source)))?;
            api::ask(
                transport,
                Method::POST,
                &self.url,
                &headers,
                body.to_owned(),
                keys.token(),
            )
            .await
        };
        let answer = retries.run(attempt).await.map_err(api::Error::Send)?;
        api::successful(&self.url, answer)
            .map_err(|error| Error::Call(format!("{}:{action}", self.service), error))
    }
}

/// The region of this task or instance, as in go-discover. Falls back to the environment if there is no metadata.
async fn own_region(context: &Context<'_>) -> Result<String, Error> {
    let found = match (context.env)("ECS_CONTAINER_METADATA_URI_V4") {
        Some(url) => region_of_task(context, &url).await.map_err(Error::Request),
        None => {
            let metadata = InstanceMetadata::new(context.env, &context.transport);
            async {
                Ok(metadata?
                    .region(&context.retries.without_connects())
                    .await?)
            }
            .await
        }
    };
    let configured = || (context.env)("AWS_REGION").or_else(|| (context.env)("AWS_DEFAULT_REGION"));
    let found =
        found.or_else(|error| configured().ok_or_else(|| Error::FindRegion(Box::new(error))))?;
    region("the region of the metadata or of AWS_REGION", &found)
}

async fn region_of_task(context: &Context<'_>, url: &str) -> Result<String, api::Error> {
    #[derive(Deserialize)]
    struct Task {
        /// `arn:aws:ecs:REGION:ACCOUNT:task/...`
        #[serde(rename = "TaskARN")]
        arn: String,
    }
    let url = api::below(
        &api::http_url("ECS_CONTAINER_METADATA_URI_V4", url)?,
        &["task"],
        &[],
    );
    let answer = context
        .for_metadata()
        .send(Method::GET, &url, &[], "", None)
        .await?;
    let Task { arn } = api::json(&url, &answer)?;
    arn.split(':')
        .nth(3)
        .map(str::to_owned)
        .ok_or_else(|| api::unexpected(&url))
}

/// Checks a region, which becomes part of a host name.
fn region(name: &'static str, text: &str) -> Result<String, Error> {
    let is_valid = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    if (1..=63).contains(&text.len()) && text.bytes().all(is_valid) {
        Ok(text.to_owned())
    } else {
        Err(Error::ParseRegion(name))
    }
}

/// The URL of a service, honouring the environment variables of Amazon's SDKs.
fn endpoint(env: crate::Variables<'_>, service: &str, region: &str) -> Result<Url, api::Error> {
    let own = format!("AWS_ENDPOINT_URL_{}", service.to_ascii_uppercase());
    for name in [own.as_str(), "AWS_ENDPOINT_URL"] {
        if let Some(text) = env(name) {
            return api::http_url(name, &text);
        }
    }
    let url = match (
        is_true(env, "AWS_USE_DUALSTACK_ENDPOINT"),
        region.starts_with("cn-"),
    ) {
        (true, true) => format!("https://{service}.{region}.api.amazonwebservices.com.cn"),
        (true, false) => format!("https://{service}.{region}.api.aws"),
        (false, _) => amazon(service, region),
    };
    api::http_url("the endpoint of the region", &url)
}

fn is_true(env: crate::Variables<'_>, name: &str) -> bool {
    env(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

/// URL of a service of Amazon in a region.
pub fn amazon(service: &str, region: &str) -> String {
    let domain = match region.split('-').next() {
        Some("cn") => "amazonaws.com.cn",
        Some("eusc") => "amazonaws.eu",
        _ => "amazonaws.com",
    };
    format!("https://{service}.{region}.{domain}")
}
