//! Reads all objects of a kind from a cluster.

use std::collections::{HashMap, HashSet};

use agent_client::{escape_path, query};
use agent_entries::Kind as EntryKind;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use hyper::StatusCode;
use serde_json::{Map, Value, json};

use crate::catalog::{CatalogScope, is_serf_health};
use crate::inventory::intentions_as_entries;
use crate::object::text;
use crate::preflight::refuse_hidden_secrets;
use crate::retry::Cause;
use crate::side::ReadOnly;
use crate::{Error, Kind};

/// Number of concurrent reads of individual objects, for lists that omit fields.
const READS_AT_ONCE: usize = 16;

/// Lists the intentions of Consul before 1.9, which are not config entries.
const LEGACY_INTENTIONS: &str = "/v1/connect/intentions";

/// A kind of config entry that only Consul Enterprise has. It is listed so that its entries are reported.
const SAMENESS_GROUP: &str = "sameness-group";

/// The result of listing a kind.
pub(crate) struct Listing {
    pub(crate) rows: Vec<Value>,
    /// The index of the list. It increases with every change, and decreases only if the cluster was restored.
    pub(crate) index: u64,
}

/// The path that lists a kind, also used for blocking queries.
pub(crate) fn list_path(kind: Kind) -> &'static str {
    match kind {
        Kind::Policies => "/v1/acl/policies",
        Kind::Roles => "/v1/acl/roles",
        Kind::AuthMethods => "/v1/acl/auth-methods",
        Kind::BindingRules => "/v1/acl/binding-rules",
        Kind::Tokens => "/v1/acl/tokens",
        Kind::ConfigEntries => "/v1/config/",
        Kind::Intentions => "/v1/config/service-intentions",
        Kind::Queries => "/v1/query",
        Kind::Nodes => "/v1/catalog/nodes",
        Kind::Keys => "/v1/kv/",
    }
}

/// Lists a kind other than keys.
pub(crate) async fn list(
    side: &ReadOnly,
    kind: Kind,
    scope: CatalogScope,
) -> Result<Listing, Error> {
    let (rows, index): (Vec<Value>, u64) = match side.json(list_path(kind)).await {
        Err(error) if kind == Kind::Intentions && is_unknown_kind(&error) => {
            let (intentions, index): (Vec<Value>, u64) = side.json(LEGACY_INTENTIONS).await?;
            (intentions_as_entries(&intentions), index)
        }
        Err(error) if kind == Kind::ConfigEntries && is_unknown_kind(&error) => {
            entries_kind_by_kind(side).await?
        }
        listed => listed?,
    };
    let rows = match kind {
        Kind::Nodes => with_everything_on_them(side, rows, scope).await?,
        _ => with_details(side, kind, rows).await?,
    };
    refuse_hidden_secrets(side.side(), kind, &rows)?;
    Ok(Listing { rows, index })
}

/// Lists config entries one kind at a time, for a Consul agent that forwards requests and cannot decode a list of mixed kinds.
async fn entries_kind_by_kind(side: &ReadOnly) -> Result<(Vec<Value>, u64), Error> {
    let mut all = Vec::new();
    let mut index = 0;
    for kind in entry_kinds() {
        match side.json::<Vec<Value>>(&format!("/v1/config/{kind}")).await {
            Ok((entries, of_kind)) => {
                all.extend(entries);
                index = index.max(of_kind);
            }
            Err(error) if is_unknown_kind(&error) => {}
            Err(error) => return Err(error),
        }
    }
    Ok((all, index))
}

/// The kinds of config entries that users write, without intentions.
fn entry_kinds() -> impl Iterator<Item = &'static str> {
    EntryKind::ALL
        .iter()
        .filter(|kind| {
            !matches!(
                kind,
                EntryKind::ServiceIntentions | EntryKind::BoundApiGateway
            )
        })
        .map(|kind| kind.as_str())
        .chain([SAMENESS_GROUP])
}

/// Whether a list failed because Consul does not know the kind of config entry. That includes the empty kind, which lists all
/// entries.
pub(crate) fn is_unknown_kind(error: &Error) -> bool {
    matches!(error, Error::Read { source, .. } if Cause::of(source) == Cause::UnknownKind)
}

/// The path for reading a whole object, if the list omits some of its fields.
fn detail_path(kind: Kind, row: &Value) -> Option<String> {
    match kind {
        Kind::Policies => Some(format!("/v1/acl/policy/{}", text(row, "ID"))),
        Kind::AuthMethods => {
            let name = escape_path(text(row, "Name"));
            Some(format!("/v1/acl/auth-method/{name}"))
        }
        // Consul lists secrets since 1.11.
        Kind::Tokens if row.get("SecretID").is_none() => {
            Some(format!("/v1/acl/token/{}", text(row, "AccessorID")))
        }
        _ => None,
    }
}

async fn with_details(side: &ReadOnly, kind: Kind, rows: Vec<Value>) -> Result<Vec<Value>, Error> {
    let whole = |row: Value| async move {
        let Some(path) = detail_path(kind, &row) else {
            return Ok(Some(row));
        };
        let response = side.get(&path).await?;
        if response.status == StatusCode::NOT_FOUND
            || Cause::of_response(&response) == Some(Cause::AclNotFound)
        {
            // Either the object was deleted after the listing, or our token was. Listing again fails in the second case.
            side.json::<Vec<Value>>(list_path(kind)).await?;
            return Ok(None);
        }
        side.decode(&path, response).map(|(row, _)| Some(row))
    };
    let rows = stream::iter(rows)
        .map(whole)
        .buffer_unordered(READS_AT_ONCE);
    rows.try_filter_map(|row| async move { Ok(row) })
        .try_collect()
        .await
}

/// Adds each node's services and checks. If only external nodes are copied, the services of agent nodes are not read.
async fn with_everything_on_them(
    side: &ReadOnly,
    nodes: Vec<Value>,
    scope: CatalogScope,
) -> Result<Vec<Value>, Error> {
    let mut checks = checks_by_node(side).await?;
    let nodes = nodes.into_iter().map(|node| {
        let checks = checks.remove(&text(&node, "Node").to_lowercase());
        (node, checks.unwrap_or_default())
    });

    let whole = |(node, checks): (Value, Vec<Value>)| async move {
        let is_agent = checks.iter().any(is_serf_health);
        if is_agent && scope == CatalogScope::External {
            return Ok(Some(json!({"Node": node, "Checks": checks})));
        }
        // Use the node's current state, because an agent may have taken it over since the listing. Skip a node that is gone: its
        // checks are gone too, so an agent's node would look external.
        let mut row = node_with_services(side, &node).await?;
        if let Some(row) = &mut row {
            row.insert("Checks".to_owned(), checks.into());
        }
        Ok::<_, Error>(row.map(Value::Object))
    };

    let nodes: Vec<_> = nodes.collect();
    let rows = stream::iter(nodes)
        .map(whole)
        .buffer_unordered(READS_AT_ONCE);
    let rows = rows.try_filter_map(|row| async move { Ok(row) });
    let mut rows: Vec<Value> = rows.try_collect().await?;

    // List the checks again, for instances that were registered in the meantime. The first list covers instances that are gone by
    // now.
    let mut later = checks_by_node(side).await?;
    for row in &mut rows {
        let later = later.remove(&text(&row["Node"], "Node").to_lowercase());
        if let (Some(mut later), Some(checks)) = (later, row["Checks"].as_array_mut()) {
            let known: HashSet<_> = checks.iter().map(|check| text(check, "CheckID")).collect();
            later.retain(|check| !known.contains(text(check, "CheckID")));
            checks.append(&mut later);
        }
    }
    Ok(rows)
}

/// A listed node and its services by ID; `None` if the node is gone.
async fn node_with_services(
    side: &ReadOnly,
    node: &Value,
) -> Result<Option<Map<String, Value>>, Error> {
    let path = format!("/v1/catalog/node/{}", escape_path(text(node, "Node")));
    let response = side.get(&path).await?;
    if !response.status.is_redirection() {
        return side.decode(&path, response).map(|(row, _)| row);
    }

    // Consul redirects a name with `//`, such as a URL.
    let filter = format!("Node == `{}`", text(node, "Node"));
    let path = format!(
        "/v1/internal/ui/nodes{}",
        query([("filter", Some(filter.as_str()))])
    );
    let (found, _): (Vec<Value>, u64) = side.json(&path).await?;
    Ok(found
        .iter()
        .find(|row| row["Node"] == node["Node"])
        .map(|row| {
            let services = row["Services"].as_array().into_iter().flatten();
            let services =
                services.map(|service| (text(service, "ID").to_owned(), service.clone()));
            Map::from_iter([
                ("Node".to_owned(), node.clone()),
                ("Services".to_owned(), Value::Object(services.collect())),
            ])
        }))
}

/// All checks, by the name of their node in lower case.
async fn checks_by_node(side: &ReadOnly) -> Result<HashMap<String, Vec<Value>>, Error> {
    let (all, _): (Vec<Value>, u64) = side.json("/v1/health/state/any").await?;
    let mut checks: HashMap<String, Vec<Value>> = HashMap::new();
    for check in all {
        let node = text(&check, "Node").to_lowercase();
        checks.entry(node).or_default().push(check);
    }
    Ok(checks)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::Side;
    use agent_client::Client;
    use agent_env::SeededRandom;
    use agent_testing::{ScriptedAnswer, ScriptedServer};

    /// Number of objects in a cluster that gives these answers.
    async fn count(kind: Kind, answers: &[ScriptedAnswer]) -> Result<usize, Error> {
        Ok(listing(kind, answers).await?.rows.len())
    }

    async fn listing(kind: Kind, answers: &[ScriptedAnswer]) -> Result<Listing, Error> {
        let server = ScriptedServer::start(answers).await;
        let client = Client::new(&server.address).expect("an address");
        let side = ReadOnly::new(client, Side::Old, Arc::new(SeededRandom::new(1)));
        list(&side, kind, CatalogScope::External).await
    }

    #[tokio::test]
    async fn instance_registered_during_the_listing_is_returned_with_its_checks() {
        let answers = [
            (200, r#"[{"Node": "a"}]"#),
            (200, "[]"),
            (200, r#"{"Node": {"Node": "a"}, "Services": {"db": {}}}"#),
            (200, r#"[{"Node": "a", "CheckID": "sql"}]"#),
        ];
        let rows = listing(Kind::Nodes, &answers).await.unwrap().rows;
        assert_eq!(rows[0]["Checks"][0]["CheckID"], "sql");
    }

    #[tokio::test]
    async fn revoked_token_is_not_mistaken_for_deleted_policies() {
        const POLICIES: ScriptedAnswer = (200, r#"[{"ID": "1", "Name": "a"}]"#);
        const GONE: ScriptedAnswer = (403, "ACL not found");
        let deleted = count(Kind::Policies, &[POLICIES, GONE, (200, "[]")]).await;
        assert_eq!(deleted.unwrap(), 0);
        let revoked = count(Kind::Policies, &[POLICIES, GONE, GONE]).await;
        assert!(matches!(revoked, Err(Error::Read { .. })));
    }

    #[tokio::test]
    async fn node_that_left_while_it_was_read_is_not_listed() {
        const NODES: ScriptedAnswer = (200, r#"[{"Node": "a"}]"#);
        let present = [
            NODES,
            (200, "[]"),
            (200, r#"{"Services": {}}"#),
            (200, "[]"),
        ];
        assert_eq!(count(Kind::Nodes, &present).await.unwrap(), 1);
        let left = [NODES, (200, "[]"), (200, "null"), (200, "[]")];
        assert_eq!(count(Kind::Nodes, &left).await.unwrap(), 0);
    }

    #[tokio::test]
    async fn intentions_of_consul_before_1_9_are_listed_by_destination() {
        let unknown = "rpc error making call: invalid config entry kind: service-intentions";
        let intentions = r#"[{"SourceName": "web", "DestinationName": "db"},
            {"SourceName": "web", "DestinationName": "api"}, {"SourceName": "*", "DestinationName": "db"}]"#;
        let listed = count(Kind::Intentions, &[(500, unknown), (200, intentions)]).await;
        assert_eq!(listed.unwrap(), 2);
    }

    #[tokio::test]
    async fn config_entries_are_listed_by_kind_if_listing_all_kinds_fails() {
        let kinds = entry_kinds().count();
        let mut answers = vec![(500, "invalid config entry kind: "); 1 + kinds];
        answers[2] = (200, "[{}]");
        answers[kinds] = (200, "[{}, {}]");
        assert_eq!(count(Kind::ConfigEntries, &answers).await.unwrap(), 3);
        answers[5] = (403, "Permission denied");
        assert!(count(Kind::ConfigEntries, &answers).await.is_err());
    }

    #[tokio::test]
    async fn node_is_read_from_a_node_list_if_its_url_is_redirected() {
        let nodes = (200, r#"[{"Node": "a//b"}]"#);
        let whole = (200, r#"[{"Node": "a//b", "Services": [{"ID": "db"}]}]"#);
        let answers = [nodes, (200, "[]"), (301, ""), whole, (200, "[]")];
        let rows = listing(Kind::Nodes, &answers).await.unwrap().rows;
        assert_eq!(rows[0]["Services"]["db"]["ID"], "db");
    }
}
