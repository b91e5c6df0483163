//! Replication of policies, roles and tokens from the primary datacenter.

use std::time::Duration;

use tokio::time::Instant;

use super::{Position, VerifiedPrimary, WAIT_MAX, apply_all};
use crate::{Error, ReadOptions, Route, Server};
use agent_acl::replication::{ReplicationStatus, Rows, steps};
use agent_rpc::ReplicationProblem;
use agent_state::queries::{self, AclRow, AclRows, TypedQuery};
use agent_state::{AclCommand, AclToken, Command, TokenFilter};

use std::sync::Arc;

/// Waits for a change after `last_index`, and replicates it.
pub(super) async fn copy_acl(
    server: &Server,
    own_route: Route<'_>,
    primary: Route<'_>,
    last_index: u64,
) -> Result<Position, ReplicationProblem> {
    if !server.config.copies_tokens() {
        // Catch up first, because a newly elected leader may not have applied all committed token writes yet.
        server.up_to_date(Instant::now() + WAIT_MAX).await?;
        if !server.resolves_in_primary() {
            tokio::time::sleep(WAIT_MAX).await;
            return Ok(Position::default());
        }
    }

    let copied = replicate_acl(server, own_route, primary, last_index).await;
    let now_ms = server.env.clock.unix_ms();
    server
        .leader
        .update_acl_replication(|status| match &copied {
            Err(problem)
            | Ok((
                Position {
                    omission: Some(problem),
                    ..
                },
                _,
            )) => {
                status.error_ms = Some(now_ms);
                status.error = problem.to_string();
            }
            Ok((_, indexes)) => {
                (status.policies, status.roles, status.tokens) = *indexes;
                status.success_ms = Some(now_ms);
            }
        });
    copied.map(|(position, _)| position)
}

async fn replicate_acl(
    server: &Server,
    own_route: Route<'_>,
    primary: Route<'_>,
    last_index: u64,
) -> Result<(Position, (u64, u64, u64)), ReplicationProblem> {
    let verified = VerifiedPrimary::new(primary, server).await?;
    let copies_tokens = server.config.copies_tokens();
    // Read from the leader: a server that has just started has no tokens yet, and all local ones would be removed.
    let options = ReadOptions {
        min_index: last_index,
        wait: if last_index == 0 {
            Duration::ZERO
        } else {
            WAIT_MAX
        },
        ..ReadOptions::default()
    };
    let index = primary.read(queries::acl_grants(), options).await?;
    let index = index.index;

    // Tables that were never written have the index 1.
    if index > 1 && server.shared.load().acl().reset_index() == 0 {
        // Store the anonymous token: with empty ACL tables, any caller could bootstrap ACLs after this datacenter is promoted.
        let step = AclCommand::set_token(Box::new(AclToken::anonymous()), 0);
        own_route.write(Command::Acl(step)).await?;
    }

    // Read tokens first. The roles and policies that a token refers to were written before it, so the later reads include them.
    let (tokens, tokens_index) = if copies_tokens {
        read_rows(primary, queries::acl_tokens(TokenFilter::default())).await?
    } else {
        (Vec::new(), 0)
    };
    let (roles, roles_index) = read_rows(primary, queries::acl_roles(None)).await?;
    let (policies, policies_index) = read_rows(primary, queries::acl_policies()).await?;
    let wanted = Rows {
        policies,
        roles,
        tokens,
    };
    if copies_tokens && let Some(why) = wanted.unusable() {
        return Err(Error::Refused(why.to_owned()).into());
    }

    verified.confirm(primary, server).await?;
    if !(copies_tokens || server.resolves_in_primary()) {
        // Start over, because a snapshot with tokens was restored locally during the reads.
        return Ok((Position::default(), (0, 0, 0)));
    }

    let local = server.local_rows();
    let steps = steps(&wanted, &local, server.env.clock.unix_ms());
    let steps = steps.into_iter().map(|step| {
        tracing::debug!(target: "acl", "replication: {step:?}");
        Command::Acl(step)
    });
    let omission = apply_all(steps, |command| own_route.write(command)).await?;
    let position = Position {
        index,
        until_ms: 0,
        omission,
    };
    Ok((position, (policies_index, roles_index, tokens_index)))
}

/// Reads ACL objects from the leader, and returns them with their index.
async fn read_rows<K: AclRow>(
    route: Route<'_>,
    query: TypedQuery<AclRows<K>>,
) -> Result<(Vec<Arc<K>>, u64), Error> {
    let reply = route.read(query, ReadOptions::default()).await?;
    Ok((reply.answer.rows, reply.index))
}

impl Server {
    pub(super) fn resolves_in_primary(&self) -> bool {
        let authorizer = self.authorizer.as_ref();
        authorizer
            .is_some_and(|authorizer| authorizer.resolves_in_primary(self.shared.load().acl()))
    }

    /// Answers [`Request::ReplicationStatus`].
    pub(crate) fn acl_replication_status(&self) -> ReplicationStatus {
        let config = &self.config;
        let source = if config.is_secondary() {
            config.primary_datacenter.clone()
        } else {
            String::new()
        };
        let status = self.leader.acl_replication();
        let is_without_tokens = self.resolves_in_primary();
        ReplicationStatus {
            enabled: config.copies_tokens() || is_without_tokens,
            source,
            tokens: if is_without_tokens {
                ReplicationStatus::NO_TOKENS
            } else {
                status.tokens
            },
            ..status
        }
    }

    /// The policies, roles and tokens of this datacenter.
    fn local_rows(&self) -> Rows {
        let store = self.shared.load();
        Rows {
            policies: store.read(&queries::acl_policies()).rows,
            roles: store.read(&queries::acl_roles(None)).rows,
            tokens: store
                .read(&queries::acl_tokens(TokenFilter::default()))
                .rows,
        }
    }
}
