//! `provider=azure`: the network interfaces that have a tag, or those of a virtual machine scale set.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::Deserialize;
use url::Url;

use crate::api::{self, Context, PAGES_MAX};
use crate::{Arguments, ArgumentsError};
use credentials::Identity;

mod credentials;
#[cfg(test)]
mod tests;

/// Azure Resource Manager in the public cloud.
const ENDPOINT: &str = "https://management.azure.com";

/// Why the network interfaces cannot be listed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Arguments(#[from] ArgumentsError),
    #[error("set either tag_name and tag_value, or resource_group and vm_scale_set")]
    NoSelection,
    #[error("set subscription_id, or the environment variable ARM_SUBSCRIPTION_ID")]
    NoSubscription,
    #[error(transparent)]
    Credentials(#[from] credentials::Error),
    #[error(transparent)]
    Request(#[from] api::Error),
    #[error("cannot list network interfaces: {0}")]
    List(#[source] api::Error),
    #[error("{server} links to another server for its next page: check endpoint")]
    NextPage { server: String },
}

/// The arguments of `provider=azure`.
pub(crate) struct Search {
    subscription: Option<String>,
    identity: Identity,
    selection: Selection,
    endpoint: Url,
}

enum Selection {
    Tag { name: String, value: String },
    ScaleSet { group: String, name: String },
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Page {
    value: Vec<Interface>,
    next_link: Option<String>,
}

#[derive(Deserialize)]
struct Interface {
    tags: Option<BTreeMap<String, Option<String>>>,
    properties: Option<Properties>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Properties {
    ip_configurations: Option<Vec<IpConfiguration>>,
}

#[derive(Deserialize)]
struct IpConfiguration {
    properties: Option<IpProperties>,
}

#[derive(Deserialize)]
struct IpProperties {
    #[serde(rename = "privateIPAddress")]
    address: Option<String>,
}

impl Search {
    pub(crate) fn new(
        mut arguments: Arguments,
        warnings: &mut Vec<&'static str>,
    ) -> Result<Self, Error> {
        let subscription = arguments.take("subscription_id");
        let identity = Identity {
            tenant: arguments.take("tenant_id"),
            client: arguments.take("client_id"),
            secret: arguments.take("secret_access_key"),
        };
        let tag = arguments.take_pair("tag_name", "tag_value");
        let scale_set = arguments.take_pair("resource_group", "vm_scale_set");
        let telemetry = arguments.take("msft_telemetry_opt_in");
        let endpoint = arguments.take_endpoint()?;
        arguments.finish()?;

        if telemetry.is_some_and(|text| !text.eq_ignore_ascii_case("false")) {
            warnings.push("msft_telemetry_opt_in is ignored: this agent sends no telemetry");
        }
        let selection = match (tag?, scale_set?) {
            (Some((name, value)), None) => Selection::Tag { name, value },
            (None, Some((group, name))) => Selection::ScaleSet { group, name },
            _ => return Err(Error::NoSelection),
        };
        let endpoint = endpoint.map_or_else(|| api::http_url("endpoint", ENDPOINT), Ok)?;
        let endpoint = api::confidential("endpoint", endpoint)?;
        Ok(Self {
            subscription,
            identity,
            selection,
            endpoint,
        })
    }

    pub(crate) async fn addresses(&self, context: &Context<'_>) -> Result<Vec<IpAddr>, Error> {
        let subscription = self
            .subscription
            .clone()
            .or_else(|| (context.env)("ARM_SUBSCRIPTION_ID"));
        let subscription = subscription.ok_or(Error::NoSubscription)?;
        let token = self
            .identity
            .access_token(context, &api::server(&self.endpoint))
            .await?;

        let mut url = self.first_page(&subscription);
        let mut addresses = Vec::new();
        for _ in 0..PAGES_MAX {
            let page = context.get::<Page>(&url, &token).await;
            let page = page.map_err(Error::List)?;
            let selected = page
                .value
                .into_iter()
                .filter(|interface| self.selects(interface));
            let configurations = selected
                .filter_map(|interface| interface.properties?.ip_configurations)
                .flatten();
            addresses.extend(configurations.filter_map(|configuration| {
                configuration.properties?.address?.parse::<IpAddr>().ok()
            }));
            let Some(next) = page.next_link.filter(|next| !next.is_empty()) else {
                return Ok(addresses);
            };
            // Follow only links to the same origin, because the request carries the token.
            let next = Url::parse(&next)
                .ok()
                .filter(|next| next.origin() == url.origin());
            url = next.ok_or_else(|| Error::NextPage {
                server: api::server(&url),
            })?;
        }
        Err(api::too_many_pages(&url).into())
    }

    fn first_page(&self, subscription: &str) -> Url {
        let base = api::below(&self.endpoint, &["subscriptions", subscription], &[]);
        let (path, version): (&[&str], _) = match &self.selection {
            Selection::Tag { .. } => (
                &["providers", "Microsoft.Network", "networkInterfaces"],
                "2022-01-01",
            ),
            Selection::ScaleSet { group, name } => (
                &[
                    "resourceGroups",
                    group,
                    "providers",
                    "Microsoft.Compute",
                    "virtualMachineScaleSets",
                    name,
                    "networkInterfaces",
                ],
                "2018-10-01",
            ),
        };
        api::below(&base, path, &[("api-version", version)])
    }

    fn selects(&self, interface: &Interface) -> bool {
        let Selection::Tag { name, value } = &self.selection else {
            return true;
        };
        // In Azure, tag names are case-insensitive, but tag values are not.
        let mut tags = interface.tags.iter().flatten();
        tags.any(|(own, text)| own.eq_ignore_ascii_case(name) && text.as_ref() == Some(value))
    }
}
