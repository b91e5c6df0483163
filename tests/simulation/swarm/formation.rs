//! Starts the topology and writes the base data, which no agent may ever report as missing.

use std::time::Duration;

use serde_json::json;

use super::probes::{BASE_KEY, BASE_VALUE, READER_TOKEN};
use super::topology::Formation;
use super::{Broken, Swarm};

/// Time limit for each stage. Without faults it takes seconds.
const STAGE_TIME_MAX: Duration = Duration::from_secs(60);

/// Time for all servers to apply the committed entries.
pub(super) const APPLY_TIME: Duration = Duration::from_millis(500);

/// The built-in policy `global-management`.
const MANAGEMENT_POLICY: &str = "00000000-0000-0000-0000-000000000001";

impl Swarm {
    pub(super) fn form(&mut self) {
        let topology = self.topology;
        self.allow_new_cluster();
        if topology.remote > 0 {
            self.allow_new_cluster();
        }
        for host in topology.servers() {
            self.replace_disk(host);
        }

        if topology.formation == Formation::Manual {
            self.bootstrap_by_hand();
            for host in [topology.clients(), topology.remote()].concat() {
                self.install(host);
            }
        } else {
            for host in topology.agents() {
                self.install(host);
            }
            self.write_base_data();
        }

        self.wait_for_stage(Self::check_well);
        self.run(APPLY_TIME);
        self.losses.has_base_data = true;
        self.note("the cluster has formed");
    }

    /// Gives a stopped host a new disk.
    pub(super) fn replace_disk(&mut self, host: u8) {
        match &self.image {
            Some(image) if self.topology.servers().contains(&host) => {
                self.cluster.install_image(host, image)
            }
            _ => self.cluster.wipe(host),
        }
    }

    /// Runs until a stage of the formation is complete.
    pub(super) fn wait_for_stage(&mut self, is_complete: impl Fn(&Self) -> Result<(), String>) {
        if let Err(why) = self.wait(STAGE_TIME_MAX, is_complete) {
            self.fail(Broken::NotBack, format!("the cluster does not form: {why}"));
        }
    }

    pub(super) fn write_base_data(&mut self) {
        let service =
            json!({"Node": "external", "Address": "10.1.1.1", "Service": {"Service": "web"}});
        let token = json!({"SecretID": READER_TOKEN, "Policies": [{"ID": MANAGEMENT_POLICY}]});
        let mut writes = vec![
            (BASE_KEY, BASE_VALUE.to_owned()),
            ("/v1/catalog/register", service.to_string()),
        ];
        writes.extend(
            self.topology
                .acls
                .then(|| ("/v1/acl/token", token.to_string())),
        );
        for (path, body) in writes {
            if let Err(why) = self.put_with_retries(&[1], path, body.into(), STAGE_TIME_MAX) {
                self.fail(Broken::NotBack, format!("the cluster does not form: {why}"));
            }
        }
    }
}
