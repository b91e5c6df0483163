//! The conversion into this project's state.
//!
//! Records arrive in any order. At the end, rows that depend on missing rows are dropped: for example, a lock without its session
//! would be held forever.

use std::collections::{BTreeMap, BTreeSet};

use rmpv::Value;
use uuid::Uuid;

use crate::archive::{self, Error};
use crate::left_out::{INTERNAL, LeftOut};
use crate::record::{self, Record, type_name};
use crate::value::{into_json, text_field};
use agent_state::{ImportedAcl, ImportedRows, KvMeta, NodeInfo};
use agent_types::archive::About;

mod acl;
mod authority;
mod catalog;
mod entries;
mod fields;
mod keys;
mod settings;
mod unknown;

/// The namespace and the partition that every Consul has.
const DEFAULT: &str = "default";

const PEERING: &str = "cluster peering is not supported";
const UNREADABLE: &str = "this version cannot read the record";

/// The state of a snapshot in this project's terms.
#[derive(Debug)]
pub struct Converted {
    /// The snapshot's metadata.
    pub about: About,
    /// The rows.
    pub rows: ImportedRows,
    /// The records that could not be converted.
    pub left_out: LeftOut,
}

/// Converts the state of an archive.
///
/// # Errors
/// When the archive is truncated, damaged or too large.
pub fn convert(archive: &[u8]) -> Result<Converted, Error> {
    convert_with(archive, |_| {})
}

/// As [`convert`], and passes each record to `each` before it is converted.
///
/// # Errors
/// As for [`convert`]. The caller must then discard the records that `each` received, because the checksums are verified last.
pub fn convert_with(archive: &[u8], mut each: impl FnMut(&Record)) -> Result<Converted, Error> {
    let mut conversion = Conversion::default();
    let about = archive::read(archive, |record| {
        each(&record);
        conversion.add(record);
    })?;
    conversion.rows.last_index = about.index;
    conversion.finish();
    Ok(Converted {
        about,
        rows: conversion.rows,
        left_out: conversion.left_out,
    })
}

/// Why a record is left out, and its name.
#[derive(Debug)]
struct Refused(&'static str, String);

impl From<serde_json::Error> for Refused {
    fn from(error: serde_json::Error) -> Self {
        Refused(UNREADABLE, error.to_string())
    }
}

/// The state of a conversion in progress.
#[derive(Default)]
struct Conversion {
    rows: ImportedRows,
    /// The nodes by lower-case name.
    nodes: BTreeMap<String, NodeInfo>,
    intentions: entries::Intentions,
    authority: authority::Authority,
    acl: ImportedAcl,
    left_out: LeftOut,
}

impl Conversion {
    fn add(&mut self, record: Record) {
        let Record { kind, value, .. } = record;
        let unknown = unknown::fields(kind, &value);
        let owner = (!unknown.is_empty()).then(|| name_of(&value));
        let is_default = |field| matches!(text_field(&value, field), "" | DEFAULT);
        let added = if is_default("Namespace") && is_default("Partition") {
            self.add_value(kind, value)
        } else {
            let reason = "it is in a Consul Enterprise namespace or partition";
            Err(Refused(reason, name_of(&value)))
        };
        if let Err(Refused(reason, name)) = added {
            self.left_out.add(&type_name(kind), reason, &name);
        } else if let Some(owner) = owner {
            for path in unknown {
                self.left_out.add_field(&type_name(kind), &path, &owner);
            }
        }
    }

    fn add_value(&mut self, kind: u8, value: Value) -> Result<(), Refused> {
        let rows = &mut self.rows;
        let acl = &mut self.acl;
        match kind {
            record::REGISTER => catalog::register(&mut self.nodes, into_json(value))?,
            record::COORDINATES => rows
                .coordinates
                .extend(catalog::coordinates(into_json(value))?),
            record::SERVICE_VIRTUAL_IP => rows.virtual_ips.push(catalog::virtual_ip(value)?),
            record::KVS => rows.keys.push(keys::entry(value)?),
            record::SESSION => rows.sessions.push(keys::session(into_json(value))?),
            record::PREPARED_QUERY => rows.queries.push(settings::query(into_json(value))?),
            record::AUTOPILOT => rows.autopilot = Some(settings::autopilot(&into_json(value))),
            record::CONFIG_ENTRY => {
                let entry = entries::entry(value, &mut self.left_out)?;
                rows.entries.push(entry);
            }
            record::INTENTION => self.intentions.add(into_json(value)),
            record::CA_ROOT => self.authority.add_root(into_json(value))?,
            record::CA_PROVIDER_STATE => self.authority.add_key(into_json(value))?,
            record::CA_CONFIG => self.authority.set_config(into_json(value))?,
            record::ACL_TOKEN => acl.tokens.push(acl::token(into_json(value))?),
            record::ACL_POLICY => acl.policies.extend(acl::policy(into_json(value))?),
            record::ACL_ROLE => acl.roles.push(acl::role(into_json(value))?),
            record::ACL_AUTH_METHOD => acl.methods.push(acl::method(into_json(value))?),
            record::ACL_BINDING_RULE => acl.rules.push(acl::binding_rule(into_json(value))?),
            // These records contain no user data.
            record::TOMBSTONE
            | record::INDEX
            | record::FREE_VIRTUAL_IP
            | record::KIND_SERVICE_NAME
            | record::CHUNKING_STATE => {}
            other => return Err(Refused(without_place(other), name_of(&value))),
        }
        Ok(())
    }

    fn finish(&mut self) {
        let Self {
            rows,
            nodes,
            intentions,
            authority,
            acl,
            left_out,
        } = self;

        let exists = |node: &str| nodes.contains_key(&node.to_lowercase());
        rows.sessions.retain_mut(|session| {
            let Some(info) = nodes.get(&session.node.to_lowercase()) else {
                let reason = "its node is missing, so its locks are released";
                let id = session.id.to_string();
                left_out.add(&type_name(record::SESSION), reason, &id);
                return false;
            };
            catalog::link_checks(session, info);
            true
        });

        let sessions: BTreeSet<Uuid> = rows.sessions.iter().map(|session| session.id).collect();
        for entry in &mut rows.keys {
            let meta = entry.meta();
            if meta.session.is_some_and(|id| !sessions.contains(&id)) {
                let session = None;
                *entry = entry.with_meta(KvMeta { session, ..meta });
            }
        }

        rows.queries.retain(|query| {
            let session = Uuid::try_parse(&query.session);
            let is_kept =
                query.session.is_empty() || session.is_ok_and(|id| sessions.contains(&id));
            if !is_kept {
                let reason = "its session is missing";
                left_out.add(&type_name(record::PREPARED_QUERY), reason, &query.name);
            }
            is_kept
        });

        // Consul keeps coordinates for a while after their node is gone.
        rows.coordinates.retain(|row| exists(&row.node));
        rows.nodes = std::mem::take(nodes)
            .into_values()
            .map(catalog::without_lost_checks)
            .collect();
        std::mem::take(intentions).add_to(&mut rows.entries, left_out);
        rows.ca = std::mem::take(authority).into_rows(left_out);
        rows.acl = acl::used(std::mem::take(acl));
    }
}

/// Why records of an unsupported type are left out.
fn without_place(kind: u8) -> &'static str {
    match kind {
        record::SYSTEM_METADATA | record::FEDERATION_STATE => INTERNAL,
        record::LEGACY_ACL => acl::LEGACY,
        record::PEERING | record::PEERING_TRUST_BUNDLE | record::PEERING_SECRET => PEERING,
        record::RESOURCE => "Consul's v2 catalog resources are not supported",
        // Consul rejects a snapshot with an unknown type. But records are self-delimiting, so the others can still be restored.
        _ => "this version does not support the type",
    }
}

/// The display name of a Consul object: its name, or else its ID.
fn name_of(value: &Value) -> String {
    let names = ["Name", "Node", "Key", "ID", "AccessorID"].map(|field| text_field(value, field));
    let name = names.into_iter().find(|name| !name.is_empty());
    name.unwrap_or_default().to_owned()
}
