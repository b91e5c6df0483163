//! Joins the other datacenters through the leader, and exchanges records with their operators.

use std::collections::BTreeMap;

use agent_client::api::{acl, agent};
use futures::future::{FutureExt as _, select_ok};
use serde_json::Value;
use tokio::time::timeout;

use crate::agents::Target;
use crate::read::federation::{QueryError, REMOTE_TIME_MAX};
use crate::{Error, Kube, targets};
use operator_plan::observe::Observed;
use operator_plan::problem::one_line;
use operator_plan::security::federation::{DATACENTERS_MAX, Record, Records};

impl Kube {
    /// The leader, if its pod can be queried.
    pub(crate) fn leader_target(&self, observed: &Observed) -> Option<Target> {
        targets::leader(self.targets(), &self.desired, observed)
    }

    /// Makes the leader join the WAN pool through any address of the primary datacenter.
    pub(crate) async fn join_primary(&self, observed: &Observed) -> Result<(), Error> {
        self.check_leadership()?;
        let server = &self.leader_target(observed).ok_or_else(no_leader)?;
        let addresses = &observed.federation.primary_addresses;
        if addresses.is_empty() {
            return Err(Error::Incomplete(
                "the Secret in spec.federation.secretName has no addresses".to_owned(),
            ));
        }
        let join = |address: &String| {
            let request = agent::join_wan(address);
            self.shared.agents.tell(server, request).boxed()
        };
        let attempts: Vec<_> = addresses.iter().map(join).collect();
        select_ok(attempts).await?;
        Ok(())
    }

    /// Runs an attempt to reach the primary datacenter. Returns the error only while the federation is unverified; after that,
    /// the cluster can serve without the primary.
    pub(crate) async fn reconnect(
        &self,
        observed: &Observed,
        attempt: impl Future<Output = Result<(), Error>>,
    ) -> Option<String> {
        let error = match timeout(REMOTE_TIME_MAX, attempt).await {
            Ok(result) => one_line(&result.err()?.to_string()),
            Err(_) => QueryError::Timeout.to_string(),
        };
        tracing::debug!(
            cluster = self.name,
            error,
            "cannot join the primary datacenter"
        );
        (!observed.federation.verified).then_some(error)
    }

    /// Reads the federation records of all datacenters. `None` if the cluster is not federated or a record cannot be read.
    pub(crate) async fn records(&self, observed: &Observed) -> Option<Records> {
        let datacenters = observed.federation.datacenters.as_ref()?;
        let leader = self.leader_target(observed)?;
        let policies = self
            .reader()
            .query(&leader, acl::list(acl::Kind::Policy))
            .await
            .ok()?;

        let mut all = BTreeMap::new();
        let listed: Vec<(&str, &str)> = Record::listed(&policies).take(DATACENTERS_MAX).collect();
        for (datacenter, id) in listed {
            let request = acl::read(acl::Kind::Policy, id);
            let policy = self.reader().query(&leader, request).await.ok()?;
            // Treat a damaged record as empty. The operator of that datacenter will write it again.
            all.insert(
                datacenter.to_owned(),
                Record::of_policy(&policy).unwrap_or_default(),
            );
        }

        let alive = datacenters
            .iter()
            .filter(|(_, datacenter)| !datacenter.servers.is_empty());
        let answers = |primary: &String| {
            observed
                .federation
                .alive(primary)
                .is_some_and(|datacenter| datacenter.error.is_none())
        };
        Some(Records {
            all,
            alive: alive.map(|(name, _)| name.clone()).collect(),
            is_writable: self.desired.secondary_of.as_ref().is_none_or(answers),
        })
    }

    /// Writes the federation record of this datacenter. A secondary datacenter forwards the write to the primary.
    pub(crate) async fn publish_record(
        &self,
        observed: &Observed,
        record: &Record,
    ) -> Result<(), Error> {
        let own = &self.desired.datacenter;
        let policy = record.policy(own, self.desired.secondary_of.as_ref().unwrap_or(own));
        let policies = self.call_leader(observed, acl::list(acl::Kind::Policy));
        let policies: Value = serde_json::from_str(&policies.await?)?;
        let found = Record::listed(&policies).find(|(datacenter, _)| datacenter == own);
        let request = acl::write(acl::Kind::Policy, found.map(|(_, id)| id), &policy);
        self.call_leader(observed, request).await.map(drop)
    }
}

pub(crate) fn no_leader() -> Error {
    Error::Changed("there is no leader any more".to_owned())
}
