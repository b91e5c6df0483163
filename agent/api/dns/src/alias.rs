//! Resolves the host names that services and nodes have in place of an address.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use hickory_proto::op::Query as Question;
use hickory_proto::rr::{Name, RData, Record, RecordType};

use super::answer::{Content, Group};
use super::lookup::Lookup;
use super::name::ParsedName;
use super::recursor::Recursors;

/// Maximum length of a CNAME chain. The limit also breaks CNAME loops.
const CHAIN_MAX: usize = 3;

/// Maximum number of hosts that are resolved for one response. Clients resolve the others themselves.
const HOSTS_MAX: usize = 256;

/// Maximum number of hosts that are resolved concurrently for one response. Each may need a socket to a recursor.
const CONCURRENT_HOSTS_MAX: usize = 8;

/// Time after which no further host is resolved, so that a slow recursor does not make the client time out.
const START_TIME_MAX: Duration = Duration::from_secs(1);

/// Returns the first target name in the group that has no address record yet.
fn unresolved(group: &Group, kind: RecordType) -> Option<Name> {
    match kind {
        RecordType::A | RecordType::AAAA | RecordType::ANY => alias(&group.answers),
        RecordType::SRV if group.additionals.is_empty() => {
            group.answers.iter().find_map(|record| match &record.data {
                RData::SRV(srv) => Some(srv.target.clone()),
                _ => None,
            })
        }
        RecordType::SRV => alias(&group.additionals),
        _ => None,
    }
}

/// The name that the first CNAME record refers to.
fn alias(records: &[Record]) -> Option<Name> {
    records.iter().find_map(|record| match &record.data {
        RData::CNAME(target) => Some(target.0.clone()),
        _ => None,
    })
}

/// Whether a response needs [`follow`].
pub(super) fn has_aliases(content: &Content, kind: RecordType) -> bool {
    let mut groups = content.groups.iter();
    groups.any(|group| unresolved(group, kind).is_some())
}

/// Adds the addresses of host names. Names of the cluster are looked up in the state, others by the recursors.
pub(super) async fn follow(
    lookup: &Lookup,
    recursors: &Recursors,
    groups: &mut [Group],
    kind: RecordType,
    client: IpAddr,
) {
    // Resolve each host only once, because several instances may share it.
    let mut seen = BTreeSet::new();
    let hosts: Vec<Name> = groups
        .iter()
        .filter_map(|group| unresolved(group, kind))
        .filter(|host| seen.insert(host.clone()))
        .take(HOSTS_MAX)
        .collect();

    let resolved: BTreeMap<Name, Vec<Record>> = stream::iter(hosts)
        .take_until(tokio::time::sleep(START_TIME_MAX))
        .map(|host| async move {
            let mut records = Vec::new();
            let mut next = Some(host.clone());
            for _ in 0..CHAIN_MAX {
                let Some(name) = next else { break };
                let (found, after) = resolve(lookup, recursors, &name, kind, client).await;
                records.extend(found);
                next = after;
            }
            (host, records)
        })
        .buffer_unordered(CONCURRENT_HOSTS_MAX)
        .collect()
        .await;

    for group in groups {
        let found = unresolved(group, kind).and_then(|host| resolved.get(&host));
        let records = match kind {
            RecordType::SRV => &mut group.additionals,
            _ => &mut group.answers,
        };
        for record in found.into_iter().flatten() {
            if !records.contains(record) {
                records.push(record.clone());
            }
        }
    }
}

/// Resolves one name. Returns its records and the next name in the CNAME chain.
async fn resolve(
    lookup: &Lookup,
    recursors: &Recursors,
    name: &Name,
    kind: RecordType,
    client: IpAddr,
) -> (Vec<Record>, Option<Name>) {
    let ParsedName::InDomain(target, domain) = lookup.domains.parse(name, RecordType::A) else {
        let kind = match kind {
            RecordType::SRV => RecordType::A,
            kind => kind,
        };
        // There is no next name, because a recursor follows the CNAME chain itself.
        return (recursors.resolve(name, kind).await, None);
    };
    let kind = match kind {
        RecordType::SRV => RecordType::ANY,
        kind => kind,
    };
    let question = Question::query(name.clone(), kind);
    match lookup.look_up(target, &question, &domain, client).await {
        Ok(content) => {
            let records = content.groups.into_iter().flat_map(|group| group.answers);
            let is_address = |record: &Record| {
                let kind = record.record_type();
                matches!(kind, RecordType::A | RecordType::AAAA | RecordType::CNAME)
            };
            let records: Vec<Record> = records.filter(is_address).collect();
            let next = alias(&records);
            (records, next)
        }
        Err(error) => {
            tracing::debug!(target: "dns", %name, %error, "Failed to resolve an alias");
            (Vec::new(), None)
        }
    }
}
