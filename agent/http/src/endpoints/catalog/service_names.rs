//! `GET /v1/catalog/services`: service names with their tags. The filter applies to instances.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::ready;
use serde::{Serialize, Serializer};

use super::{node_meta, unexpected};
use crate::Context;
use crate::blocking::Headers;
use crate::render::{Kept, Shape, read_and_render};
use crate::request::{Params, Request};
use crate::response::Response;
use crate::result_filter::ResultFilter;
use crate::server::ResponseFuture;
use agent_node::WholeCatalog;
use agent_state::filter::schema;
use agent_state::views::CatalogService;
use agent_state::{Answer, Node, PREFETCH_ROWS, Query, Service, prefetch};

pub(crate) fn services(context: &Context, request: Request) -> ResponseFuture<'_> {
    let params = request.params;
    let parsed = ResultFilter::from_params(&params, &schema::SERVICE_NODE).map(|filter| {
        let meta = node_meta(&params);
        let query = if filter.matches_all() {
            Query::Services { meta }
        } else {
            Query::Instances { meta }
        };
        (query, Selection(filter))
    });
    read_and_render(context, params, parsed, Some(Shape::ServiceNames), show)
}

/// The filter that selects the instances whose names and tags are listed.
struct Selection(ResultFilter);

impl Kept for Selection {
    fn render_from_catalog(
        &self,
        context: &Context,
        params: &Params,
        store: WholeCatalog<'_>,
    ) -> Option<Response> {
        let meta = node_meta(params);
        Some(if self.0.matches_all() && meta.is_empty() {
            context.compact_json(params, &AllNames(store))
        } else {
            context.compact_json(params, &self.names(store.instances(&meta)))
        })
    }
}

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

fn show(
    context: &Context,
    params: Params,
    selection: Selection,
    answer: Answer,
    headers: Headers,
) -> ResponseFuture<'_> {
    let response = match &answer {
        Answer::Services(services) => context.json(&params, services),
        Answer::ServiceNodes(instances) => {
            let instances = instances
                .iter()
                .map(|instance| (&*instance.node, &*instance.service));
            context.compact_json(&params, &selection.names(instances))
        }
        _ => return Box::pin(ready(Err(unexpected()))),
    };
    Box::pin(ready(Ok(headers.add_to(response))))
}
