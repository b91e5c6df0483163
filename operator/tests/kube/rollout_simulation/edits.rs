//! The edits that a seed draws from, and what each one does to the agents.

use serde_json::{Value, json};

use crate::fake_kube::{
    BAD_LEVEL, BANNED, Flaw, LAST_WORDS, MANY_CPUS, MISSING, READ_ONLY, SERVER_KEY, SPARE_POOL,
    TYPO,
};
use crate::rollback::{missing_secret, spare_affinity};
use crate::support::rollout::resources;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Effect {
    Works,
    /// A check finds the mistake, if checks can run.
    FailsCheck,
    /// Only a check with a small pod finds the mistake.
    FailsSmallCheck,
    /// The first agent fails within its trial.
    FailsTrial,
    /// A container exits once in the trial. A reboot would erase the evidence.
    FailsOnce,
    /// A container exits after [`LATE_SECONDS`].
    FailsLate,
    FailsInClients,
}

/// The time after which a `FailsLate` container exits: longer than the shortest trial, and shorter than a rollout to three
/// servers.
pub(super) const LATE_SECONDS: i64 = 22;

#[derive(Debug, Clone)]
pub(super) struct Edit {
    /// Fields of the spec that change together.
    pub(super) fields: Value,
    pub(super) effect: Effect,
    /// Part of the message of `Stalled`.
    pub(super) cause: &'static str,
    /// Whether the edit works once the missing objects and the spare node exist.
    pub(super) can_be_supplied: bool,
}

fn edit((effect, cause, fields): (Effect, &'static str, Value)) -> Edit {
    Edit {
        fields,
        effect,
        cause,
        can_be_supplied: false,
    }
}

pub(super) fn good() -> Vec<Edit> {
    let log_volume = json!({
        "config": {"log_file": READ_ONLY},
        "volumes": [{"name": "logs", "emptyDir": {}}],
        "volumeMounts": [{"name": "logs", "mountPath": READ_ONLY}],
    });
    let all = [
        json!({"config": {"log_level": "DEBUG"}}),
        json!({"config": {"enable_debug": true}}),
        json!({"image": "agent:2"}),
        json!({"podMetadata": {"labels": {"team": "a"}}}),
        json!({"resources": resources("1", 512)}),
        json!({"sidecars": [{"name": "shipper", "image": "shipper:1"}]}),
        log_volume,
    ];
    all.map(|fields| edit((Effect::Works, "", fields))).to_vec()
}

/// Edits with which a pod is refused, or a container never runs.
pub(super) fn mistakes() -> Vec<Edit> {
    use Effect::{FailsCheck, FailsInClients, FailsTrial};

    const DENIED: &str = "a policy denied";
    let apart =
        json!({"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": BANNED}]});
    let spread = json!({"maxSkew": 1, "topologyKey": BANNED, "whenUnsatisfiable": "DoNotSchedule"});
    let volume = json!({
        "volumes": [{"name": "logs", "emptyDir": {}}],
        "volumeMounts": [{"name": "logs", "mountPath": READ_ONLY, "subPath": BANNED}],
    });
    let all = [
        (FailsCheck, TYPO, json!({"config": {TYPO: "DEBUG"}})),
        (FailsCheck, TYPO, json!({"extraArgs": [format!("-{TYPO}")]})),
        (
            FailsCheck,
            BAD_LEVEL,
            json!({"config": {"log_level": BAD_LEVEL}}),
        ),
        (
            FailsCheck,
            BAD_LEVEL,
            json!({"config": {"log_level": BAD_LEVEL, "enable_debug": true}}),
        ),
        (FailsCheck, "ErrImagePull", json!({"image": "bad"})),
        (
            FailsCheck,
            DENIED,
            json!({"imagePullSecrets": [{"name": BANNED}]}),
        ),
        (
            FailsCheck,
            DENIED,
            json!({"tolerations": [{"key": BANNED}]}),
        ),
        (FailsCheck, DENIED, volume),
        (
            FailsTrial,
            DENIED,
            json!({"affinity": {"podAntiAffinity": apart}}),
        ),
        (
            FailsTrial,
            DENIED,
            json!({"podMetadata": {"labels": {"team": BANNED}}}),
        ),
        (
            FailsTrial,
            DENIED,
            json!({"topologySpreadConstraints": [spread]}),
        ),
        (
            FailsTrial,
            "read-only",
            json!({"config": {"log_file": READ_ONLY}}),
        ),
        (
            FailsTrial,
            "ErrImagePull",
            json!({"sidecars": [{"name": "shipper", "image": "bad"}]}),
        ),
        (
            FailsInClients,
            SERVER_KEY,
            json!({"config": {SERVER_KEY: {}}}),
        ),
    ];
    all.map(edit).to_vec()
}

/// Edits that wait for an object or a node.
pub(super) fn premature() -> Vec<Edit> {
    use Effect::{FailsCheck, FailsSmallCheck, FailsTrial};

    let all = [
        (
            FailsCheck,
            "secret missing",
            json!({"env": missing_secret()}),
        ),
        (
            FailsCheck,
            "PriorityClass",
            json!({"priorityClassName": MISSING}),
        ),
        (
            FailsCheck,
            "serviceaccount",
            json!({"serviceAccountName": MISSING}),
        ),
        (
            FailsSmallCheck,
            "affinity",
            json!({"affinity": spare_affinity()}),
        ),
        (
            FailsSmallCheck,
            "selector",
            json!({"nodeSelector": {"pool": SPARE_POOL}}),
        ),
        (
            FailsTrial,
            "Insufficient cpu",
            json!({"resources": resources(MANY_CPUS, 1024)}),
        ),
    ];
    all.map(|row| Edit {
        can_be_supplied: true,
        ..edit(row)
    })
    .to_vec()
}

/// Edits with which containers run and then fail: by template, reload and resize.
pub(super) fn flawed() -> Vec<Edit> {
    use Effect::{FailsLate, FailsOnce, FailsTrial};

    let mut all = vec![
        (
            FailsOnce,
            LAST_WORDS,
            json!({"env": Flaw::ExitsOnce(6).env()}),
        ),
        (
            FailsOnce,
            "shipper",
            json!({"sidecars": Flaw::ExitsOnce(6).sidecars()}),
        ),
        (
            FailsTrial,
            "demo-server-",
            json!({"env": Flaw::Flaps.env()}),
        ),
        (
            FailsTrial,
            "demo-server-",
            json!({"config": Flaw::Flaps.config()}),
        ),
        (
            FailsTrial,
            "demo-server-",
            json!({"sidecars": Flaw::Flaps.sidecars()}),
        ),
    ];
    for (effect, seconds) in [(FailsTrial, 5), (FailsTrial, 12), (FailsLate, LATE_SECONDS)] {
        let flaw = Flaw::Exits(seconds);
        all.extend([
            (effect, LAST_WORDS, json!({"env": flaw.env()})),
            (effect, LAST_WORDS, json!({"config": flaw.config()})),
            (effect, "shipper", json!({"sidecars": flaw.sidecars()})),
            (
                effect,
                "OOMKilled",
                json!({"resources": resources("500m", seconds)}),
            ),
        ]);
    }
    all.into_iter().map(edit).collect()
}
