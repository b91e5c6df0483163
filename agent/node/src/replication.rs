//! Replication from the primary datacenter: the leader of each secondary copies config entries and ACLs, and gets the
//! certificate authority's intermediate certificate.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::{AgentTokens, Caller, Route, Router, Scope};
use crate::LimitedBy;
use crate::{Error, ReadOptions, Server};
use agent_rpc::{Replicated, ReplicationProblem};

mod acl;
mod authority;
mod lineage;

use acl::copy_acl;
use authority::follow_primary_ca;
use lineage::VerifiedPrimary;

use agent_entries::name;
use agent_env::with_jitter;
use agent_state::queries::{self, TypedQuery};
use agent_state::{Command, ConfigEntry, ConfigEntryCommand, Outcome};

/// Timeout of the blocking query in the primary datacenter. Entries are compared again after it.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// Pause after a failure, plus a random time of up to the same length.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Pause after the first failure. Also the interval between checks whether a rebuilt primary has been restored or accepted.
const SHORT_PAUSE: Duration = Duration::from_secs(1);

/// The identity of a config entry: its kind and its case-folded name.
fn key(entry: &ConfigEntry) -> (String, String) {
    (entry.kind.clone(), name::fold(&entry.name).into_owned())
}

/// Commands that make the local config entries equal to the primary datacenter's. Deletions come first, so that two
/// conflicting entries never exist together. Pure.
fn steps(primary: &[Arc<ConfigEntry>], own: &[Arc<ConfigEntry>]) -> Vec<ConfigEntryCommand> {
    let wanted: BTreeSet<_> = primary.iter().map(|entry| key(entry)).collect();
    let known: BTreeMap<_, _> = own.iter().map(|entry| (key(entry), entry)).collect();
    let deletions = own
        .iter()
        .filter(|entry| !wanted.contains(&key(entry)))
        .map(|entry| ConfigEntryCommand::Delete {
            kind: entry.kind.clone(),
            name: entry.name.clone(),
            cas: None,
        });
    let updates = primary
        .iter()
        .filter(|entry| {
            let same =
                |own: &&&Arc<ConfigEntry>| (&own.name, &own.json) == (&entry.name, &entry.json);
            known.get(&key(entry)).filter(same).is_none()
        })
        .map(|entry| ConfigEntryCommand::Set {
            entry: Box::new(ConfigEntry::clone(entry)),
            cas: None,
        });
    deletions.chain(updates).collect()
}

/// Reads each entry that is about to be deleted from the primary, and keeps the deletion only if the entry is really absent
/// there. An entry that is missing from a list may only be hidden by ACLs.
async fn confirm_deletions<F: Future<Output = Result<Option<Arc<ConfigEntry>>, Error>>>(
    steps: Vec<ConfigEntryCommand>,
    mut read: impl FnMut(TypedQuery<Option<Arc<ConfigEntry>>>) -> F,
) -> Result<Vec<ConfigEntryCommand>, Error> {
    let mut confirmed = Vec::new();
    for step in steps {
        if let ConfigEntryCommand::Delete { kind, name, .. } = &step {
            match read(queries::entry(kind.clone(), name.clone())).await {
                Ok(None) => {}
                Ok(Some(_)) | Err(Error::Denied(_)) => continue,
                Err(error) => return Err(error),
            }
        }
        confirmed.push(step);
    }
    Ok(confirmed)
}

/// Applies replicated rows in order. A refused row does not block the later ones: the first refusal is returned after all have
/// been tried.
async fn apply_all<F: Future<Output = Result<Outcome, Error>>>(
    commands: impl Iterator<Item = Command>,
    mut propose: impl FnMut(Command) -> F,
) -> Result<Option<ReplicationProblem>, Error> {
    let mut refusal = None;
    for command in commands {
        match propose(command).await {
            Ok(Outcome::Error { text, .. }) | Err(Error::Refused(text)) => {
                refusal.get_or_insert(text);
            }
            Err(error @ Error::QuotaExceeded { .. }) => {
                refusal.get_or_insert(error.to_string());
            }
            Ok(_) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(refusal.map(|text| Error::Refused(text).into()))
}

/// Logs that a problem has begun, changed or ended.
fn log_change(what: Replicated, datacenter: &str, problem: Option<&ReplicationProblem>) {
    let name = what.name();
    match (what, problem) {
        (Replicated::CertificateAuthority, Some(error)) => tracing::warn!(
            target: "connect",
            "failed to replicate the CA from datacenter {datacenter}; keeping the current CA and retrying: {error}"
        ),
        (Replicated::CertificateAuthority, None) => {
            tracing::info!(target: "connect", "replication of the CA from datacenter {datacenter} resumed");
        }
        (_, Some(error)) => {
            tracing::warn!(target: "consul", "replication of {name} failed, will retry: error={error}");
        }
        (_, None) => tracing::info!(target: "consul", "replication of {name} resumed"),
    }
}

/// Position of the last successful replication.
#[derive(Default)]
struct Position {
    /// Index in the primary datacenter; 0 before the first replication.
    index: u64,
    /// When the next step is due even without a change in the primary, in milliseconds since the Unix epoch.
    until_ms: u64,
    /// Why part of the data was not replicated. Unlike a failure, this does not delay the replication of further changes.
    omission: Option<ReplicationProblem>,
}

/// Replicates one kind of data whenever it changes, while this server is the leader.
pub(crate) async fn replicate_from_primary(
    server: Arc<Server>,
    router: Arc<Router>,
    tokens: Arc<AgentTokens>,
    what: Replicated,
) {
    // Bypass rate limits, so that a limit in the primary cannot delay a deny intention or the deletion of a token.
    let scope = Scope {
        limited_by: LimitedBy::Nobody,
        ..Scope::of(Caller::Agent)
    };
    let server = &*server;
    let own_route = router.route(&scope);
    let datacenter = &server.config.primary_datacenter;
    let mut position = Position::default();
    let mut last_problem = None;
    let report = |problem| server.leader.set_replication_problem(what, problem);
    let mut last_token = None;
    let mut restores = server.shared.watch_restores();
    loop {
        if !server.leads() {
            position = Position::default();
            last_problem = None;
            report(None);
            let leads = |status: &agent_raft::Status| status.is_leader().then_some(());
            server.consensus.wait_until(leads).await;
        }

        // Start over when the token changes: a different token may see different rows at the same index.
        let token = tokens.replication();
        if last_token.replace(token.clone()).as_ref() != Some(&token) {
            position = Position::default();
        }
        let primary = scope
            .with_caller(token)
            .for_datacenter(datacenter, &server.config);
        let primary = router.route(&primary);

        let step = async {
            match what {
                Replicated::ConfigEntries => {
                    copy_entries(server, own_route, primary, position.index).await
                }
                Replicated::Acl => copy_acl(server, own_route, primary, position.index).await,
                Replicated::CertificateAuthority => {
                    follow_primary_ca(server, primary, &position).await
                }
            }
        };
        let result = tokio::select! {
            biased;
            // Start over after a local restore: the snapshot may contain rows, such as tokens, that the primary has deleted.
            Ok(()) = restores.changed() => None,
            result = step => Some(result),
        };
        let Some(result) = result else {
            position = Position::default();
            continue;
        };

        let problem = match &result {
            Ok(now) => now.omission.clone(),
            Err(problem) => Some(problem.clone()),
        };
        if problem != last_problem {
            log_change(what, datacenter, problem.as_ref());
        }
        // One failure is normal during an election, and before the first join.
        let is_first_failure =
            last_problem.is_none() && matches!(result, Err(ReplicationProblem::Failed(_)));
        report(if is_first_failure {
            None
        } else {
            problem.clone()
        });
        last_problem = problem;

        position = match result {
            Ok(now) => {
                // A lower index means that the primary was restored.
                if now.index < position.index {
                    Position::default()
                } else {
                    now
                }
            }
            Err(_) if !server.leads() => Position::default(),
            Err(ReplicationProblem::Failed(error)) if !is_first_failure => {
                let pause = with_jitter(RETRY_PAUSE, &*server.env.random);
                match (&server.membership.wan, error) {
                    // Retry early when the WAN membership changes.
                    (Some(wan), Error::NoPath | Error::Unreachable) => {
                        let mut members = wan.gossip.watch();
                        tokio::select! {
                            biased;
                            Ok(()) = members.changed() => {}
                            () = tokio::time::sleep(pause) => {}
                        }
                    }
                    _ => tokio::time::sleep(pause).await,
                }
                Position::default()
            }
            Err(_) => {
                tokio::time::sleep(SHORT_PAUSE).await;
                Position::default()
            }
        };
    }
}

/// Waits for a change after `last_index`, and replicates it.
async fn copy_entries(
    server: &Server,
    own_route: Route<'_>,
    primary: Route<'_>,
    last_index: u64,
) -> Result<Position, ReplicationProblem> {
    let verified = VerifiedPrimary::new(primary, server).await?;
    let query = queries::entries(String::new());
    // Read from the leader: a server that has just started has no entries yet, and all local ones would be removed.
    let options = ReadOptions {
        min_index: last_index,
        wait: if last_index == 0 {
            Duration::ZERO
        } else {
            WAIT_MAX
        },
        ..ReadOptions::default()
    };
    let reply = primary.read(query.clone(), options).await?;
    let own = server.shared.load().read(&query);

    let mut steps = steps(&reply.answer, &own);
    if reply.filtered {
        let read = |query| async move {
            let found = primary.read(query, ReadOptions::default()).await;
            found.map(|reply| reply.answer)
        };
        steps = confirm_deletions(steps, read).await?;
    }

    verified.confirm(primary, server).await?;
    let steps = steps.into_iter().map(|step| {
        if let ConfigEntryCommand::Delete { kind, name, .. } = &step {
            tracing::info!(target: "consul", "removing a config entry that the primary datacenter does not have: kind={kind} name={name}");
        }
        Command::Entry(step)
    });
    let refusal = apply_all(steps, |command| own_route.write(command)).await?;
    Ok(Position {
        index: reply.index,
        until_ms: 0,
        omission: refusal.or(reply.filtered.then_some(ReplicationProblem::HiddenEntries)),
    })
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;
    use agent_state::{Query, Refusal};

    fn entry(kind: &str, name: &str, json: &str) -> Arc<ConfigEntry> {
        Arc::new(ConfigEntry {
            kind: kind.to_owned(),
            name: name.to_owned(),
            json: json.into(),
            ..ConfigEntry::default()
        })
    }

    #[test]
    fn config_entries_become_equal_to_those_of_the_primary_datacenter() {
        let own = [
            entry("k", "same", "1"),
            entry("k", "changed", "1"),
            entry("k", "gone", "1"),
        ];
        let primary = [
            ConfigEntry {
                modify_index: 99,
                ..ConfigEntry::clone(&own[0])
            }
            .into(),
            entry("k", "changed", "2"),
            entry("k", "new", "3"),
        ];
        let done: Vec<_> = steps(&primary, &own)
            .into_iter()
            .map(|step| match step {
                ConfigEntryCommand::Set { entry, cas: None } => {
                    format!("set {} {}", entry.name, &*entry.json)
                }
                ConfigEntryCommand::Delete {
                    name, cas: None, ..
                } => format!("delete {name}"),
                other => panic!("{other:?}"),
            })
            .collect();
        assert_eq!(done, ["delete gone", "set changed 2", "set new 3"]);
        assert_eq!(steps(&primary, &primary), []);
        assert_eq!(steps(&[], &own).len(), 3);
    }

    #[tokio::test]
    async fn replication_continues_with_the_next_command_after_one_is_refused() {
        let commands = || (1..=4).map(|up_to| Command::ReapTombstones { up_to });
        let mut tried = 0;
        let result = apply_all(commands(), |command| {
            tried += 1;
            ready(match command {
                Command::ReapTombstones { up_to: 2 } => Err(Error::Refused("not now".to_owned())),
                Command::ReapTombstones { up_to: 3 } => Ok(Outcome::Error {
                    code: Refusal::InvalidEntry,
                    text: "invalid".to_owned(),
                }),
                _ => Ok(Outcome::Done),
            })
        });
        assert_eq!(
            result.await,
            Ok(Some(Error::Refused("not now".to_owned()).into()))
        );
        assert_eq!(tried, 4);

        // Without a leader, the remaining commands would fail as well.
        tried = 0;
        let result = apply_all(commands(), |_| {
            tried += 1;
            ready(Err(Error::NoLeader))
        });
        assert_eq!(result.await, Err(Error::NoLeader));
        assert_eq!(tried, 1);
    }

    #[tokio::test]
    async fn config_entry_that_acls_hide_in_the_primary_is_not_deleted_locally() {
        let own = ["gone", "hidden", "back"].map(|name| entry("k", name, "1"));
        let visible = [entry("k", "new", "1")];
        let confirmed = confirm_deletions(steps(&visible, &own), |query| {
            ready(match query.query() {
                Query::Entry { name, .. } if name == "gone" => Ok(None),
                Query::Entry { name, .. } if name == "back" => Ok(Some(own[2].clone())),
                _ => Err(Error::Denied("Permission denied".into())),
            })
        });
        assert_eq!(confirmed.await, Ok(steps(&visible, &own[..1])));
    }

    #[test]
    fn a_config_entry_is_updated_when_only_the_case_of_its_name_changed() {
        let steps = steps(&[entry("k", "Web", "1")], &[entry("k", "web", "1")]);
        assert!(
            matches!(&steps[..], [ConfigEntryCommand::Set { entry, .. }] if entry.name == "Web")
        );
    }
}
