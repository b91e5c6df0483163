//! `provider=gce`: the instances of Google Compute Engine that have a network tag or a label.

use std::collections::BTreeMap;
use std::net::IpAddr;

use futures::{StreamExt as _, TryStreamExt as _};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use url::Url;

use crate::api::{self, Context, PAGES_MAX};
use crate::{Arguments, ArgumentsError};

mod credentials;
#[cfg(test)]
mod tests;

const ENDPOINT: &str = "https://compute.googleapis.com";

/// Number of zones that are listed concurrently. There are more than a hundred zones.
const ZONES_AT_ONCE: usize = 8;

/// The parts of a list of instances that are read. A whole instance has several kilobytes.
const INSTANCE_FIELDS: &str =
    "items(status,labels,tags/items,networkInterfaces/networkIP),nextPageToken";

/// Why the instances cannot be listed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Arguments(#[from] ArgumentsError),
    #[error("set tag_value, or label_key and label_value")]
    NoSelection,
    #[error("label_key and label_value can have only letters, digits, - and _")]
    ParseLabel,
    #[error(transparent)]
    Endpoint(#[from] api::Error),
    #[error(transparent)]
    Credentials(#[from] credentials::Error),
    #[error("compute.zones.list failed: {0}")]
    ListZones(#[source] api::Error),
    #[error("zone_pattern matches no zone: it must match a whole name, as us-west1-.* does")]
    NoZone,
    #[error("compute.instances.list failed in {zone}: {source}")]
    ListInstances { zone: String, source: api::Error },
}

/// The arguments of `provider=gce`.
pub(crate) struct Search {
    project: Option<String>,
    zone_pattern: Option<String>,
    tag: Option<String>,
    label: Option<(String, String)>,
    credentials_file: Option<String>,
    endpoint: Url,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Page<T> {
    #[serde(default = "Vec::new")]
    items: Vec<T>,
    next_page_token: Option<String>,
}

#[derive(Deserialize)]
struct Zone {
    name: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Instance {
    status: String,
    labels: BTreeMap<String, String>,
    tags: Tags,
    network_interfaces: Vec<Interface>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Tags {
    items: Vec<String>,
}

#[derive(Deserialize)]
struct Interface {
    #[serde(rename = "networkIP", default)]
    address: String,
}

impl Search {
    pub(crate) fn new(mut arguments: Arguments) -> Result<Self, Error> {
        let project = arguments.take("project_name");
        let zone_pattern = arguments.take("zone_pattern");
        let tag = arguments.take("tag_value");
        let label = arguments.take_pair("label_key", "label_value");
        let credentials_file = arguments.take("credentials_file");
        let endpoint = arguments.take_endpoint()?;
        arguments.finish()?;
        let label = label?;

        // Validate the label's key and value, because they become part of a filter expression.
        let is_label = |text: &str| {
            text.chars()
                .all(|c| c.is_alphanumeric() || "-_".contains(c))
        };
        match &label {
            None if tag.is_none() => {
                return Err(Error::NoSelection);
            }
            Some((key, value)) if !is_label(key) || !is_label(value) => {
                return Err(Error::ParseLabel);
            }
            _ => {}
        }

        let endpoint = endpoint.map_or_else(|| api::http_url("endpoint", ENDPOINT), Ok)?;
        let endpoint = api::confidential("endpoint", endpoint)?;
        Ok(Self {
            project,
            zone_pattern,
            tag,
            label,
            credentials_file,
            endpoint,
        })
    }

    pub(crate) async fn addresses(&self, context: &Context<'_>) -> Result<Vec<IpAddr>, Error> {
        let project = match &self.project {
            Some(project) => project.clone(),
            None => credentials::own_project(context).await?,
        };
        let token = credentials::access_token(context, self.credentials_file.as_deref()).await?;

        let zones_url = api::below(
            &self.endpoint,
            &["compute", "v1", "projects", &project, "zones"],
            &[],
        );
        let filter = self
            .zone_pattern
            .as_ref()
            .map(|pattern| format!("name eq {pattern}"));
        let zones = list::<Zone>(
            context,
            &token,
            &zones_url,
            "items(name),nextPageToken",
            filter.as_deref(),
        )
        .await;
        let zones = zones.map_err(Error::ListZones)?;
        if zones.is_empty() {
            return Err(Error::NoZone);
        }

        let in_zones: Vec<_> = zones
            .iter()
            .map(|zone| self.in_zone(context, &token, &zones_url, &zone.name))
            .collect();
        futures::stream::iter(in_zones)
            .buffer_unordered(ZONES_AT_ONCE)
            .try_concat()
            .await
    }

    async fn in_zone(
        &self,
        context: &Context<'_>,
        token: &str,
        zones: &Url,
        zone: &str,
    ) -> Result<Vec<IpAddr>, Error> {
        let url = api::below(zones, &[zone, "instances"], &[]);
        let filter = self
            .label
            .as_ref()
            .map(|(key, value)| format!("labels.{key}=\"{value}\""));
        let instances =
            list::<Instance>(context, token, &url, INSTANCE_FIELDS, filter.as_deref()).await;
        let instances = instances.map_err(|source| Error::ListInstances {
            zone: zone.to_owned(),
            source,
        })?;
        Ok(instances
            .iter()
            .filter_map(|instance| self.address(instance))
            .collect())
    }

    /// The address of the first interface, if the instance matches. Stopped instances keep their address, so they are filtered
    /// out by status.
    fn address(&self, instance: &Instance) -> Option<IpAddr> {
        let is_wanted = self
            .tag
            .as_ref()
            .is_none_or(|tag| instance.tags.items.contains(tag))
            && self
                .label
                .as_ref()
                .is_none_or(|(key, value)| instance.labels.get(key) == Some(value))
            && !matches!(
                instance.status.as_str(),
                "STOPPED" | "SUSPENDED" | "TERMINATED"
            );
        if !is_wanted {
            return None;
        }
        instance.network_interfaces.first()?.address.parse().ok()
    }
}

/// The items of all pages.
async fn list<T: DeserializeOwned>(
    context: &Context<'_>,
    token: &str,
    url: &Url,
    fields: &str,
    filter: Option<&str>,
) -> Result<Vec<T>, api::Error> {
    let mut all = Vec::new();
    let mut next = None::<String>;
    for _ in 0..PAGES_MAX {
        let mut query = vec![("fields", fields)];
        query.extend(filter.map(|filter| ("filter", filter)));
        query.extend(next.as_deref().map(|next| ("pageToken", next)));
        let page: Page<T> = context.get(&api::below(url, &[], &query), token).await?;
        all.extend(page.items);
        next = page.next_page_token.filter(|next| !next.is_empty());
        if next.is_none() {
            return Ok(all);
        }
    }
    Err(api::too_many_pages(url))
}
