//! Creates the `ConsulSnapshot` that precedes an image change or a scale-down.
//!
//! The snapshot's name contains the spec's generation, so no other record is needed. It has no owner and belongs to no schedule,
//! so it outlives the cluster and does not count towards a retention limit.

use futures::future::{BoxFuture, FutureExt as _};

use crate::{Error, Kube, names, post_params};
use operator_api::crd::{ConsulSnapshot, ConsulSnapshotSchedule, ConsulSnapshotSpec};
use operator_api::k8s::set_label;
use operator_plan::common_metadata;

/// Label of a safety snapshot. Its value is the name of the cluster.
const BEFORE_CHANGE: &str = "consulcluster.dev/before-change";

impl Kube {
    /// Creates the snapshot, with the destination and the limits of the schedule. Safe to repeat.
    pub(crate) fn take_safety_snapshot<'a>(
        &'a self,
        name: &'a str,
    ) -> BoxFuture<'a, Result<(), Error>> {
        async move {
            let Some(ConsulSnapshotSchedule { spec, .. }) = self.reader().schedule().await? else {
                return Err(Error::Changed("the schedule was deleted".to_owned()));
            };
            let spec = ConsulSnapshotSpec {
                cluster: spec.cluster,
                destination: spec.destination,
                time_limit_seconds: spec.time_limit_seconds,
                resources: spec.resources,
            };
            let mut snapshot = ConsulSnapshot::new(name, spec);
            let metadata = &mut snapshot.metadata;
            set_label(metadata, "app.kubernetes.io/managed-by", names::MANAGER);
            set_label(metadata, BEFORE_CHANGE, &self.name);
            common_metadata::add(metadata, &self.cluster.spec.common_metadata);

            self.check_leadership()?;
            let error = match self.api().create(&post_params(), &snapshot).await {
                Ok(_) => return Ok(()),
                Err(kube::Error::Api(status)) if status.code == 409 => return Ok(()),
                Err(error) => Error::from(error),
            };
            Err(match error.refusal() {
                Some(refusal) => Error::NotYet(format!(
                    "{refusal}; set spec.updatePolicy.snapshotBeforeChange to false to continue without it"
                )),
                None => error,
            })
        }
        .boxed()
    }
}
