//! Decides when a schedule takes its next snapshot, and which old ones are deleted. Pure.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use cronexpr::{Crontab, MakeTimestamp};
use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::TimeZone;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::location::is_same_place;
use super::snapshot::{self, ExpiredSnapshot};
use super::{
    SCHEDULE, SCHEDULE_UID, SCHEDULED_FOR, Summary, blocked, conditions, hibernated,
    initial_restore, restore, restore_test, summary,
};
use operator_api::crd::{
    ConsulCluster, ConsulRestore, ConsulSnapshot, ConsulSnapshotSchedule,
    ConsulSnapshotScheduleStatus, ENCRYPTION_REMEDY, Encryption, JobPhase, SnapshotRetention,
    condition,
};
use operator_api::k8s::{annotate, set_label};
use operator_api::names;
use operator_api::readiness::Readiness;

/// Number of failed snapshots that are kept for their logs.
const FAILED_KEPT: usize = 3;
/// Maximum number of failed snapshots that are kept while no snapshot succeeds. Below this limit, their deletion is left to the
/// next successful Job, which can also delete their files.
const FAILED_MAX: usize = 10;
/// Maximum number of snapshots that one Job deletes, because its report has a limited size. The
/// next Job continues.
const RETIRED_AT_ONCE: usize = 10;
/// Maximum requeue delay, so that a change of the system clock is noticed.
const SLEEP_MAX: Duration = Duration::from_secs(600);
/// Requeue delay while the schedule is blocked. No watch event fires when the API server stops refusing the snapshot, or when the
/// deadline passes.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// Maximum number of missed scheduled times to iterate over. Beyond that, the current time is used.
const MISSED_MAX: usize = 1000;

/// Input of the decision.
pub struct Input<'a> {
    /// The resource.
    pub schedule: &'a ConsulSnapshotSchedule,
    /// Its snapshots, in any order.
    pub made: &'a [ConsulSnapshot],
    /// Whether its cluster hibernates.
    pub hibernated: bool,
    /// Why the API server has just refused to create the snapshot.
    pub refusal: Option<String>,
    /// Current time.
    pub now: Timestamp,
}

/// The decision.
#[derive(Debug, Clone, PartialEq)]
pub struct Decision {
    /// The snapshot to create.
    pub make: Option<ConsulSnapshot>,
    /// Failed snapshots to delete, with their Jobs.
    pub forget: Vec<String>,
    /// The new status.
    pub status: ConsulSnapshotScheduleStatus,
    /// Delay before the next reconciliation. None to wait for a change.
    pub again: Option<Duration>,
}

/// A cron expression and its time zone.
struct Cron {
    /// The parsed expression, which is always evaluated in UTC. In other zones, `cronexpr` skips times that fall into a DST gap,
    /// and loops forever at a half-hour DST change.
    times: Crontab,
    zone: TimeZone,
}

/// Why a schedule cannot be parsed.
#[derive(Debug, thiserror::Error)]
enum ParseError {
    #[error(
        "\"{schedule}\" is not a cron expression: expected minute, hour, day of month, month, day of week"
    )]
    FieldCount { schedule: String },
    #[error("\"{schedule}\" in time zone {zone} is not a cron expression: {reason}")]
    Syntax {
        schedule: String,
        zone: String,
        /// The parser's message.
        reason: String,
    },
    #[error("\"{schedule}\" in time zone {zone} is not a cron expression: unknown time zone")]
    UnknownZone { schedule: String, zone: String },
}

/// Parses a cron expression.
fn parse(schedule: &str, zone: Option<&str>) -> Result<Cron, ParseError> {
    let zone = zone.unwrap_or("UTC");
    if schedule.split_whitespace().count() != 5 {
        let schedule = schedule.to_owned();
        return Err(ParseError::FieldCount { schedule });
    }

    let times = cronexpr::parse_crontab(&format!("{schedule} UTC")).map_err(|error| {
        // The parser's error has several lines with a caret diagram. Only the last line is the message.
        let text = error.to_string();
        let why = text.lines().last().unwrap_or_default();
        ParseError::Syntax {
            schedule: schedule.to_owned(),
            zone: zone.to_owned(),
            reason: why.trim().trim_start_matches(['^', ' ']).to_owned(),
        }
    })?;
    let zone =
        DateTimeParser::new()
            .parse_time_zone(zone)
            .map_err(|_| ParseError::UnknownZone {
                schedule: schedule.to_owned(),
                zone: zone.to_owned(),
            })?;
    Ok(Cron { times, zone })
}

/// [`next_in_zone`] for the timestamps of `k8s_openapi`, which has an older `jiff`.
fn next(cron: &Cron, after: Timestamp) -> Option<Timestamp> {
    let after = jiff::Timestamp::from_second(after.as_second()).ok()?;
    Timestamp::from_second(next_in_zone(cron, after)?.as_second()).ok()
}

/// The next scheduled time. A time that falls into a DST gap is due at the DST change.
fn next_in_zone(cron: &Cron, mut after: jiff::Timestamp) -> Option<jiff::Timestamp> {
    use jiff::SignedDuration;

    let mut offset = SignedDuration::from_secs(cron.zone.to_offset(after).seconds().into());
    let mut changes = cron.zone.following(after);
    loop {
        let local = cron
            .times
            .find_next(MakeTimestamp(after.checked_add(offset).ok()?))
            .ok()?
            .timestamp();
        let time = local.checked_sub(offset).ok()?;
        let Some(change) = changes.next().filter(|change| change.timestamp() <= time) else {
            return Some(time);
        };
        offset = SignedDuration::from_secs(change.offset().seconds().into());
        if local.duration_since(change.timestamp()) < offset {
            return Some(change.timestamp());
        }
        after = change.timestamp() - SignedDuration::from_secs(1);
    }
}

/// Delay until the next scheduled time, at most [`SLEEP_MAX`].
fn until_next(cron: &Cron, now: Timestamp) -> Option<Duration> {
    let left = Duration::try_from(next(cron, now)?.duration_since(now)).unwrap_or_default();
    Some(left.clamp(Duration::from_secs(1), SLEEP_MAX))
}

/// The latest scheduled time after `since` and up to `now`. Several missed times result in one
/// snapshot.
fn due(cron: &Cron, since: Timestamp, now: Timestamp) -> Option<Timestamp> {
    let mut last = None;
    let mut at = since;
    for _ in 0..MISSED_MAX {
        match next(cron, at) {
            Some(time) if time <= now => {
                last = Some(time);
                at = time;
            }
            _ => return last,
        }
    }
    Some(now)
}

fn scheduled_for(snapshot: &ConsulSnapshot) -> Option<Timestamp> {
    let annotations = snapshot.metadata.annotations.as_ref()?;
    annotations.get(SCHEDULED_FOR)?.parse().ok()
}

pub(super) fn phase(snapshot: &ConsulSnapshot) -> JobPhase {
    snapshot
        .status
        .as_ref()
        .map(|status| status.phase)
        .unwrap_or_default()
}

pub(super) fn completed_at(snapshot: &ConsulSnapshot) -> Option<Timestamp> {
    let status = snapshot.status.as_ref()?;
    status.completion_time.as_ref().map(|time| time.0)
}

pub(super) fn name(snapshot: &ConsulSnapshot) -> &str {
    snapshot.metadata.name.as_deref().unwrap_or_default()
}

/// The snapshots, latest first.
pub(super) fn in_order(made: &[ConsulSnapshot]) -> Vec<&ConsulSnapshot> {
    let mut all: Vec<_> = made.iter().collect();
    all.sort_by_key(|snapshot| Reverse((scheduled_for(snapshot), name(snapshot))));
    all
}

/// Makes the decision. The same input always gives the same result.
pub fn decide(input: &Input<'_>) -> Decision {
    let ConsulSnapshotSchedule { metadata, spec, .. } = input.schedule;
    let mut status = input.schedule.status.clone().unwrap_or_default();
    let made = in_order(input.made);
    let good = |s: &&&ConsulSnapshot| phase(s) == JobPhase::Completed;
    let active = made.iter().find(|s| !phase(s).is_final());
    let success = made.iter().find(good);
    let failures = made
        .iter()
        .filter(|s| phase(s).is_final())
        .take_while(|s| phase(s) == JobPhase::Failed)
        .count();

    status.observed_generation = metadata.generation;
    status.active = active.map(|s| name(s).to_owned());
    status.kept = i32::try_from(made.iter().filter(good).count()).unwrap_or(i32::MAX);
    status.failures = i32::try_from(failures).unwrap_or(i32::MAX);
    if let Some(last) = success {
        status.last_success = Some(name(last).to_owned());
        status.last_success_time = completed_at(last).map(Time);
    }

    let mut make = None;
    let mut again = None;
    let summary = match parse(&spec.schedule, spec.time_zone.as_deref()) {
        Err(why) => {
            status.next_time = None;
            summary(JobPhase::Failed, "InvalidSchedule", why.to_string())
        }
        Ok(_) if spec.suspend => {
            status.next_time = None;
            summary(JobPhase::Completed, "Suspended", "suspended")
        }
        Ok(cron) if input.hibernated => {
            // No watch reports that the cluster has woken, so requeue. The first reconcile after that takes the snapshot that is
            // due.
            status.next_time = None;
            again = Some(until_next(&cron, input.now).unwrap_or(SLEEP_MAX));
            let text = format!("skipping snapshots: {}", hibernated(&spec.cluster));
            summary(JobPhase::Completed, "ClusterHibernated", text)
        }
        Ok(_) if let Some(why) = &input.refusal => {
            status.failures = status.failures.saturating_add(1);
            blocked("SnapshotRefused", why)
        }
        Ok(cron) => {
            let created = metadata.creation_timestamp.as_ref().map(|time| time.0);
            // The operator may have crashed after creating a snapshot and before writing the status.
            let recorded = status.last_schedule_time.as_ref().map(|time| time.0);
            let found = made.iter().filter_map(|s| scheduled_for(s)).max();
            let since = created.max(recorded).max(found).unwrap_or(input.now);
            let due = due(&cron, since, input.now);
            if let (Some(time), None) = (due, active) {
                make = Some(snapshot_for(input.schedule, time));
                status.last_schedule_time = Some(Time(time));
            }
            let upcoming = next(&cron, input.now);
            status.next_time = upcoming.map(Time);
            again = until_next(&cron, input.now);
            let latest = made.iter().find(|s| phase(s).is_final());
            sentence(
                make.is_some(),
                active.copied(),
                latest.copied(),
                failures,
                upcoming,
            )
        }
    };

    // The snapshots are still created, so that their failures raise the alert.
    let recipients = Encryption::recipients(spec.encryption.as_ref());
    let summary = snapshot::check_recipients(recipients)
        .err()
        .unwrap_or(summary);
    report(input.schedule, &summary, &mut status, input.now);
    let is_stalled = condition::is_true(&status.conditions, condition::STALLED);
    let awaits_deadline = summary.readiness == Readiness::Blocked && !is_stalled;
    if awaits_deadline || input.refusal.is_some() {
        again = Some(again.map_or(RETRY_DELAY, |again| again.min(RETRY_DELAY)));
    }

    let failed = made.iter().filter(|s| phase(s) == JobPhase::Failed);
    Decision {
        make,
        forget: failed
            .skip(FAILED_MAX)
            .map(|s| name(s).to_owned())
            .collect(),
        status,
        again,
    }
}

/// Sets the message and the conditions of a status.
pub(super) fn report(
    schedule: &ConsulSnapshotSchedule,
    summary: &Summary,
    status: &mut ConsulSnapshotScheduleStatus,
    now: Timestamp,
) {
    let before = schedule.status.as_ref();
    let before = before.map_or(&[][..], |before| &before.conditions);
    status.message = Some(summary.message.clone());
    status.conditions = conditions(summary, before, schedule.metadata.generation, now);
    status
        .conditions
        .extend(encryption_chosen(schedule, before, now));
}

/// The condition `EncryptionChosen`. It does not affect `Ready`, because plain backups are better than none.
fn encryption_chosen(
    schedule: &ConsulSnapshotSchedule,
    before: &[Condition],
    now: Timestamp,
) -> Vec<Condition> {
    let encryption = schedule.spec.encryption.as_ref();
    let (reason, message) = match encryption {
        Some(encryption) if encryption.disabled => {
            ("Disabled", "snapshots are not encrypted".to_owned())
        }
        Some(_) => ("Encrypted", "snapshots are encrypted".to_owned()),
        None => (
            "NotChosen",
            format!(
                "snapshots hold every secret of the cluster in plain form: {ENCRYPTION_REMEDY}"
            ),
        ),
    };
    let holding = [(condition::ENCRYPTION_CHOSEN, encryption.is_some())];
    condition::with_reason(
        holding,
        reason,
        &message,
        before,
        schedule.metadata.generation,
        now,
    )
}

fn sentence(
    makes: bool,
    active: Option<&ConsulSnapshot>,
    latest: Option<&ConsulSnapshot>,
    failures: usize,
    upcoming: Option<Timestamp>,
) -> Summary {
    let message = |snapshot: &ConsulSnapshot| {
        let status = snapshot.status.as_ref();
        status.and_then(|s| s.message.clone()).unwrap_or_default()
    };
    let then = match upcoming {
        Some(time) => format!("next snapshot at {time}"),
        None => "no further snapshot is scheduled".to_owned(),
    };
    if makes {
        let text = format!("starting a snapshot; {then}");
        return summary(JobPhase::Running, "Active", text);
    }
    if let Some(active) = active {
        // Snapshots do not overlap.
        let text = format!("{}: {}", name(active), message(active));
        return summary(JobPhase::Running, "Active", text);
    }
    match latest {
        Some(failed) if phase(failed) == JobPhase::Failed => {
            let text = format!("{} failed: {}; {then}", name(failed), message(failed));
            // A single failure may be a brief outage, so it only starts the stall deadline. A second failure stalls the schedule
            // immediately. The deadline would not work for that, because each new snapshot restarts it.
            if failures == 1 {
                blocked("LastFailed", text)
            } else {
                summary(JobPhase::Failed, "LastFailed", text)
            }
        }
        Some(good) => {
            let text = format!("{} is verified; {then}", name(good));
            summary(JobPhase::Completed, "Scheduled", text)
        }
        None => summary(JobPhase::Completed, "Scheduled", then),
    }
}

/// The snapshot for a scheduled time. Its name contains the time, so it is only created once.
fn snapshot_for(schedule: &ConsulSnapshotSchedule, time: Timestamp) -> ConsulSnapshot {
    let spec = &schedule.spec;
    let own = schedule.metadata.name.as_deref().unwrap_or_default();
    let stamp = time.strftime("%Y%m%d-%H%M%S");
    let mut snapshot = ConsulSnapshot::new(&format!("{own}-{stamp}"), spec.snapshot());

    // No owner: snapshots outlive their schedule.
    let metadata = &mut snapshot.metadata;
    let uid = schedule.metadata.uid.as_deref().unwrap_or_default();
    metadata.namespace = schedule.metadata.namespace.clone();
    set_label(metadata, "app.kubernetes.io/managed-by", names::MANAGER);
    set_label(metadata, SCHEDULE, own);
    set_label(metadata, SCHEDULE_UID, uid);
    annotate(metadata, SCHEDULED_FOR, time.to_string());
    snapshot
}

/// Names of the verified snapshots that retention must not delete, because a recovery may depend on them.
pub fn protected<'a>(
    schedule: &ConsulSnapshotSchedule,
    made: &'a [ConsulSnapshot],
    clusters: &[ConsulCluster],
    restores: &[ConsulRestore],
) -> Vec<&'a str> {
    let own = clusters
        .iter()
        .find(|cluster| cluster.metadata.name.as_ref() == Some(&schedule.spec.cluster));
    let lacks_data = own.and_then(initial_restore::missing_source).is_some();
    let unfinished = restores
        .iter()
        .filter(|restore| !matches!(&restore.status, Some(status) if status.phase.is_final()));
    let meant: Vec<_> = unfinished
        .clone()
        .filter_map(|restore| restore::newest_at_creation(restore, made))
        .collect();
    let sources: Vec<_> = unfinished
        .map(|restore| &restore.spec.source)
        .chain(clusters.iter().filter_map(initial_restore::missing_source))
        .collect();

    let last_restorable = restore_test::recorded(schedule)
        .filter(|test| test.failures > 0)
        .and_then(|test| test.last_success.as_deref());
    let own_id = own.and_then(|own| own.status.as_ref()?.cluster_id.as_deref());
    let mut cluster_ids: BTreeSet<&str> = own_id.into_iter().collect();

    let mut names = Vec::new();
    for candidate in in_order(made) {
        let id = match &candidate.status {
            Some(status) if status.phase == JobPhase::Completed => status.cluster_id.as_deref(),
            _ => continue,
        };
        let is_last_of_earlier_cluster = id.is_some_and(|id| cluster_ids.insert(id));
        let file = snapshot::location(candidate).file;
        let is_source = sources.iter().any(|source| {
            source.snapshot.as_deref() == Some(name(candidate))
                || matches!(&source.file, Some(path) if path.ends_with(&file))
        });
        if lacks_data
            || is_source
            || meant.contains(&name(candidate))
            || is_last_of_earlier_cluster
            || last_restorable == Some(name(candidate))
        {
            names.push(name(candidate));
        }
    }
    names
}

/// The snapshots that expire once `current` is verified. `current` counts towards the retention count. Only snapshots in the same
/// destination are returned, because the Job has no access to others.
pub fn retire(
    retention: &SnapshotRetention,
    made: &[ConsulSnapshot],
    current: &ConsulSnapshot,
    protected: &[&str],
    now: Timestamp,
) -> Vec<ExpiredSnapshot> {
    let all = in_order(made);
    let others = all.into_iter().filter(|s| {
        name(s) != name(current)
            && phase(s).is_final()
            && is_same_place(&s.spec.destination, &current.spec.destination)
    });
    let (good, failed): (Vec<_>, Vec<_>) = others.partition(|s| phase(s) == JobPhase::Completed);

    let kept = usize::try_from(retention.count.max(1)).unwrap_or(1) - 1;
    let old = |snapshot: &ConsulSnapshot| {
        let (Some(hours), Some(at)) = (retention.max_age_hours, completed_at(snapshot)) else {
            return false;
        };
        now.duration_since(at) > SignedDuration::from_hours(i64::from(hours))
    };
    let good = good
        .into_iter()
        .enumerate()
        .filter(|(position, s)| (*position >= kept || old(s)) && !protected.contains(&name(s)))
        .map(|(_, s)| s);

    let failed = failed.into_iter().skip(FAILED_KEPT);
    let mut gone: Vec<_> = good.chain(failed).collect();
    // Oldest first, because one Job may not delete all of them.
    gone.sort_by_key(|s| (scheduled_for(s), name(s).to_owned()));
    gone.truncate(RETIRED_AT_ONCE);
    gone.into_iter().map(expired).collect()
}

/// Converts a snapshot into an [`ExpiredSnapshot`].
pub fn expired(snapshot: &ConsulSnapshot) -> ExpiredSnapshot {
    ExpiredSnapshot {
        name: name(snapshot).to_owned(),
        location: snapshot::location(snapshot),
    }
}

#[cfg(test)]
mod tests;
