//! One look at a resource and its object in Consul.

use std::time::Duration;

use agent_env::{OsRandom, Random as _};
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::api::{DynamicObject, Patch};
use kube::{Api, Resource as _, ResourceExt as _};
use serde_json::{Value, json};

use super::{ObjectKind, Worker};
use operator_api::crd::{
    CommonMetadata, ConsulCluster, ConsulObjectStatus, DeletionPolicy, PodMetadata, condition,
};
use operator_api::k8s::non_empty;
use operator_consul_objects::{
    Answer, BINDING_RULES, Decision, Declared, FINALIZER, Request, SIGNING_KEYS, TOKEN_RECORD,
    Verdict, answer_to_read, answer_to_write, conditions, decide, handover, is_owned, is_restored,
    is_to_delete, owns, pause, ready_cluster, recorded_accessor, remains, renewal_time, secret,
    token_record, unconfirmed_deletion,
};
use operator_kube::agents::Connection;
use operator_kube::events::{self, ClusterEvent};
use operator_kube::{Error, if_unchanged, patch_params, post_params};
use operator_plan::common_metadata;
use operator_plan::problem::one_line;
use operator_runtime::{publish, removal};

/// Shortest pause before the renewal of a token.
const SOON: Duration = Duration::from_secs(5);
/// Shortest time between two renewals, whatever the agents' clock says. Tokens are valid for at
/// least a minute.
const RENEWAL_SECONDS_MIN: i64 = 30;

/// Why a look ends before the object matches the spec.
enum Halt {
    /// The resource says why.
    Report(Verdict),
    Failed(Error),
}

impl<E: Into<Error>> From<E> for Halt {
    fn from(error: E) -> Self {
        Halt::Failed(error.into())
    }
}

fn halt<T>(verdict: Verdict) -> Result<T, Halt> {
    Err(Halt::Report(verdict))
}

/// A look at one resource.
pub(super) struct Look<'a> {
    worker: &'a Worker,
    api: Api<DynamicObject>,
    /// The resource as the API server has it.
    object: DynamicObject,
    declared: Declared,
    /// The status as the API server has it.
    stored: ConsulObjectStatus,
    /// The status that this look arrives at.
    status: ConsulObjectStatus,
    now: Timestamp,
    /// When the token is replaced.
    renewal: Option<Timestamp>,
    /// The primary datacenter, if the object is read there instead of from the local replica.
    primary: Option<String>,
}

impl<'a> Look<'a> {
    pub(super) fn new(
        worker: &'a Worker,
        api: Api<DynamicObject>,
        object: DynamicObject,
        declared: Declared,
    ) -> Self {
        Look {
            worker,
            api,
            object,
            stored: declared.status.clone(),
            status: declared.status.clone(),
            declared,
            now: (worker.now)(),
            renewal: None,
            primary: None,
        }
    }

    /// Carries it out. Returns the delay before the next one.
    pub(super) async fn run(mut self) -> Result<Option<Duration>, Error> {
        let (namespace, name) = (&self.declared.namespace, &self.declared.content.cluster);
        let is_deleted = self.object.metadata.deletion_timestamp.is_some();
        if is_deleted {
            if let Some(left) = removal::time_to_settle(&self.object.metadata, self.now) {
                return Ok(Some(left));
            }
            // It may have been deleted together with this resource.
            self.worker.clusters.forget(namespace, name);
        }
        let cluster = self.worker.cluster(namespace, name).await?;
        let cluster = (*cluster).as_ref();
        // Writes go to the primary. A replica has other indexes than `cas` needs, and may not have the object to delete yet.
        // Each datacenter has its own auth methods.
        let kind = self.declared.kind;
        if (is_deleted && kind != ObjectKind::AuthMethod) || kind == ObjectKind::ConfigEntry {
            self.primary = cluster
                .and_then(|cluster| cluster.spec.secondary_of())
                .map(str::to_owned);
        }
        let ended = match is_deleted {
            true => self.clean_up(cluster).await,
            false => self.synchronise(cluster).await,
        };
        let verdict = match ended {
            Ok(()) if is_deleted => return Ok(None),
            Ok(()) => Verdict::synced(),
            Err(Halt::Report(verdict)) => verdict,
            Err(Halt::Failed(error)) => {
                let is_of_agent = matches!(error, Error::Agent(_));
                if is_of_agent {
                    // Another server may answer, or the same one with other credentials.
                    let Declared {
                        namespace, content, ..
                    } = &self.declared;
                    self.worker.connections.forget(namespace, &content.cluster);
                }
                match lasting_reason(&error) {
                    Some(reason) => Verdict::refused(reason),
                    // Agents that cannot keep up must not be asked more often.
                    None if is_of_agent && !is_deleted && self.is_settled() => {
                        return Ok(Some(pause(&Verdict::synced(), &[], self.now)));
                    }
                    // The conditions must not go on describing an earlier spec.
                    None if is_of_agent
                        && self.stored.observed_generation != Some(self.declared.generation) =>
                    {
                        Verdict::waiting("ClusterUnavailable", one_line(&error.to_string()))
                    }
                    None => return Err(error),
                }
            }
        };
        self.report(&verdict).await?;
        let again = pause(&verdict, &self.status.conditions, self.now);
        let renewal = self.renewal.map(|at| {
            let seconds = at.as_second().saturating_sub(self.now.as_second());
            Duration::from_secs(u64::try_from(seconds).unwrap_or(0)).max(SOON)
        });
        Ok(Some(renewal.map_or(again, |renewal| renewal.min(again))))
    }

    /// Whether the object matched this spec at the last look, and does not expire.
    fn is_settled(&self) -> bool {
        self.stored.observed_generation == Some(self.declared.generation)
            && self.declared.content.expiration_ttl.is_none()
            && condition::is_true(&self.stored.conditions, condition::SYNCED)
    }

    /// Makes the object in Consul match the spec.
    async fn synchronise(&mut self, cluster: Option<&ConsulCluster>) -> Result<(), Halt> {
        let kind = self.declared.kind;
        // Without the cluster there is nothing to clean up later, when perhaps no operator runs.
        if !remains(cluster) {
            self.set_finalizer(false).await?;
            // The next cluster of that name may lack the object without anybody having deleted it.
            self.status.modify_index = None;
        }
        if let Some(problem) = &self.declared.content.problem {
            return halt(Verdict::stalled("InvalidSpec", problem.clone()));
        }
        let cluster = ready_cluster(&self.declared, cluster).map_err(Halt::Report)?;
        if kind == ObjectKind::AuthMethod {
            self.declared.trust(&self.worker.issuer().await?);
        }
        let stored_secret = self.stored_secret().await?;
        let namespace = &self.declared.namespace;
        let connection = self.worker.connection(namespace, cluster).await?;
        let claims = self.worker.claims(kind, namespace).await?;
        self.recover_token(&connection).await?;
        let id = self.status.consul_id.as_deref();
        let mut found = self.find(&connection, id).await?;
        if self.is_due(found.as_ref()) {
            // The old token is not deleted: applications need time to read the new one.
            self.status.previous_id = self.status.consul_id.take();
            self.status.applied_generation = None;
            found = None;
        }
        let reverted = match decide(&self.declared, found.as_ref(), &claims) {
            Decision::Keep => None,
            Decision::Write { reverted } => Some(reverted),
            Decision::Report(verdict) => return halt(verdict),
            Decision::Yield(verdict) => {
                self.status.applied_generation = None;
                self.status.consul_id = None;
                self.status.modify_index = None;
                self.set_finalizer(false).await?;
                return halt(verdict);
            }
        };
        let deletes = self.declared.content.deletion_policy == DeletionPolicy::Delete;
        self.set_finalizer(deletes).await?;
        if let Some(reverted) = reverted {
            if found.is_none() {
                self.announce().await?;
            }
            let id = self.status.consul_id.as_deref();
            let request = self.declared.write_request(found.as_ref(), id);
            self.write(&connection, request).await?;
            for request in self.declared.rule_requests(found.as_ref()) {
                self.write(&connection, request).await?;
            }
            self.update_previous_token(&connection).await?;
            let id = self.status.consul_id.as_deref();
            found = self.find(&connection, id).await?;
            if found.is_some() {
                self.status.last_sync_time = Some(Time(self.now));
                self.written(&reverted).await;
            }
        }
        let Some(found) = found else {
            return halt(self.changed_meanwhile());
        };
        self.status.applied_generation = Some(self.declared.generation);
        self.status.consul_id = self.declared.id_of(&found).map(str::to_owned);
        self.status.modify_index = found.get("ModifyIndex").and_then(Value::as_i64);
        if kind == ObjectKind::Token {
            self.renewal = renewal_time(&found);
            self.store_secret(stored_secret, &found, &cluster.spec.common_metadata)
                .await?;
            self.record_token(&found).await?;
        }
        // Consul accepts a binding rule for a missing policy or role, and then refuses the login.
        for (path, missing) in self.declared.rule_targets() {
            if read(&connection, &path).await?.is_none() {
                return halt(missing);
            }
        }
        Ok(())
    }

    /// Deletes the object in Consul, unless the operator is being removed, and lets the resource go.
    async fn clean_up(&mut self, cluster: Option<&ConsulCluster>) -> Result<(), Halt> {
        if !removal::has_finalizer(&self.object, FINALIZER) {
            return Ok(());
        }
        let plural = self.declared.kind.resource().plural;
        if is_to_delete(&self.declared, cluster)
            && !removal::is_crd_deleted(&self.worker.shared.client, &plural).await?
        {
            if let Some(verdict) = unconfirmed_deletion(&self.declared, &self.object, cluster) {
                return halt(verdict);
            }
            let cluster = ready_cluster(&self.declared, cluster).map_err(Halt::Report)?;
            let namespace = &self.declared.namespace;
            let connection = self.worker.connection(namespace, cluster).await?;
            // A successor may have been created together with the deletion.
            self.worker.claims.expire(namespace, &plural, self.now);
            let claims = self.worker.claims(self.declared.kind, namespace).await?;
            // A token that was replaced may still be valid.
            let mut ids = vec![self.status.consul_id.as_deref()];
            ids.extend(self.status.previous_id.as_deref().map(Some));
            for id in ids {
                let found = self.find(&connection, id).await?;
                let found = found.filter(|found| owns(&self.declared, found, &claims));
                if let Some(found) = found {
                    if let Some(verdict) = handover(&self.declared, &claims) {
                        return halt(verdict);
                    }
                    let request = self.declared.delete_request(&found);
                    self.write(&connection, request).await?;
                }
            }
        }
        self.set_finalizer(false).await?;
        Ok(())
    }

    /// The annotation [`TOKEN_RECORD`], or an empty string.
    fn recorded(&self) -> &str {
        self.object
            .annotations()
            .get(TOKEN_RECORD)
            .map_or("", String::as_str)
    }

    /// Gives a resource that was restored without its status its token back.
    async fn recover_token(&mut self, connection: &Connection) -> Result<(), Halt> {
        if self.declared.kind != ObjectKind::Token || self.status.consul_id.is_some() {
            return Ok(());
        }
        let id = recorded_accessor(self.recorded()).map(str::to_owned);
        let found = self.find(connection, id.as_deref()).await?;
        if found.is_some_and(|token| token_record(&self.declared, &token) == self.recorded()) {
            self.status.consul_id = id;
            self.status.applied_generation = Some(0);
            self.declared.status = self.status.clone();
        }
        Ok(())
    }

    /// Writes the annotation [`TOKEN_RECORD`]. The token works without it, so a refusal is only logged.
    async fn record_token(&mut self, token: &Value) -> Result<(), Error> {
        let record = token_record(&self.declared, token);
        if record == self.recorded() {
            return Ok(());
        }
        self.worker.shared.check_leadership()?;
        let patch = json!({"metadata": {
            "resourceVersion": self.object.metadata.resource_version,
            "annotations": {TOKEN_RECORD: record},
        }});
        let (namespace, resource) = (&self.declared.namespace, &self.declared.resource);
        let patched = self
            .api
            .patch(resource, &patch_params(), &Patch::Merge(&patch))
            .await;
        match patched.map_err(Error::from) {
            Ok(object) => self.object = object,
            Err(error) if error.refusal().is_some() => {
                tracing::warn!(namespace, resource, %error, "cannot record the token");
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Applies a changed spec to the token that was replaced, which pods may use until it expires.
    async fn update_previous_token(&self, connection: &Connection) -> Result<(), Halt> {
        let id = self.status.previous_id.as_deref();
        if id.is_some()
            && self.declared.status.applied_generation != Some(self.declared.generation)
            && let Some(previous) = self.find(connection, id).await?
        {
            let request = self.declared.write_request(Some(&previous), id);
            self.write(connection, request).await?;
        }
        Ok(())
    }

    /// Whether a token expires soon.
    fn is_due(&self, found: Option<&Value>) -> bool {
        let token = found.filter(|_| self.declared.kind == ObjectKind::Token);
        let is_new = self.status.last_sync_time.as_ref().is_some_and(|written| {
            let age_seconds = self.now.as_second() - written.0.as_second();
            (0..RENEWAL_SECONDS_MIN).contains(&age_seconds)
        });
        let renewal = token.and_then(renewal_time);
        !is_new && renewal.is_some_and(|at| at <= self.now)
    }

    /// Reads the object in Consul, which had that ID.
    async fn find(&self, connection: &Connection, id: Option<&str>) -> Result<Option<Value>, Halt> {
        let query = agent_client::query(self.primary.as_deref().map(|name| ("dc", Some(name))));
        for path in self.declared.read_paths(id) {
            if let Some(mut found) = read(connection, &format!("{path}{query}")).await? {
                if let (Some(path), Value::Object(method)) =
                    (self.declared.rules_path(), &mut found)
                {
                    method.insert(
                        BINDING_RULES.to_owned(),
                        json!(read(connection, &path).await?),
                    );
                }
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    async fn write(&self, connection: &Connection, request: Request) -> Result<(), Halt> {
        self.worker.shared.check_leadership()?;
        let Request { method, path, body } = request;
        let (status, body) = connection.exchange(method, &path, body).await?;
        match answer_to_write(status, &body) {
            Answer::Done => Ok(()),
            Answer::Changed => halt(self.changed_meanwhile()),
            Answer::Refused(refusal) => halt(Verdict::refused(refusal)),
        }
    }

    fn changed_meanwhile(&self) -> Verdict {
        let title = self.declared.title();
        let message = format!("the {title} was modified concurrently in Consul");
        Verdict::waiting("ChangedMeanwhile", message)
    }

    /// Records that an ACL object is about to be created, so that an interrupted creation is
    /// recognised later. Config entries carry a mark.
    async fn announce(&mut self) -> Result<(), Halt> {
        let is_announced = self.status.applied_generation == Some(0);
        if is_announced || self.declared.kind == ObjectKind::ConfigEntry {
            return Ok(());
        }
        if self.declared.kind == ObjectKind::Token {
            self.status.consul_id = Some(OsRandom.uuid().to_string());
        }
        self.status.applied_generation = Some(0);
        self.write_status().await?;
        Ok(())
    }

    /// Reports a write.
    async fn written(&self, reverted: &[String]) {
        let (namespace, resource) = (&self.declared.namespace, &self.declared.resource);
        let kind = self.declared.kind;
        if reverted.is_empty() || reverted == [SIGNING_KEYS] {
            tracing::info!(namespace, resource, ?kind, "written to Consul");
            return;
        }
        let note = format!("reverted manual changes in Consul: {}", reverted.join(", "));
        tracing::info!(namespace, resource, ?kind, "{note}");
        self.publish(events::normal("Reverted", note)).await;
    }

    /// The Secret of a token, if it exists.
    async fn stored_secret(&self) -> Result<Option<Secret>, Halt> {
        let Some(name) = &self.declared.content.secret_name else {
            return Ok(None);
        };
        match self.secrets().get_opt(name).await? {
            Some(secret)
                if !is_owned(&secret, &self.declared)
                    && !is_restored(&secret, &self.declared, self.recorded()) =>
            {
                let kind = ObjectKind::Token.resource().kind;
                let mut owners = secret.owner_references().iter();
                if owners.any(|owner| owner.kind == kind && owner.name == self.declared.resource) {
                    let message =
                        format!("Secret {name} of a previous resource is about to be deleted");
                    return halt(Verdict::waiting("SecretExists", message));
                }
                let message = format!(
                    "Secret {name} exists and is not owned by this resource: delete it, or create a new ConsulACLToken with a different spec.secretName"
                );
                halt(Verdict::stalled("SecretExists", message))
            }
            found => Ok(found),
        }
    }

    /// Writes the token to its Secret, unless it is there.
    async fn store_secret(
        &self,
        stored: Option<Secret>,
        token: &Value,
        common: &CommonMetadata,
    ) -> Result<(), Error> {
        let mut wanted = secret(&self.declared, token);
        common_metadata::add(&mut wanted.metadata, common);
        let name = wanted.name_any();
        let Some(stored) = stored else {
            self.worker.shared.check_leadership()?;
            self.secrets().create(&post_params(), &wanted).await?;
            return Ok(());
        };
        let has_owner = is_owned(&stored, &self.declared);
        let live = stored.data.unwrap_or_default();
        let mut data = wanted.data.iter().flatten();
        let metadata = common_metadata::patch(&stored.metadata, common, &PodMetadata::default());
        if has_owner && metadata.is_none() && data.all(|(key, value)| live.get(key) == Some(value))
        {
            return Ok(());
        }
        self.worker.shared.check_leadership()?;
        let mut patch = if_unchanged(
            json!({"metadata": metadata, "data": wanted.data}),
            &stored.metadata,
        );
        if !has_owner {
            patch["metadata"]["ownerReferences"] = json!(wanted.metadata.owner_references);
        }
        let secrets = self.secrets();
        secrets
            .patch(&name, &patch_params(), &Patch::Merge(&patch))
            .await?;
        Ok(())
    }

    fn secrets(&self) -> Api<Secret> {
        let client = self.worker.shared.client.clone();
        Api::namespaced(client, &self.declared.namespace)
    }

    async fn set_finalizer(&mut self, is_wanted: bool) -> Result<(), Error> {
        let shared = &self.worker.shared;
        removal::set_finalizer(shared, &self.api, &mut self.object, FINALIZER, is_wanted).await
    }

    /// Writes the status, and an Event if there is a new problem.
    async fn report(&mut self, verdict: &Verdict) -> Result<(), Error> {
        let generation = self.declared.generation;
        self.status.observed_generation = Some(generation);
        self.status.name = non_empty(&self.declared.content.name);
        let mut before = self.stored.conditions.iter();
        let before = before.find(|condition| condition.type_ == condition::SYNCED);
        let is_new = before.is_none_or(|before| before.reason != verdict.reason);
        self.status.conditions = conditions(verdict, &self.stored.conditions, generation, self.now);
        self.write_status().await?;
        if is_new && verdict.is_problem() {
            let note = verdict.message.clone();
            self.publish(events::warning(verdict.reason, note)).await;
        }
        Ok(())
    }

    /// Replaces the status that was read. Fails with a conflict if it was changed in the meantime.
    async fn write_status(&mut self) -> Result<(), Error> {
        if self.status == self.stored {
            return Ok(());
        }
        self.worker.shared.check_leadership()?;
        let mut changed = self.object.clone();
        changed.data["status"] = serde_json::to_value(&self.status)?;
        let (name, params) = (&self.declared.resource, post_params());
        self.object = self.api.replace_status(name, &params, &changed).await?;
        self.stored = self.status.clone();
        Ok(())
    }

    async fn publish(&self, event: ClusterEvent) {
        let about = self.object.object_ref(&self.declared.kind.resource());
        publish(&self.worker.recorder, &about, &event).await;
    }
}

async fn read(connection: &Connection, path: &str) -> Result<Option<Value>, Halt> {
    let (status, body) = connection
        .exchange(http::Method::GET, path, String::new())
        .await?;
    answer_to_read(status, &body).or_else(|refusal| halt(Verdict::refused(refusal)))
}

/// Why nothing changes until somebody does something. Other errors pass by themselves.
fn lasting_reason(error: &Error) -> Option<String> {
    match error {
        Error::Incomplete(reason) => Some(reason.clone()),
        other => {
            let refusal = other.refusal()?;
            Some(format!("the API server rejected it: {}", one_line(refusal)))
        }
    }
}
