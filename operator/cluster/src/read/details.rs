//! Reads the objects and answers that only some plans need.

use futures::FutureExt as _;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::ListParams;
use kube::core::Status;

use super::secrets::mounted_secrets;
use super::{Reader, or_refusal};
use crate::objects::Kind;
use crate::plan::Needs;
use crate::snapshot::{Details, Snapshot};
use crate::{Error, names};

impl Reader<'_> {
    pub(super) async fn details(
        &self,
        snapshot: &Snapshot,
        needs: Needs,
    ) -> Result<Details, Error> {
        let mut details = Details::default();
        let required = self.required(snapshot, &needs, &mut details).boxed().await;
        details.failure = rejection(required)?;

        // The remaining details must not hold up the step, so their errors do not fail the read stage.
        if needs.ca_bundles {
            details.ca_bundles = Some(self.ca_bundles(snapshot).boxed().await);
        }
        if needs.metadata {
            let found = self.all_metadata().boxed().await;
            details.metadata = Some(found.map_err(|error| error.to_string()));
        }
        // Read the restore before the tokens, so that tokens which it has since replaced do not count as working.
        if needs.restore {
            let found = self.restore_attempts().boxed().await;
            details.restore = Some(found.map_err(|error| error.to_string()));
        }
        if needs.protection {
            details.is_protection_enforced = self.is_protection_enforced().boxed().await;
        }
        if needs.node_permissions {
            details.lacks_node_permissions = self.lacks_node_permissions().boxed().await;
        }

        let leader = needs.leader.as_ref();
        if needs.security {
            details.security = Some(self.security(snapshot, leader).boxed().await);
        }
        if needs.management_tokens {
            details.management_tokens = self.management_tokens(snapshot, leader).boxed().await;
        }
        if needs.foreign_tokens {
            let answers = details.security.as_ref();
            details.foreign_tokens = self.foreign_tokens(snapshot, leader, answers).boxed().await;
        }
        if let Some(leader) = leader
            && needs.node_agent_settings
        {
            let outdated = self.outdated_node_agents(snapshot, leader).boxed().await;
            details.outdated_node_agents = Some(outdated);
        }
        if let Some((leader, failed)) = leader.zip(needs.failed_node_agents) {
            let gone = self.node_agents_without_pods(snapshot, leader, failed);
            details.node_agents_without_pods = gone.boxed().await;
        }
        Ok(details)
    }

    /// Reads the details without which the step must not run.
    async fn required(
        &self,
        snapshot: &Snapshot,
        needs: &Needs,
        details: &mut Details,
    ) -> Result<(), Error> {
        if needs.support {
            details.support = Some(self.support(snapshot).await?);
        }
        for name in &needs.claims {
            let found = self.api::<PersistentVolumeClaim>().get_opt(name).await?;
            details.claims.insert(name.clone(), found);
        }
        if needs.named_set {
            let name = names::server(self.name);
            let found = self.api::<StatefulSet>().get_metadata_opt(&name).await?;
            details.named_set = found.map(|found| found.metadata);
        }
        Ok(())
    }

    /// The metadata of every object that gets `spec.commonMetadata`. Pods and claims come last: every snapshot includes the
    /// servers' pods and claims, so an interrupted update is noticed.
    async fn all_metadata(&self) -> Result<Vec<(Kind, ObjectMeta)>, Error> {
        let mut all = Vec::new();
        let secrets = mounted_secrets(self.name).into_iter();
        for name in secrets.chain([names::cluster_secrets(self.name)]) {
            let found = self.dynamic(Kind::Secret).get_metadata_opt(&name).await;
            if let Ok(Some(found)) = or_refusal(found)? {
                all.push((Kind::Secret, found.metadata));
            }
        }

        for kind in [
            Kind::ServiceAccount,
            Kind::ConfigMap,
            Kind::PodDisruptionBudget,
            Kind::NetworkPolicy,
            Kind::DaemonSet,
            Kind::StatefulSet,
            Kind::Pod,
            Kind::PersistentVolumeClaim,
        ] {
            let mut labels = names::selector(self.name);
            if kind == Kind::Pod {
                labels = format!("{labels},{} in (server,client,client-agent)", names::ROLE);
            }
            let params = ListParams::default().labels(&labels);
            let found = or_refusal(self.dynamic(kind).list_metadata(&params).await)?;
            all.extend(
                found
                    .into_iter()
                    .flatten()
                    .map(|found| (kind, found.metadata)),
            );
        }
        Ok(all)
    }
}

/// The API server's response to a read that it rejected. The status can still be written then, unlike after a lost connection.
fn rejection(read: Result<(), Error>) -> Result<Option<Box<Status>>, Error> {
    match read {
        Ok(()) => Ok(None),
        Err(error) => Ok(Some(Box::new(error.status().cloned().ok_or(error)?))),
    }
}
