use serde_json::{from_value, json};

use super::*;

fn at(text: &str) -> Timestamp {
    text.parse().unwrap()
}

/// Checks the scheduled time that follows `after`. Both are in UTC.
#[track_caller]
fn assert_next(cron: &Cron, after: &str, wanted: &str) {
    assert_eq!(next(cron, at(after)), Some(at(wanted)));
}

#[test]
fn next_scheduled_time_is_computed_in_the_schedules_time_zone() {
    let daily = parse("0 3 * * *", None).unwrap();
    assert_next(&daily, "2026-11-23T02:59:59Z", "2026-11-23T03:00:00Z");
    // The next time after an exact match.
    assert_next(&daily, "2026-11-23T03:00:00Z", "2026-11-24T03:00:00Z");

    let berlin = parse("0 3 * * *", Some("Europe/Berlin")).unwrap();
    assert_next(&berlin, "2026-11-23T00:00:00Z", "2026-11-23T02:00:00Z");
    assert_next(&berlin, "2026-07-01T00:00:00Z", "2026-07-01T01:00:00Z");

    let quarters = parse("*/15 * * * *", None).unwrap();
    assert_next(&quarters, "2026-11-23T12:07:00Z", "2026-11-23T12:15:00Z");
    let leap_day = parse("0 0 29 2 *", None).unwrap();
    assert_next(&leap_day, "2026-11-23T12:00:00Z", "2028-02-29T00:00:00Z");
    let weekdays = parse("30 2 * * MON-FRI", None).unwrap();
    assert_next(&weekdays, "2026-11-27T12:00:00Z", "2026-11-30T02:30:00Z");
}

#[test]
fn invalid_cron_expressions_are_rejected() {
    for (line, zone) in [
        ("", None),
        ("* * * *", None),
        ("* * * * * *", None),
        ("60 * * * *", None),
        ("* 24 * * *", None),
        ("* * 0 * *", None),
        ("* * * 13 *", None),
        ("a b c d e", None),
        ("@daily", None),
        ("* * * * *", Some("Mars/Olympus")),
        ("* * * * * UTC", Some("UTC")),
    ] {
        let summary = parse(line, zone).err().expect(line).to_string();
        assert!(summary.starts_with(&format!("\"{line}\"")), "{summary}");
        assert!(summary.contains("is not a cron expression: "), "{summary}");
        assert!(
            !summary.contains('\n') && !summary.ends_with(": "),
            "{summary:?}"
        );
    }
}

#[test]
fn several_missed_times_result_in_one_snapshot() {
    let cron = parse("*/5 * * * *", None).unwrap();
    let since = at("2026-11-23T12:00:00Z");
    assert_eq!(due(&cron, since, since), None);
    assert_eq!(due(&cron, since, at("2026-11-23T12:04:59Z")), None);
    let last = at("2026-11-23T13:15:00Z");
    assert_eq!(due(&cron, since, at("2026-11-23T13:17:00Z")), Some(last));
    // After a year without an operator, the current time is used.
    let now = at("2027-11-23T13:17:00Z");
    assert_eq!(due(&cron, since, now), Some(now));
    // The clock was set back: no time is scheduled twice.
    assert_eq!(due(&cron, since, at("2026-11-22T00:00:00Z")), None);
}

/// A snapshot of the schedule that was taken `hours` ago.
fn made(hours: i64, phase: &str) -> ConsulSnapshot {
    let now = at("2026-11-23T12:00:00Z");
    let time = (now - SignedDuration::from_hours(hours)).to_string();
    let value = json!({
        "apiVersion": "consulcluster.dev/v1alpha1", "kind": "ConsulSnapshot",
        "metadata": {"name": format!("s-{hours:04}"), "uid": format!("{hours:08}-x"), "annotations": {SCHEDULED_FOR: time}},
        "spec": {"cluster": "c", "destination": {"pvc": {"claimName": "keep"}}},
        "status": {"phase": phase, "completionTime": time},
    });
    from_value(value).unwrap()
}

fn gone(count: i32, max_age_hours: Option<i32>, made: &[ConsulSnapshot]) -> Vec<String> {
    let retention = SnapshotRetention {
        count,
        max_age_hours,
    };
    let mut current = self::made(0, "Pending");
    current.status = None;
    let now = at("2026-11-23T12:00:00Z");
    let all = retire(&retention, made, &current, &[], now);
    all.into_iter().map(|older| older.name).collect()
}

#[test]
fn snapshots_expire_by_count_and_age() {
    let four = [1, 2, 3, 4].map(|hours| made(hours, "Completed"));
    assert_eq!(gone(5, None, &four), [""; 0]);
    assert_eq!(gone(4, None, &four), ["s-0004"]);
    assert_eq!(
        gone(1, None, &four),
        ["s-0004", "s-0003", "s-0002", "s-0001"]
    );
    assert_eq!(gone(5, Some(3), &four), ["s-0004"]);
    assert_eq!(gone(5, Some(1), &four), ["s-0004", "s-0003", "s-0002"]);
    // Running snapshots and those in other destinations are not deleted.
    let mut others = [made(1, "Running"), made(2, "Completed")];
    others[1].spec.destination.pvc.as_mut().unwrap().claim_name = "other".into();
    assert_eq!(gone(1, Some(1), &others), [""; 0]);
}

#[test]
fn latest_failed_snapshots_are_kept_without_counting_towards_retention() {
    let mut all: Vec<_> = (1..=5).map(|hours| made(hours, "Failed")).collect();
    all.push(made(6, "Completed"));
    assert_eq!(gone(2, None, &all), ["s-0005", "s-0004"]);
}

#[test]
fn one_job_deletes_a_limited_number_of_snapshots() {
    let many: Vec<_> = (1..=50).map(|hours| made(hours, "Completed")).collect();
    let gone = gone(1, None, &many);
    assert_eq!(gone.len(), RETIRED_AT_ONCE);
    assert_eq!(gone[0], "s-0050");
}

#[test]
fn snapshots_that_a_recovery_may_need_are_exempt_from_expiry() {
    let all = [1, 2, 3, 4, 5, 6].map(|hours| {
        let mut snapshot = made(hours, "Completed");
        let id = if hours == 1 { "new" } else { "lost" };
        snapshot.status.as_mut().unwrap().cluster_id = Some(id.to_owned());
        snapshot
    });
    let spec = json!({"cluster": "c", "schedule": "0 * * * *", "destination": {}});
    let mut schedule = ConsulSnapshotSchedule::new("s", from_value(spec).unwrap());
    schedule.status =
        from_value(json!({"restoreTest": {"lastSuccess": "s-0003", "failures": 1}})).unwrap();
    let mut cluster = ConsulCluster::new("c", from_value(json!({})).unwrap());
    cluster.status.get_or_insert_default().cluster_id = Some("new".to_owned());
    let restores = [
        (json!({"snapshot": "s-0004"}), JobPhase::Pending),
        (json!({"file": "s-0005-00000005.snap"}), JobPhase::Running),
        (json!({"snapshot": "s-0006"}), JobPhase::Completed),
    ]
    .map(|(source, phase)| {
        let spec = json!({"cluster": "c", "source": source});
        let mut restore = ConsulRestore::new("r", from_value(spec).unwrap());
        restore.status.get_or_insert_default().phase = phase;
        restore
    });
    assert_eq!(
        protected(&schedule, &all, &[cluster], &restores),
        ["s-0002", "s-0003", "s-0004", "s-0005"]
    );
}

#[test]
fn a_dst_change_skips_no_snapshot() {
    let weekly = parse("30 2 * * SUN", Some("Europe/Berlin")).unwrap();
    assert_next(&weekly, "2027-03-22T00:00:00Z", "2027-03-28T01:00:00Z");
    assert_next(&weekly, "2027-03-28T01:00:00Z", "2027-04-04T00:30:00Z");
    let daily = parse("0 3 * * *", Some("Europe/Berlin")).unwrap();
    assert_next(&daily, "2027-10-30T12:00:00Z", "2027-10-31T02:00:00Z");
    let hourly = parse("0 * * * *", Some("Europe/Berlin")).unwrap();
    assert_next(&hourly, "2027-10-31T00:00:00Z", "2027-10-31T01:00:00Z");

    let new_york = parse("0 2 * * *", Some("America/New_York")).unwrap();
    assert_next(&new_york, "2027-03-13T12:00:00Z", "2027-03-14T07:00:00Z");
    let lord_howe = parse("0 3 * * *", Some("Australia/Lord_Howe")).unwrap();
    assert_next(&lord_howe, "2027-04-03T00:00:00Z", "2027-04-03T16:30:00Z");
}
