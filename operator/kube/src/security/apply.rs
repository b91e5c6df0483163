//! Carries out security actions by updating the Secrets that pods mount and by calling the agents.

use agent_client::api::acl::{self, Link, NewPolicy, NewToken};
use agent_client::api::{Request, agent, keyring};
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;

use super::super::apply::attempts::Attempts;
use super::super::objects::{Kind, Object};
use super::super::{Error, Kube, objects};
use crate::apply::federation::no_leader;
use operator_api::crd::Stage;
use operator_plan::observe::Observed;
use operator_plan::security::token_rotation::{TokenOp, after_rotation, description};
use operator_plan::security::{self, Action, KeyOp};

/// Names, descriptions and rules of the ACL policies for the agents' tokens.
const POLICIES: [(&str, &str, &str); 2] = [
    (
        "consul-operator-agents",
        security::AGENT_TOKEN,
        "node_prefix \"\" { policy = \"write\" }\nservice_prefix \"\" { policy = \"read\" }",
    ),
    (
        security::DNS_POLICY,
        security::DNS_TOKEN,
        "node_prefix \"\" { policy = \"read\" }\nservice_prefix \"\" { policy = \"read\" }\nquery_prefix \"\" { policy = \"read\" }",
    ),
];

impl Kube {
    /// Updates the Secrets that server and client pods mount.
    pub(crate) async fn apply_agent_secrets(&self, attempts: &mut Attempts) -> Result<(), Error> {
        let Some(secrets) = &self.secrets else {
            return Ok(());
        };
        for server in [true, false] {
            let object = objects::agent_secrets(&self.cluster, secrets, server);
            attempts.note(self.apply_agent_secret(&object).await)?;
        }
        Ok(())
    }

    async fn apply_agent_secret(&self, object: &Secret) -> Result<(), Error> {
        let name = object.name();
        let live = self.api::<Secret>().get_opt(name).await?;
        if let Some(live) = &live {
            // Check the owner first: an earlier resource's Secret has the same data, but is about to be deleted.
            self.check_ownership(Kind::Secret, name, &live.metadata)?;
            if live.data == object.data {
                return Ok(());
            }
        }
        self.write(object, live.as_ref().map(|live| &live.metadata))
            .await
    }

    /// Carries out an action. [`Action::Nothing`] and [`Action::Wait`] need no request.
    pub(super) async fn carry_out_action(
        &self,
        next: &Action,
        observed: &Observed,
    ) -> Result<(), Error> {
        match next {
            Action::Nothing | Action::Wait(_) => Ok(()),
            Action::Save(secrets, _) => self.save_secrets(secrets).await,
            Action::CreateTokens => self.create_tokens(observed).await,
            Action::Token(op) => self.change_token(observed, op).await,
            Action::Publish(record) => self.publish_record(observed, record).await,
            Action::Keyring(op, key) => {
                let request = match op {
                    KeyOp::Install => keyring::install(key),
                    KeyOp::Use => keyring::use_key(key),
                    KeyOp::Remove => keyring::remove(key),
                };
                self.call_leader(observed, request).await.map(drop)
            }
            Action::Restart(names) => {
                for pod in self.reader().daemon_pods().await? {
                    if names.contains(&pod.name_any()) && pod.metadata.deletion_timestamp.is_none()
                    {
                        self.delete_found(Kind::Pod, &pod.metadata).await?;
                    }
                }
                Ok(())
            }
            Action::Reload(agents) => {
                self.check_leadership()?;
                let mut targets = self.targets();
                targets.extend(self.daemons(&self.reader().daemon_pods().await?));
                for target in targets.iter().filter(|t| agents.contains(&t.node)) {
                    let agents = &self.shared.agents;
                    // Agents that fail to reload are asked again at the next reconciliation.
                    if let Err(error) = agents.tell(target, agent::reload()).await {
                        tracing::debug!(%error, "cannot reload the agent");
                    }
                }
                Ok(())
            }
        }
    }

    /// A management token with this secret ID.
    fn management_token(&self, secret: &str) -> NewToken {
        self.new_token(secret, &description(&self.cluster), "global-management")
    }

    /// A token with one policy.
    fn new_token(&self, secret: &str, description: &str, policy: &str) -> NewToken {
        let mut token = NewToken {
            secret_id: Some(secret.to_owned()),
            description: description.to_owned(),
            policies: vec![Link::Name(policy.to_owned())],
            ..NewToken::default()
        };
        if self.desired.secondary_of.is_some() {
            token.accessor_id = Some(security::accessor_in(&self.desired.datacenter, secret));
        }
        token
    }

    async fn change_token(&self, observed: &Observed, op: &TokenOp) -> Result<(), Error> {
        let request = match op {
            TokenOp::Create(secret) => {
                acl::create(acl::Kind::Token, &self.management_token(secret))
            }
            TokenOp::Revoke(accessor) => {
                let without_policies = NewToken {
                    description: description(&self.cluster),
                    ..NewToken::default()
                };
                acl::update(acl::Kind::Token, accessor, &without_policies)
            }
            TokenOp::Delete(accessor) => acl::delete(acl::Kind::Token, accessor),
        };
        self.call_leader(observed, request).await.map(drop)
    }

    /// Revokes the former management tokens that a restore has brought back.
    pub(crate) async fn revoke_former_tokens(&self, observed: &Observed) -> Result<(), Error> {
        let mut result = Ok(());
        if let Some(state) = self.secrets.as_ref().and_then(after_rotation)
            && let Some(known) = self.management_tokens(observed).await
        {
            for op in state.repairs(&known) {
                // Continue after an error, so that old tokens are revoked even if creating a token fails.
                result = result.and(self.change_token(observed, &op).await);
            }
        }
        result
    }

    /// Creates the management token if the leader does not know it. Safe to repeat.
    ///
    /// A secondary datacenter has no initial management token, so the request uses the replication token. After a restore, a
    /// leader that has not restarted since a rotation knows only an old management token, so those are tried too.
    pub async fn regain_access(&self, observed: &Observed) {
        let (Some(secrets), Ok(())) = (&self.secrets, self.check_leadership()) else {
            return;
        };

        let exported = secrets.federation.replication_token.clone();
        let configured = security::AgentAcl::of(&self.cluster.spec).replication;
        let mut tokens = Vec::from_iter(exported.or(configured.map(|token| token.0)));
        if let Some(state) = &secrets.tokens.rotation {
            tokens.extend_from_slice(&state.revoked);
        }

        for token in tokens {
            let management = self.management_token(&secrets.tokens.management);
            let request = acl::create(acl::Kind::Token, &management);
            let created = self.ask_leader(observed, request, Some(&token));
            // The request is refused until replication has started, and also if the token already exists.
            let Err(error) = created.await else {
                tracing::info!(cluster = self.name, "created the management token");
                return;
            };
            tracing::debug!(cluster = self.name, %error, "cannot create a token");
        }
    }

    /// Creates the ACL tokens for agents and DNS, and their policies. Safe to repeat.
    async fn create_tokens(&self, observed: &Observed) -> Result<(), Error> {
        let Some(secrets) = &self.secrets else {
            return Ok(());
        };
        // Create the operator's token now, so that a new cluster has it when it becomes ready. The request fails if it already
        // exists.
        if let Some(state) = &secrets.tokens.rotation
            && secrets.stages.acl == Stage::Full
            && let Err(error) = self
                .change_token(observed, &TokenOp::Create(state.current.operator.clone()))
                .await
        {
            tracing::debug!(cluster = self.name, %error, "cannot create the operator's token");
        }

        let secrets = [&secrets.tokens.agent, &secrets.tokens.dns];
        let mut result = Ok(());
        for (policy, secret) in POLICIES.into_iter().zip(secrets) {
            // Continue after an error, because each token is useful on its own.
            result = result.and(self.create_token(observed, policy, secret).await);
        }
        result
    }

    async fn create_token(
        &self,
        observed: &Observed,
        (name, description, rules): (&str, &str, &str),
        secret: &str,
    ) -> Result<(), Error> {
        let read = acl::read_by_name(acl::Kind::Policy, name);
        if self.call_leader(observed, read).await.is_err() {
            let policy = NewPolicy {
                name: name.to_owned(),
                description: description.to_owned(),
                rules: rules.to_owned(),
                datacenters: None,
            };
            self.call_leader(observed, acl::create(acl::Kind::Policy, &policy))
                .await?;
        }
        if !self.knows_token(observed, secret).await {
            let description = match self.desired.secondary_of {
                Some(_) => format!("{description} in datacenter {}", self.desired.datacenter),
                None => description.to_owned(),
            };
            let token = self.new_token(secret, &description, name);
            self.call_leader(observed, acl::create(acl::Kind::Token, &token))
                .await?;
        }
        Ok(())
    }

    /// Sends a request to the leader, with the management token.
    pub(crate) async fn call_leader<T>(
        &self,
        observed: &Observed,
        request: Request<T>,
    ) -> Result<String, Error> {
        self.check_leadership()?;
        let secrets = self.secrets.as_ref();
        let management = secrets.map(|secrets| secrets.tokens.management.as_str());
        self.ask_leader(observed, request, management).await
    }

    /// Sends a request to the leader without checking the operator's leadership. `token` is ignored while ACLs are disabled.
    pub(super) async fn ask_leader<T>(
        &self,
        observed: &Observed,
        request: Request<T>,
        token: Option<&str>,
    ) -> Result<String, Error> {
        let target = self.leader_target(observed).ok_or_else(no_leader)?;
        let has_acls = security::stages(&self.cluster).acl > Stage::Disabled;
        let token = if has_acls { token } else { None };
        let said = self.shared.agents.call(&target, request, token);
        Ok(said.await?)
    }
}
