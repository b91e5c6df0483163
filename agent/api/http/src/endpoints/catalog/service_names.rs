//! `GET /v1/catalog/services`: service names with their tags. The filter applies to instances.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Serialize, Serializer};

use super::node_meta;
use crate::Context;
use crate::error::Error;
use crate::render::{Shape, list_or_catalog};
use crate::request::Request;
use crate::response::Response;
use crate::result_filter::ResultFilter;
use agent_filter::schema;
use agent_node::WholeCatalog;
use agent_state::views::CatalogService;
use agent_state::{Node, PREFETCH_ROWS, Service, prefetch, queries};

pub(super) async fn services(context: &Context, request: &Request) -> Result<Response, Error> {
    let params = &request.params;
    let selection = Selection(ResultFilter::from_params(params, &schema::SERVICE_NODE)?);
    let shape = Some(Shape::ServiceNames);
    let from_catalog = |store: WholeCatalog<'_>| {
        let meta = node_meta(params);
        Some(if selection.0.matches_all() && meta.is_empty() {
            context.compact_json(params, &AllNames(store))
        } else {
            context.compact_json(params, &selection.names(store.instances(&meta)))
        })
    };

    if selection.0.matches_all() {
        let query = queries::services(node_meta(params));
        list_or_catalog(
            context,
            params,
            &query,
            shape,
            from_catalog,
            async |names| Ok(context.json(params, &names)),
        )
        .await
    } else {
        let query = queries::instances(node_meta(params));
        list_or_catalog(
            context,
            params,
            &query,
            shape,
            from_catalog,
            async |found| {
                let instances = found.iter().map(|entry| (&*entry.node, &*entry.service));
                Ok(context.compact_json(params, &selection.names(instances)))
            },
        )
        .await
    }
}

/// The filter that selects the instances whose names and tags are listed.
struct Selection(ResultFilter);

impl Selection {
    fn names<'a>(
        &self,
        mut instances: impl Iterator<Item = (&'a Node, &'a Service)>,
    ) -> BTreeMap<&'a str, BTreeSet<&'a str>> {
        let mut names: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        let mut batch = Vec::with_capacity(PREFETCH_ROWS);
        loop {
            batch.extend(instances.by_ref().take(PREFETCH_ROWS));
            if batch.is_empty() {
                return names;
            }
            prefetch(&batch);
            for (node, service) in batch.drain(..) {
                if self.0.matches_all() || self.0.matches(&CatalogService::on(node, service)) {
                    let tags = names.entry(&service.service).or_default();
                    tags.extend(service.tags.iter().map(String::as_str));
                }
            }
        }
    }
}

/// The names and tags of a whole catalog.
struct AllNames<'a>(WholeCatalog<'a>);

impl Serialize for AllNames<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut keys = self.0.service_names().peekable();
        serializer.collect_map(std::iter::from_fn(|| {
            let (name, _) = keys.next()?;
            let tags = std::iter::from_fn(|| keys.next_if(|(_, tag)| tag.is_some())?.1);
            Some((name, tags.collect::<Vec<&str>>()))
        }))
    }
}
