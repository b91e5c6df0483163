//! Reads the Secret of a cluster, and selects the credentials for requests to its agents.

use std::sync::Arc;

use agent_client::api::{Request, acl};
use k8s_openapi::api::core::v1::{Pod, Secret};
use serde_json::Value;

use super::agents::{AgentCredentials, AgentError, Agents, Target};
use super::listing::parse_wanted;
use super::targets::{ready_servers, recorded_leader};
use super::{Error, Shared, names, pod_status};
use operator_api::crd::{ConsulCluster, Stage, condition};
use operator_plan::security::foreign_tokens::{self, AclListing};
use operator_plan::security::token_rotation::{KnownToken, State, TokenOp, after_rotation};
use operator_plan::security::{self, ClusterSecrets, Data, agent_files, certificate_name};

/// Returns a function that selects the credentials for an agent from its pod's ports and arguments.
pub fn credentials_by_pod(
    cluster: &ConsulCluster,
    secrets: Option<&ClusterSecrets>,
) -> impl Fn(&Pod, bool) -> Arc<AgentCredentials> + use<> {
    // The operator's own token only exists after the bootstrap.
    let is_bootstrapped = cluster
        .status
        .as_ref()
        .is_some_and(|status| condition::is_true(&status.conditions, condition::BOOTSTRAPPED));
    let of = |server: bool, https: bool, gets_tokens: bool| {
        let tokens = if gets_tokens {
            secrets.map(|secrets| &secrets.tokens)
        } else {
            None
        };
        let authorities = secrets.map(|secrets| secrets.authorities.clone());
        let name = certificate_name(cluster, server);
        Arc::new(AgentCredentials {
            https: https.then(|| (authorities.unwrap_or_default(), name)),
            management: tokens.map(|tokens| tokens.management.clone()),
            operator: if is_bootstrapped {
                tokens.and_then(|tokens| Some(tokens.rotation.as_ref()?.current.operator.clone()))
            } else {
                None
            },
            recovery: tokens.map(|tokens| {
                if server {
                    tokens.recovery.clone()
                } else {
                    tokens.client_recovery.clone()
                }
            }),
        })
    };

    const EITHER: [bool; 2] = [false, true];
    let all = EITHER
        .map(|server| EITHER.map(|https| EITHER.map(|gets_tokens| of(server, https, gets_tokens))));
    move |pod, server| {
        let https = pod_status::has_port(pod, names::HTTPS);
        // Before the last ACL stage, a server accepts all requests and may not know the token yet. A client enforces ACLs as soon
        // as its servers do, so it gets the token earlier.
        let has_stage = |stage| pod_status::uses_config_file(pod, &agent_files::acl_file(stage));
        let gets_tokens = has_stage(Stage::Full) || (!server && has_stage(Stage::Prepared));
        Arc::clone(&all[usize::from(server)][usize::from(https)][usize::from(gets_tokens)])
    }
}

/// Parses the Secret with the keys, certificates and tokens of a cluster.
///
/// # Errors
/// A key is missing or invalid.
pub fn read_cluster_secrets(secret: Secret) -> Result<ClusterSecrets, security::InvalidSecret> {
    let annotations = secret.metadata.annotations.clone().unwrap_or_default();
    ClusterSecrets::read(&annotations, &data(secret))
}

/// The keys and values of a Secret.
pub fn data(secret: Secret) -> Data {
    let data = secret.data.unwrap_or_default();
    data.into_iter()
        .map(|(key, bytes)| (key, bytes.0))
        .collect()
}

/// Whether the leader confirms that no former management token has permissions, and that the tokens of other clusters' operators
/// are gone.
///
/// # Errors
/// An API error, or the cluster's Secret is damaged.
pub async fn are_former_tokens_revoked(
    shared: &Shared,
    namespace: &str,
    cluster: &ConsulCluster,
) -> Result<bool, Error> {
    if security::stages(cluster).acl < Stage::Full {
        return Ok(true);
    }
    let (servers, secrets) = ready_servers(&shared.client, namespace, cluster).await?;
    let Some(secrets) = secrets else {
        return Ok(true);
    };

    // Query the leader, because a follower may not have installed a restored snapshot yet.
    let leader = recorded_leader(cluster);
    let Some(leader) = servers.iter().find(|server| Some(&*server.node) == leader) else {
        return Ok(false);
    };
    let removals = foreign_token_removals(&shared.agents, leader, cluster, &secrets).await;
    let is_clean = removals.is_ok_and(|removals| !foreign_tokens::are_left(&removals));
    if !is_clean {
        return Ok(false);
    }

    let Some(state) = after_rotation(&secrets) else {
        return Ok(true);
    };
    let known = known_tokens(&shared.agents, leader, cluster, state).await;
    Ok(known.is_some_and(|known| state.revocations(&known).is_empty()))
}

/// The [`foreign_tokens::removals`] that are due. Tokens are listed only while the agents' token is missing.
///
/// # Errors
/// The leader did not list its tokens or policies.
pub async fn foreign_token_removals(
    agents: &Agents,
    leader: &Target,
    cluster: &ConsulCluster,
    secrets: &ClusterSecrets,
) -> Result<Vec<TokenOp>, AgentError> {
    if agents.knows_token(leader, &secrets.tokens.agent).await {
        return Ok(Vec::new());
    }

    let management = Some(secrets.tokens.management.as_str());
    let call = |request: Request<Value>| Box::pin(agents.call(leader, request, management));
    let read = async |request| {
        serde_json::from_str::<Value>(&call(request).await?).map_err(|error| leader.error(error))
    };

    let policies = read(acl::list(acl::Kind::Policy)).await?;
    let tokens = parse_wanted(&call(acl::list(acl::Kind::Token)).await?, |token| {
        foreign_tokens::is_relevant(token, secrets, &policies)
    });
    let listing = AclListing {
        tokens: tokens.map_err(|error| leader.error(error))?.into(),
        policies,
        replication: read(acl::replication()).await?,
    };
    Ok(foreign_tokens::removals(cluster, secrets, &listing))
}

/// The current and former management tokens that exist. `None` if the leader gives no definite answer for one of them.
pub async fn known_tokens(
    agents: &Agents,
    leader: &Target,
    cluster: &ConsulCluster,
    state: &State,
) -> Option<Vec<KnownToken>> {
    let mut known = Vec::new();
    for secret in state.watched() {
        let response = agents.call(leader, acl::token_self(), Some(secret));
        match response.await {
            Err(error) if error.is_forbidden => {}
            other => known.push(KnownToken::read(cluster, secret, &other.ok()?)?),
        }
    }
    Some(known)
}
