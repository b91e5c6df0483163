//! Merges Consul's files into [`REGISTRATIONS`].
//!
//! Consul may run again after a takeover, and its files then lack the changes that were made through this agent. So the merge
//! applies only those of Consul's files that have changed since they were last copied (the baseline). In a conflict Consul's file
//! wins, because Consul ran last. The baseline is updated at the end, so the next start repeats an interrupted merge.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{
    CHECKS, Converted, REGISTRATIONS, RESULTS, Registrations, Revision, SERVICES, files,
    old_formats, text,
};
use crate::persistence::directory::{Changes, Directory};
use agent_env::{Env, write_atomic};

/// The file of the [`Baseline`], in [`REGISTRATIONS`].
pub(super) const BASELINE: &str = "consul-baseline.json";

/// The revisions of Consul's files when they were last copied, by ID.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Baseline {
    pub(super) services: BTreeMap<String, Revision>,
    pub(super) checks: BTreeMap<String, Revision>,
    results: BTreeMap<String, Revision>,
}

impl Baseline {
    pub(super) fn of(consul: &Registrations, includes: impl Fn(&Revision) -> bool) -> Self {
        let revisions = |files: &BTreeMap<String, Converted>| {
            let all = files.iter().map(|(id, file)| (id.clone(), file.revision));
            all.filter(|(_, revision)| includes(revision)).collect()
        };
        Self {
            services: revisions(&consul.services),
            checks: revisions(&consul.checks),
            results: revisions(&consul.results),
        }
    }

    fn load(env: &Env, data_dir: &Path, consul: &Registrations) -> io::Result<Self> {
        let path = data_dir.join(REGISTRATIONS).join(BASELINE);
        if !path.try_exists()? {
            // A temporary file inside the directory would change the time that `infer_baseline` depends on.
            let outside = data_dir.join(BASELINE);
            old_formats::infer_baseline(data_dir, consul)?.write(env, &outside)?;
            fs::rename(outside, &path)?;
            env.disk.sync_dir(&data_dir.join(REGISTRATIONS))?;
        }
        serde_json::from_slice(&env.disk.read(&path)?).map_err(|error| {
            io::Error::other(format!(
                "{} is damaged, so remove it: {error}",
                path.display()
            ))
        })
    }

    fn write(&self, env: &Env, path: &Path) -> io::Result<()> {
        write_atomic(&*env.disk, path, &serde_json::to_vec(self)?)
    }
}

/// See [`Registrations::store`]. `results` holds the results of the checks from configuration files.
pub(super) fn store(
    env: &Env,
    data_dir: &Path,
    consul: &Registrations,
    mut results: BTreeMap<String, Value>,
) -> io::Result<()> {
    let own = data_dir.join(REGISTRATIONS);
    let unfinished = own.with_extension("tmp");
    if unfinished.exists() {
        fs::remove_dir_all(&unfinished)?;
    }
    let is_first = !own.try_exists()?;
    let (target, mut baseline) = if is_first {
        fs::create_dir(&unfinished)?;
        (&unfinished, Baseline::default())
    } else {
        (&own, Baseline::load(env, data_dir, consul)?)
    };

    // A sidecar's default check may have no file. It then has the sidecar's revision, and counts as changed only if the sidecar
    // has changed.
    for (id, check) in &consul.checks {
        let service = text(&check.content["Definition"], "serviceid");
        if baseline.services.get(service) == Some(&check.revision) {
            baseline.checks.insert(id.clone(), check.revision);
        }
    }

    let services = changes(
        &data_dir.join(SERVICES),
        &consul.services,
        &baseline.services,
    );
    let checks = changes(&data_dir.join(CHECKS), &consul.checks, &baseline.checks);
    for (id, content) in newer_results(
        consul,
        &baseline,
        &contents(&target.join(RESULTS), "ExpiresUnixMs")?,
    ) {
        results.entry(id).or_insert(content);
    }

    let has_changes = !services.is_empty() || !checks.is_empty();
    if has_changes && !is_first {
        copy_directory(&own, &unfinished)?;
        let mut names =
            (1..u32::MAX).map(|number| own.with_extension(format!("before-merge-{number}")));
        let backup = names.find(|name| !name.exists());
        fs::rename(&unfinished, backup.ok_or(io::ErrorKind::AlreadyExists)?)?;
        env.disk.sync_dir(data_dir)?;
    }

    let mut result_changes = Changes::default();
    result_changes.writes.extend(results);
    for (name, changes) in [
        (RESULTS, result_changes),
        (CHECKS, checks),
        (SERVICES, services),
    ] {
        let mut directory = Directory::new(env.disk.clone(), target.join(name));
        directory.prepare(&changes, Value::clone)?;
        directory.commit(&changes)?;
        directory.delete(&changes)?;
    }
    Baseline::of(consul, |_| true).write(env, &target.join(BASELINE))?;
    if is_first {
        fs::rename(&unfinished, &own)?;
    }
    env.disk.sync_dir(data_dir)
}

/// Returns the registrations and deregistrations in one of Consul's directories since the baseline.
fn changes(
    directory: &Path,
    files: &BTreeMap<String, Converted>,
    baseline: &BTreeMap<String, Revision>,
) -> Changes<Value> {
    let mut changes = Changes::default();
    for (id, file) in files {
        if baseline.get(id) != Some(&file.revision) {
            changes.writes.push((id.clone(), file.content.clone()));
        }
    }
    // Consul never removes the directory itself. If it is missing, a user or an interrupted `undo` removed it, which does not
    // count as a deregistration.
    if directory.is_dir() {
        changes.deletes.extend(
            baseline
                .keys()
                .filter(|id| !files.contains_key(*id))
                .cloned(),
        );
    }
    changes
}

/// The results of the checks that Consul has registered since the baseline, and its later TTL updates.
fn newer_results(
    consul: &Registrations,
    baseline: &Baseline,
    own: &[Value],
) -> Vec<(String, Value)> {
    let deadline = |result: &Value| result["ExpiresUnixMs"].as_u64();
    let own: BTreeMap<_, _> = own
        .iter()
        .map(|result| (text(result, "CheckID"), result))
        .collect();
    let newer = consul.results.iter().filter(|&(id, result)| {
        let check = consul.checks.get(id);
        let is_registered =
            check.is_some_and(|check| baseline.checks.get(id) != Some(&check.revision));
        // Consul deletes an expired result, which also counts as a change. That change must not replace a valid result.
        let is_later = own
            .get(id.as_str())
            .is_none_or(|own| deadline(own) < deadline(&result.content));
        is_registered || (is_later && baseline.results.get(id) != Some(&result.revision))
    });
    newer
        .map(|(id, result)| (id.clone(), result.content.clone()))
        .collect()
}

pub(super) fn contents(directory: &Path, field: &str) -> io::Result<Vec<Value>> {
    let found = files(directory, field).map_err(io::Error::other)?;
    Ok(found.into_values().collect())
}

/// Copies a directory tree durably.
fn copy_directory(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let copy = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_directory(&entry.path(), &copy)?;
        } else if entry.path().is_file() {
            fs::copy(entry.path(), &copy)?;
            fs::File::open(copy)?.sync_all()?;
        }
    }
    fs::File::open(to)?.sync_all()
}
