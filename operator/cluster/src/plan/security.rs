//! Chooses the next security action, and turns it into requests to the agents and changes of the cluster's Secret.

use agent_client::api::acl::{self, Link, NewPolicy, NewToken};
use agent_client::api::keyring;

use super::{Context, Keys, Purpose, Task, federation, reload, secrets};
use crate::Error;
use crate::snapshot::TokenState;
use operator_api::crd::Stage;
use operator_apply::{Call, Stop, Write};
use operator_plan::plan::{Scope, Task as Upkeep};
use operator_plan::security::foreign_tokens::{FOREIGN_TOKEN, are_left};
use operator_plan::security::token_rotation::{
    MANAGEMENT_POLICY, TokenOp, after_rotation, description,
};
use operator_plan::security::{self, Action, ClusterSecrets, KeyOp};

/// Names, descriptions and rules of the ACL policies for the agents' tokens.
const POLICIES: [(&str, &str, &str); 2] = [
    (
        security::AGENT_POLICY,
        security::AGENT_TOKEN,
        "node_prefix \"\" { policy = \"write\" }\nservice_prefix \"\" { policy = \"read\" }",
    ),
    (
        security::DNS_POLICY,
        security::DNS_TOKEN,
        "node_prefix \"\" { policy = \"read\" }\nservice_prefix \"\" { policy = \"read\" }\nquery_prefix \"\" { policy = \"read\" }",
    ),
];

/// The next security action within this scope.
pub(super) fn decide(
    context: &Context<'_>,
    own: &ClusterSecrets,
    scope: Scope,
    keys: Keys<'_>,
) -> Action {
    let cluster = context.cluster;
    let user = &context.snapshot.secrets.user;
    let evidence = &context.facts.evidence;
    match scope {
        Scope::All => security::decide(cluster, own, user, evidence, keys.random, keys.issuer),
        Scope::WithoutRestarts => {
            // Without this evidence, no rotation of the management token begins or continues.
            let mut evidence = evidence.clone();
            evidence.management_tokens = None;
            security::decide(cluster, own, user, &evidence, keys.random, keys.issuer)
        }
        Scope::Renewal => security::decide_renewal(cluster, own, user, evidence, keys.issuer),
        Scope::Hibernated => {
            security::decide_at_rest(cluster, own, user, evidence.now, keys.issuer)
        }
    }
}

/// The tasks that carry out an action.
pub(super) fn tasks(
    context: &Context<'_>,
    own: &ClusterSecrets,
    action: &Action,
    purpose: &Purpose,
) -> Vec<Task> {
    let answers = context.snapshot.details.security.as_ref();
    let writes = match action {
        Action::Nothing | Action::Wait(_) => return Vec::new(),
        Action::CreateTokens => return create_tokens(context, own, purpose),
        Action::Save(changed, _) => Ok(secrets::save(context, changed)),
        Action::Token(op) if token_repairs(context).contains(op) => return Vec::new(),
        Action::Token(op) => change_token(context, op),
        Action::Publish(record) => federation::publish_record(context, record),
        Action::Keyring(op, key) => {
            let request = match op {
                KeyOp::Install => keyring::install(key),
                KeyOp::Use => keyring::use_key(key),
                KeyOp::Remove => keyring::remove(key),
            };
            context.call_leader(request).map(|write| vec![write])
        }
        Action::Restart(pods) => {
            let expired = answers
                .into_iter()
                .flat_map(|answers| &answers.node_agents.expired);
            let due = expired.filter(|pod| {
                pod.deletion_timestamp.is_none()
                    && pod.name.as_ref().is_some_and(|name| pods.contains(name))
            });
            Ok(due
                .cloned()
                .map(|seen| Write::Stop {
                    seen,
                    way: Stop::Delete,
                })
                .collect())
        }
        Action::Reload(agents) => {
            let node_agents = answers
                .into_iter()
                .flat_map(|answers| &answers.node_agents.responding);
            let all = context
                .snapshot
                .targets
                .iter()
                .chain(node_agents.map(|(target, _)| target));
            let write = reload::tell_all(all.filter(|target| agents.contains(&target.node)));
            // Agents that fail to reload are asked again at the next reconcile.
            return vec![Task::new(Purpose::BestEffort, [write])];
        }
    };
    vec![Task::attempt(purpose.clone(), writes)]
}

/// The changes that revoke the former management tokens which a restore has brought back. Empty unless the upkeep includes them.
pub(super) fn token_repairs(context: &Context<'_>) -> Vec<TokenOp> {
    let snapshot = context.snapshot;
    if context
        .decision
        .upkeep
        .contains(&Upkeep::RevokeFormerTokens)
        && let Some(state) = snapshot.secrets.own.as_ref().and_then(after_rotation)
        && let Some(known) = &snapshot.details.management_tokens
    {
        return state.repairs(known);
    }
    Vec::new()
}

/// The task that removes the tokens of another cluster's operator. `None` if there is nothing to do.
pub(super) fn remove_foreign_tokens(context: &Context<'_>) -> Option<Task> {
    let removals = match &context.snapshot.details.foreign_tokens {
        Some(Ok(removals)) if !removals.is_empty() => removals,
        _ => return None,
    };
    let writes: Result<Vec<_>, _> = removals
        .iter()
        .map(|op| change_token(context, op))
        .collect();
    let writes = writes.map(|all| all.into_iter().flatten().collect());
    Some(Task::attempt(Purpose::Revocation, writes))
}

pub(super) fn change_token(context: &Context<'_>, op: &TokenOp) -> Result<Vec<Write>, Error> {
    let describe = |accessor: &str, description: String| {
        let token = NewToken {
            description,
            policies: vec![Link::Name(MANAGEMENT_POLICY.to_owned())],
            ..NewToken::default()
        };
        acl::update(acl::Kind::Token, accessor, &token)
    };
    let request = match op {
        TokenOp::Create(secret) => {
            acl::create(acl::Kind::Token, &management_token(context, secret))
        }
        TokenOp::Revoke(accessor) => {
            let without_policies = NewToken {
                description: description(context.cluster),
                ..NewToken::default()
            };
            acl::update(acl::Kind::Token, accessor, &without_policies)
        }
        TokenOp::MarkForeign(accessor) => describe(accessor, FOREIGN_TOKEN.to_owned()),
        TokenOp::MarkOwn(accessor) => describe(accessor, description(context.cluster)),
        TokenOp::Delete(accessor) => acl::delete(acl::Kind::Token, accessor),
    };
    Ok(vec![context.call_leader(request)?])
}

/// Creates the management token, because the leader does not know it. The request is refused until replication has started.
///
/// A secondary datacenter has no initial management token, so the request uses the replication token. After a restore, a leader
/// that has not restarted since a rotation knows only an old management token, so those are tried too.
pub(super) fn regain_access(context: &Context<'_>) -> Result<Vec<Write>, Error> {
    let Some(own) = &context.snapshot.secrets.own else {
        return Ok(Vec::new());
    };

    let exported = own.federation.replication_token.clone();
    let configured = security::AgentAcl::of(&context.cluster.spec).replication;
    let mut tokens = Vec::from_iter(exported.or(configured.map(|token| token.0)));
    if let Some(state) = &own.tokens.rotation {
        tokens.extend_from_slice(&state.revoked);
    }

    let leader = context.leader()?;
    let request = acl::create(
        acl::Kind::Token,
        &management_token(context, &own.tokens.management),
    );
    let call = |token: String| Call {
        token: (own.stages.acl > Stage::Disabled).then_some(token),
        ..Call::new(leader.clone(), request.clone())
    };
    Ok(vec![Write::CallAny(tokens.into_iter().map(call).collect())])
}

/// Creates the ACL tokens for agents and DNS, and their policies. Each token is useful on its own, so each has its own task.
fn create_tokens(context: &Context<'_>, own: &ClusterSecrets, purpose: &Purpose) -> Vec<Task> {
    let mut tasks = Vec::new();
    // Create the operator's token now, so that a new cluster has it when it becomes ready. The request fails if it already exists.
    if let Some(state) = &own.tokens.rotation
        && own.stages.acl == Stage::Full
    {
        let create = TokenOp::Create(state.current.operator.clone());
        tasks.push(Task::attempt(
            Purpose::BestEffort,
            change_token(context, &create),
        ));
    }

    let answers = context.snapshot.details.security.as_ref();
    let states = answers.map(|answers| answers.tokens).unwrap_or_default();
    let secrets = [&own.tokens.agent, &own.tokens.dns];
    for ((policy, secret), state) in POLICIES.into_iter().zip(secrets).zip(states) {
        // The agents' token waits for the removal of foreign tokens, because its absence shows that some may be left.
        let is_for_agents = *secret == own.tokens.agent;
        let writes = match &context.snapshot.details.foreign_tokens {
            Some(Ok(removals)) if is_for_agents && are_left(removals) => continue,
            Some(Err(error)) if is_for_agents => Err(error.clone().into()),
            _ => create_token(context, policy, secret, state),
        };
        tasks.push(Task::attempt(purpose.clone(), writes));
    }
    tasks
}

fn create_token(
    context: &Context<'_>,
    (name, description, rules): (&str, &str, &str),
    secret: &str,
    state: TokenState,
) -> Result<Vec<Write>, Error> {
    let mut writes = Vec::new();
    if state == TokenState::Missing {
        let policy = NewPolicy {
            name: name.to_owned(),
            description: description.to_owned(),
            rules: rules.to_owned(),
            datacenters: None,
        };
        writes.push(context.call_leader(acl::create(acl::Kind::Policy, &policy))?);
    }
    if state != TokenState::Known {
        let description = match context.desired.secondary_of {
            Some(_) => format!("{description} in datacenter {}", context.desired.datacenter),
            None => description.to_owned(),
        };
        let token = new_token(context, secret, &description, name);
        writes.push(context.call_leader(acl::create(acl::Kind::Token, &token))?);
    }
    Ok(writes)
}

/// A management token with this secret ID.
fn management_token(context: &Context<'_>, secret: &str) -> NewToken {
    new_token(
        context,
        secret,
        &description(context.cluster),
        MANAGEMENT_POLICY,
    )
}

/// A token with one policy.
fn new_token(context: &Context<'_>, secret: &str, description: &str, policy: &str) -> NewToken {
    let mut token = NewToken {
        secret_id: Some(secret.to_owned()),
        description: description.to_owned(),
        policies: vec![Link::Name(policy.to_owned())],
        ..NewToken::default()
    };
    if context.desired.secondary_of.is_some() {
        token.accessor_id = Some(security::accessor_in(&context.desired.datacenter, secret));
    }
    token
}
