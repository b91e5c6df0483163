//! Reads the data directories that release 0.5.0 took over from Consul.

use std::fs;
use std::io;
use std::path::Path;

use super::merge::{Baseline, contents};
use super::{
    CHECKS, REGISTRATIONS, Registrations, Revision, SERVICES, check_for_consul, modified,
    service_for_consul,
};

/// Infers the baseline for a directory written by release 0.5.0, which did not store a baseline.
pub(super) fn infer_baseline(data_dir: &Path, consul: &Registrations) -> io::Result<Baseline> {
    let own = data_dir.join(REGISTRATIONS);
    // This agent's directory was last modified during the copy or later, while this agent ran. So any of Consul's files that
    // is older than the directory has been copied.
    let copied = modified(&own)?;
    let mut baseline = Baseline::of(consul, |revision| revision.modified <= copied);

    // `undo` rewrites all of Consul's files. A service or check that is missing from them afterwards was deregistered.
    if baseline.services.is_empty() && baseline.checks.is_empty() && was_given_back(data_dir)? {
        let outdated = |(id, _)| (id, Revision::default());
        let services = contents(&own.join(SERVICES), "Definition")?;
        baseline.services = services
            .iter()
            .flat_map(service_for_consul)
            .map(outdated)
            .collect();
        let checks = contents(&own.join(CHECKS), "Definition")?;
        baseline.checks = checks
            .iter()
            .flat_map(check_for_consul)
            .map(outdated)
            .collect();
    }
    Ok(baseline)
}

/// Whether `undo` of release 0.5.0 has run. It leaves field names in lower case, or restores Consul's gossip snapshot in place of
/// this agent's JSON snapshot.
fn was_given_back(data_dir: &Path) -> io::Result<bool> {
    let services = contents(&data_dir.join(SERVICES), "Service")?;
    let gossip = fs::read(data_dir.join("serf/local.snapshot")).unwrap_or_default();
    let is_gossip_back =
        !gossip.starts_with(b"{") && !data_dir.join("before-takeover/local.snapshot").exists();
    Ok(is_gossip_back
        || services
            .iter()
            .any(|file| file["Service"]["id"].is_string()))
}
