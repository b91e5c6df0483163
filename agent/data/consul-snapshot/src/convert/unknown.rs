//! Finds the fields of a record that the conversion does not know, such as those of a later version of Consul.

use std::collections::BTreeSet;

use rmpv::Value;

use super::DEFAULT;
use super::fields::{is_unset, without_unset};
use crate::record;
use crate::value::into_json;

/// The known fields of an object: those that are converted, and those that contain no user data.
///
/// The first element lists the fields whose content needs no inspection, separated by spaces. The second lists the fields
/// that contain an object or a list of objects, where `*` matches any name.
struct Known(&'static str, &'static [(&'static str, Known)]);

const REGISTER: Known = Known(
    "Datacenter ID Node Address TaggedAddresses NodeMeta",
    &[("Service", SERVICE), ("Check", CHECK)],
);
const SERVICE: Known = Known(
    "Kind ID Service Tags Address Meta Port SocketPath EnableTagOverride Proxy Connect LocallyRegisteredAsSidecar",
    &[
        ("Locality", Known("Region Zone", &[])),
        ("Ports", Known("Name Port Default", &[])),
        (
            "TaggedAddresses",
            Known("", &[("*", Known("Address Port", &[]))]),
        ),
        ("Weights", Known("Passing Warning", &[])),
    ],
);
const CHECK: Known = Known(
    "Node CheckID Name Status Notes Output ServiceID ServiceName ServiceTags Type Interval Timeout ExposedPort Definition",
    &[],
);
const COORDINATE: Known = Known(
    "Node",
    &[("Coord", Known("Vec Error Adjustment Height", &[]))],
);
const VIRTUAL_IP: Known = Known(
    "IP ManualIPs",
    &[("Service", Known("Name", &[("ServiceName", NAME)]))],
);
const KEY: Known = Known("Key Value Flags Session LockIndex", &[]);
const SESSION: Known = Known(
    "ID Name Node LockDelay Behavior TTL Checks NodeChecks",
    &[("ServiceChecks", Known("ID Namespace", &[]))],
);
const QUERY: Known = Known(
    "ID Name Session Token",
    &[
        ("DNS", Known("TTL", &[])),
        ("Service", QUERY_SERVICE),
        ("Template", Known("Type Regexp RemoveEmptyTags", &[])),
    ],
);
const QUERY_SERVICE: Known = Known(
    "Service OnlyPassing IgnoreCheckIDs Near Tags NodeMeta ServiceMeta Connect",
    &[("Failover", FAILOVER)],
);
const FAILOVER: Known = Known(
    "NearestN Datacenters",
    &[("Targets", Known("Datacenter", &[]))],
);
const AUTOPILOT: Known = Known(
    "CleanupDeadServers LastContactThreshold MaxTrailingLogs MinQuorum ServerStabilizationTime RedundancyZoneTag \
     DisableUpgradeMigration UpgradeVersionTag",
    &[],
);
const INTENTION: Known = Known(
    "ID Description SourceName DestinationName SourceType Action Permissions Meta Precedence CreatedAt UpdatedAt",
    &[],
);
const CA_ROOT: Known = Known(
    "ID Name SerialNumber SigningKeyID ExternalTrustDomain NotBefore NotAfter RootCert IntermediateCerts Active \
     RotatedOutAt PrivateKeyType PrivateKeyBits",
    &[],
);
// `IntermediateCert` and `State` count as known although they are not converted. A CA that needs them has no root key in the
// snapshot, so the whole CA is reported as left out.
const CA_KEY: Known = Known("ID PrivateKey RootCert IntermediateCert", &[]);
const CA_CONFIG: Known = Known(
    "ClusterID Provider Config State ForceWithoutCrossSigning",
    &[],
);
const TOKEN: Known = Known(
    "AccessorID SecretID Name Description Roles Local AuthMethod CreateTime ExpirationTime ExpirationTTL Type Rules",
    GRANTS,
);
const POLICY: Known = Known("ID Name Description Rules Datacenters", &[]);
const ROLE: Known = Known("ID Name Description", GRANTS);
const GRANTS: &[(&str, Known)] = &[
    ("NodeIdentities", Known("NodeName Datacenter", &[])),
    ("Policies", Known("ID Name", &[])),
    ("ServiceIdentities", Known("ServiceName Datacenters", &[])),
    ("TemplatedPolicies", TEMPLATED_POLICY),
];
const TEMPLATED_POLICY: Known = Known(
    "TemplateID TemplateName Datacenters",
    &[("TemplateVariables", NAME)],
);
const AUTH_METHOD: Known = Known(
    "Name Type DisplayName Description MaxTokenTTL TokenLocality TokenNameFormat Config",
    &[],
);
const BINDING_RULE: Known = Known(
    "ID Description AuthMethod Selector BindType BindName",
    &[("BindVars", NAME)],
);
const NAME: Known = Known("Name", &[]);

/// The paths of the unknown fields that have a value, such as `Service.Priority`.
pub(super) fn fields(kind: u8, value: &Value) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let known = match kind {
        record::REGISTER => REGISTER,
        record::COORDINATES => COORDINATE,
        record::SERVICE_VIRTUAL_IP => VIRTUAL_IP,
        record::KVS => KEY,
        record::SESSION => SESSION,
        record::PREPARED_QUERY => QUERY,
        record::AUTOPILOT => AUTOPILOT,
        record::INTENTION => INTENTION,
        record::CA_ROOT => CA_ROOT,
        record::CA_PROVIDER_STATE => CA_KEY,
        record::CA_CONFIG => CA_CONFIG,
        record::ACL_TOKEN => TOKEN,
        record::ACL_POLICY => POLICY,
        record::ACL_ROLE => ROLE,
        record::ACL_AUTH_METHOD => AUTH_METHOD,
        record::ACL_BINDING_RULE => BINDING_RULE,
        // Config entries are checked against their own schemas, and the other types are not converted.
        _ => return found,
    };
    collect(value, &known, "", &mut found);
    found
}

fn collect(value: &Value, known: &Known, prefix: &str, found: &mut BTreeSet<String>) {
    for item in value.as_array().into_iter().flatten() {
        collect(item, known, prefix, found);
    }

    let Known(whole, nested) = known;
    for (name, value) in value.as_map().into_iter().flatten() {
        let name = name.as_str().unwrap_or_default();
        if is_bookkeeping(name, value) || whole.split(' ').any(|field| field == name) {
            continue;
        }
        if let Some((field, inner)) = nested.iter().find(|(field, _)| [name, "*"].contains(field)) {
            collect(value, inner, &format!("{prefix}{field}."), found);
        } else if !is_unset(&without_unset(into_json(value.clone()))) {
            found.insert(format!("{prefix}{name}"));
        }
    }
}

/// Whether Consul adds this field to objects of any type.
fn is_bookkeeping(name: &str, value: &Value) -> bool {
    match name {
        "CreateIndex" | "ModifyIndex" | "Hash" => true,
        "Namespace" | "Partition" | "SourceNS" | "DestinationNS" => value.as_str() == Some(DEFAULT),
        _ => false,
    }
}
