//! Turns the API's answers about ACLs, config entries and prepared queries into objects that can be compared. Pure.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use serde_json::{Map, Value, json};

use crate::Kind;
use crate::object::{Inventory, LINKS, Object, text};
use agent_entries::Kind as EntryKind;

/// Accessor id of the anonymous token, which every cluster has, and which requests without a token use.
pub(crate) const ANONYMOUS: &str = "00000000-0000-0000-0000-000000000002";
/// The ID prefix of built-in policies, which every cluster has.
const BUILT_IN: &str = "00000000-0000-0000-0000-";

/// Fields that each cluster sets by itself.
const COMPUTED: [&str; 5] = ["CreateIndex", "ModifyIndex", "Hash", "CreateTime", "Status"];

/// Config entries that Consul writes itself, from gateways and routes.
const BOUND_GATEWAY: &str = "bound-api-gateway";
/// The kind of config entry that has the intentions.
const INTENTIONS: &str = EntryKind::ServiceIntentions.as_str();

/// Minimum remaining lifetime of a token that is copied. A new token must be valid for at least a minute; the rest allows for
/// clock skew.
const TOKEN_LIFE_MIN: SignedDuration = SignedDuration::from_secs(70);

/// The inventories of both sides.
pub(crate) fn inventories(kind: Kind, old: &[Value], new: &[Value]) -> (Inventory, Inventory) {
    let mut old = inventory(kind, old);
    let mut new = inventory(kind, new);
    if matches!(kind, Kind::ConfigEntries | Kind::Intentions) {
        match_letter_case(&old, &mut new);
    }
    if kind == Kind::Tokens {
        settle_secrets(&mut old, &new);
    }
    if kind == Kind::Queries {
        report_other_ids(&mut old, &new);
    }
    (old, new)
}

fn inventory(kind: Kind, rows: &[Value]) -> Inventory {
    let mut inventory = Inventory::default();
    let mut rows = rows.to_vec();
    if kind == Kind::BindingRules {
        // Rules with the same effect are numbered, which needs the same order on both sides.
        rows.sort_by(|a, b| text(a, "Description").cmp(text(b, "Description")));
    }
    for mut row in rows {
        if let Value::Object(fields) = &mut row {
            fields.retain(|field, _| !COMPUTED.contains(&field.as_str()));
        }
        strip_scopes(&mut row);
        match kind {
            Kind::Policies => named(&mut inventory, row),
            Kind::Roles => named(&mut inventory, with_links_by_name(row)),
            Kind::AuthMethods => auth_method(&mut inventory, row),
            Kind::BindingRules => binding_rule(&mut inventory, row),
            Kind::Tokens => token(&mut inventory, with_links_by_name(row)),
            Kind::ConfigEntries | Kind::Intentions => config_entry(&mut inventory, kind, row),
            Kind::Queries => query(&mut inventory, row),
            // Nodes and keys are handled in their own modules.
            Kind::Nodes | Kind::Keys => {}
        }
    }
    inventory
}

fn add(inventory: &mut Inventory, name: String, value: Value, id: String) {
    let object = Object {
        value,
        id,
        ..Object::default()
    };
    inventory.objects.insert(name, object);
}

/// Removes a text field and returns it; empty where there is none.
fn take(value: &mut Value, field: &str) -> String {
    let fields = value.as_object_mut();
    match fields.and_then(|fields| fields.remove(field)) {
        Some(Value::String(text)) => text,
        _ => String::new(),
    }
}

/// Removes the default namespace and partition, which Consul Enterprise shows everywhere. Maps with user-defined keys are left
/// unchanged.
fn strip_scopes(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            let is_default = |value: &Value| matches!(value.as_str(), Some("" | "default"));
            fields.retain(|field, value| {
                !(matches!(field.as_str(), "Namespace" | "Partition") && is_default(value))
            });
            let nested = fields.iter_mut();
            let nested = nested.filter(|(field, _)| !matches!(field.as_str(), "Config" | "Meta"));
            nested.for_each(|(_, value)| strip_scopes(value));
        }
        Value::Array(items) => items.iter_mut().for_each(strip_scopes),
        _ => {}
    }
}

/// Adds a policy or a role under its name, because each cluster assigns a different ID.
fn named(inventory: &mut Inventory, mut row: Value) {
    let id = take(&mut row, "ID");
    if !id.starts_with(BUILT_IN) {
        add(inventory, text(&row, "Name").to_owned(), row, id);
    }
}

/// Handles objects that were renamed in the old cluster: lists their copies under the new names, so that the copies are updated
/// instead of replaced. Replacing a policy would remove it from its tokens.
pub(crate) fn follow_renames(copied: &Inventory, old: &Inventory, new: &mut Inventory) {
    let gone: BTreeMap<&str, &str> = copied
        .objects
        .iter()
        .filter(|(name, _)| !old.objects.contains_key(name.as_str()))
        .map(|(name, object)| (object.id.as_str(), name.as_str()))
        .collect();
    for (name, object) in &old.objects {
        if let Some(former) = gone.get(object.id.as_str())
            && !new.objects.contains_key(name)
            && let Some(copy) = new.objects.remove(*former)
        {
            new.objects.insert(name.clone(), copy);
        }
    }
}

/// Lists the new cluster's objects under the old cluster's spelling of their names. This is needed if the new cluster ignores
/// letter case: deleting one spelling would remove the object that was just written under the other.
pub(crate) fn match_letter_case(old: &Inventory, new: &mut Inventory) {
    let surplus = new
        .objects
        .keys()
        .filter(|name| !old.objects.contains_key(name.as_str()));
    let surplus: BTreeMap<_, _> = surplus
        .map(|name| (name.to_lowercase(), name.clone()))
        .collect();
    for name in old.objects.keys() {
        if let Some(other) = surplus.get(&name.to_lowercase())
            && !new.objects.contains_key(name)
            && let Some(object) = new.objects.remove(other)
        {
            new.objects.insert(name.clone(), object);
        }
    }
}

/// Makes links refer to policies and roles by name, because their IDs differ between clusters. Built-in policies are linked by
/// their fixed ID, because they can be renamed.
fn with_links_by_name(mut row: Value) -> Value {
    for field in LINKS {
        if let Some(Value::Array(links)) = row.get_mut(field) {
            for link in links {
                *link = match text(link, "ID") {
                    id if id.starts_with(BUILT_IN) => json!({ "ID": id }),
                    _ => json!({ "Name": text(link, "Name") }),
                };
            }
        }
    }
    row
}

/// Adds an auth method, without the default values that only some versions show.
fn auth_method(inventory: &mut Inventory, mut row: Value) {
    for (field, default) in [("MaxTokenTTL", "0s"), ("TokenLocality", "local")] {
        if row[field] == default {
            take(&mut row, field);
        }
    }
    let name = text(&row, "Name").to_owned();
    add(inventory, name.clone(), row, name);
}

/// Adds a binding rule. Rules have no name, so one is generated from the rule's effect.
fn binding_rule(inventory: &mut Inventory, mut row: Value) {
    let id = take(&mut row, "ID");
    let [method, kind, bound, selector] =
        ["AuthMethod", "BindType", "BindName", "Selector"].map(|field| text(&row, field));
    let effect = match text(&row["BindVars"], "Name") {
        "" => format!("{method}: {kind} {bound:?}"),
        variable => format!("{method}: {kind} {bound:?} for {variable:?}"),
    };
    let first = match selector {
        "" => effect,
        selector => format!("{effect} if {selector}"),
    };

    let mut name = first.clone();
    let mut number = 1;
    while inventory.objects.contains_key(&name) {
        number += 1;
        name = format!("{first} ({number})");
    }
    add(inventory, name, row, id);
}

fn token(inventory: &mut Inventory, mut row: Value) {
    let accessor = take(&mut row, "AccessorID");
    let shown = match text(&row, "Description") {
        "" => accessor.clone(),
        description => format!("{accessor} ({description})"),
    };

    let is_legacy =
        row.get("Legacy") == Some(&Value::Bool(true)) || !text(&row, "Rules").is_empty();
    if !text(&row, "AuthMethod").is_empty() {
        let reason = "created by a login: its owner must log in to the new cluster";
        return inventory.leave_out(shown, reason);
    }
    if is_legacy {
        let reason = "a legacy token with embedded rules, which Consul has not supported since 1.11: give it policies with 'consul acl token update -upgrade-legacy', or delete it";
        return inventory.fail(shown, reason);
    }

    let mut at_creation = Map::new();
    if accessor != ANONYMOUS {
        at_creation.insert("AccessorID".to_owned(), accessor.clone().into());
    }
    for field in ["SecretID", "ExpirationTime"] {
        let value = take(&mut row, field);
        if !value.is_empty() {
            at_creation.insert(field.to_owned(), value.into());
        }
    }
    let object = Object {
        value: row,
        at_creation,
        id: accessor.clone(),
        ..Object::default()
    };
    inventory.objects.insert(accessor, object);
}

/// Removes the tokens whose secret conflicts with the new side. Secrets are unique in a cluster and cannot be changed.
fn settle_secrets(old: &mut Inventory, new: &Inventory) {
    let secret = |object: &Object| {
        let secret = object.at_creation.get("SecretID").and_then(Value::as_str);
        secret.unwrap_or_default().to_owned()
    };
    let owners: BTreeMap<String, &String> = (new.objects.iter())
        .map(|(accessor, object)| (secret(object), accessor))
        .collect();
    let tokens = std::mem::take(&mut old.objects);
    for (accessor, object) in tokens {
        let own = secret(&object);
        let owner = owners.get(&own).copied();
        if owner.is_some_and(|owner| *owner != accessor) {
            let reason = "the new cluster already has its secret ID, under a different accessor ID";
            old.leave_out(accessor, reason);
        } else if owner.is_none() && new.objects.contains_key(&accessor) {
            old.impossible.push(crate::Omission {
                name: accessor,
                reason: "the new cluster has a token with this accessor ID and a different secret ID: delete that token from the new cluster"
                    .to_owned(),
            });
        } else {
            old.objects.insert(accessor, object);
        }
    }
}

/// Marks the new side's tokens for deletion if the old side does not have their secret, including login tokens. `own` is the
/// token that writes to the new side.
pub(crate) fn prune_tokens(
    old: &mut Inventory,
    new: &mut Inventory,
    old_rows: &[Value],
    new_rows: &[Value],
    own: &Value,
) {
    let valid: BTreeSet<&str> = old_rows.iter().map(|row| text(row, "SecretID")).collect();
    for row in new_rows
        .iter()
        .filter(|row| !valid.contains(text(row, "SecretID")))
    {
        let accessor = text(row, "AccessorID");
        if accessor == text(own, "AccessorID") {
            old.fail(accessor, "this token exists only in the new cluster, but this command is using it: run the command with another management token");
            continue;
        }
        let token = new.objects.entry(accessor.to_owned()).or_default();
        token.id = accessor.to_owned();
        token.is_maintained = true;
    }
}

/// Leaves out the tokens that expire too soon to be created on the new side.
pub(crate) fn leave_out_expiring(old: &mut Inventory, new: &Inventory, now: Timestamp) {
    let expires_soon = |token: &Object| {
        let end = token
            .at_creation
            .get("ExpirationTime")
            .and_then(Value::as_str);
        let end = end.and_then(|text| text.parse::<Timestamp>().ok());
        // Go's zero time means that the token does not expire.
        end.is_some_and(|end| {
            end > Timestamp::UNIX_EPOCH && end.duration_since(now) < TOKEN_LIFE_MIN
        })
    };
    for (accessor, token) in std::mem::take(&mut old.objects) {
        if expires_soon(&token) && !new.objects.contains_key(&accessor) {
            old.leave_out(accessor, "the token expires in about a minute or less, and no token can be created with such a short lifetime");
        } else {
            old.objects.insert(accessor, token);
        }
    }
}

fn config_entry(inventory: &mut Inventory, wanted: Kind, mut row: Value) {
    let kind = text(&row, "Kind").to_owned();
    let is_intention = kind == INTENTIONS;
    if is_intention != (wanted == Kind::Intentions) || kind == BOUND_GATEWAY {
        return;
    }
    if is_intention && let Some(Value::Array(sources)) = row.get_mut("Sources") {
        let sources = sources.iter_mut().filter_map(Value::as_object_mut);
        sources.for_each(|fields| drop(fields.remove("Precedence")));
    }

    let name = match (kind.as_str(), text(&row, "Name")) {
        // Consul shows this entry without its name.
        ("mesh", _) => "mesh".to_owned(),
        (_, name) => name.to_owned(),
    };
    let object = Object {
        stage: config_stage(&kind),
        id: format!("{kind}/{name}"),
        value: row,
        ..Object::default()
    };
    let shown = if is_intention {
        name
    } else {
        object.id.clone()
    };
    inventory.objects.insert(shown, object);
}

/// Converts legacy intentions to config entries, as Consul 1.9 and later do.
pub(crate) fn intentions_as_entries(intentions: &[Value]) -> Vec<Value> {
    let mut by_destination: BTreeMap<&str, Vec<Value>> = BTreeMap::new();
    for intention in intentions {
        let sources = by_destination.entry(text(intention, "DestinationName"));
        sources.or_default().push(json!({
        "Name": intention["SourceName"], "Namespace": intention["SourceNS"], "Type": intention["SourceType"],
        "Action": intention["Action"], "Description": intention["Description"],
        "LegacyID": intention["ID"], "LegacyMeta": intention["Meta"],
        "LegacyCreateTime": intention["CreatedAt"], "LegacyUpdateTime": intention["UpdatedAt"],
        }));
    }
    let entry = |(name, sources)| json!({"Kind": INTENTIONS, "Name": name, "Sources": sources});
    by_destination.into_iter().map(entry).collect()
}

/// The write order that Consul's validation across entries requires: protocols must be set before the entries that depend on
/// them.
fn config_stage(kind: &str) -> u8 {
    match kind.parse() {
        Ok(EntryKind::ProxyDefaults | EntryKind::Mesh) => 0,
        Ok(EntryKind::ServiceDefaults | EntryKind::JwtProvider) => 1,
        Ok(EntryKind::InlineCertificate | EntryKind::FileSystemCertificate) => 1,
        Ok(EntryKind::ServiceResolver) => 2,
        Ok(EntryKind::ServiceSplitter) => 3,
        Ok(EntryKind::ServiceRouter) => 4,
        Ok(EntryKind::IngressGateway | EntryKind::TerminatingGateway | EntryKind::ApiGateway) => 5,
        _ => 6,
    }
}

fn query(inventory: &mut Inventory, mut row: Value) {
    let id = take(&mut row, "ID");
    // An agent stores failover targets without peers as a list of datacenters.
    if let Some(Value::Object(failover)) = row.pointer_mut("/Service/Failover")
        && let Some(Value::Array(targets)) = failover.get("Targets")
        && !targets.is_empty()
        && targets.iter().all(|target| {
            ["Peer", "Partition", "Namespace"]
                .iter()
                .all(|field| text(target, field).is_empty())
        })
    {
        let datacenters: Value = targets
            .iter()
            .map(|target| text(target, "Datacenter"))
            .collect();
        failover.insert("Datacenters".to_owned(), datacenters);
        failover.remove("Targets");
    }

    let is_template =
        (row.get("Template")).is_some_and(|template| !text(template, "Type").is_empty());
    let name = match (text(&row, "Name"), is_template) {
        ("", false) => id.clone(),
        (name, true) => format!("template {name:?}"),
        (name, false) => name.to_owned(),
    };
    if !text(&row, "Session").is_empty() {
        return inventory.leave_out(name, "bound to a session, and sessions are not copied");
    }

    let service = &row["Service"];
    let targets = service["Failover"]["Targets"]
        .as_array()
        .into_iter()
        .flatten();
    if targets
        .chain([service])
        .any(|target| !text(target, "Peer").is_empty())
    {
        return inventory.fail(name, "the query names a peer, and peerings are not copied");
    }
    add(inventory, name, row, id);
}

/// Reports queries that have a different ID on the new side. Applications may use the ID, and it cannot be changed.
fn report_other_ids(old: &mut Inventory, new: &Inventory) {
    let ids = old.objects.iter().filter_map(|(name, query)| {
        let there = new.objects.get(name).filter(|there| there.id != query.id)?;
        Some((name.clone(), query.id.clone(), &there.id))
    });
    for (name, id, there) in ids.collect::<Vec<_>>() {
        let reason = format!(
            "the query has the ID {there} in the new cluster instead of {id}: delete it there, and copy it again"
        );
        old.fail(name, reason);
    }
}

/// Removes the IDs and `Meta` of individual intentions, which Consul refuses to write, and reports the affected entries.
pub(crate) fn strip_intention_ids(old: &mut Inventory) {
    let mut stripped = Vec::new();
    for (name, entry) in &mut old.objects {
        let sources = entry.value["Sources"].as_array_mut().into_iter().flatten();
        for fields in sources.filter_map(Value::as_object_mut) {
            if fields.contains_key("LegacyID") && stripped.last() != Some(name) {
                stripped.push(name.clone());
            }
            fields.retain(|field, _| !field.starts_with("Legacy"));
        }
    }
    for name in stripped {
        old.fail(
            name,
            "copied without the IDs and Meta of its intentions, which the new cluster cannot keep",
        );
    }
}

#[cfg(test)]
mod tests;
