//! The seeds whose cluster has `spec.restoreFrom`: what goes wrong with its restore, and the remedies.

use serde_json::{Value, json};

use super::Run;
use crate::fake_kube::{CUTS, FakeKube, World};
use crate::initial_restore::model::{REUSED, RIGHT, Restores, WRONG, names, recreate, source};
use crate::support::simulator::Random;

pub(super) struct Restoring {
    /// A separate generator, so that the other faults of a seed stay the same.
    random: Random,
    pub(super) model: Restores,
}

#[derive(Debug, Clone, Copy)]
enum Fault {
    RestoreInterrupted,
    RestoreDeleted,
    RestoreJobDeleted,
    RestoreCallCut,
    SourceChanged,
    ClusterRecreated,
    StatusDeleted,
}

const FAULTS: [Fault; 7] = [
    Fault::RestoreInterrupted,
    Fault::RestoreDeleted,
    Fault::RestoreJobDeleted,
    Fault::RestoreCallCut,
    Fault::SourceChanged,
    Fault::ClusterRecreated,
    Fault::StatusDeleted,
];

impl Restoring {
    /// Gives every third cluster a `restoreFrom`, which may name a wrong file.
    pub(super) fn draw(seed: u64, platform: &FakeKube) -> Option<Self> {
        if seed % 3 != 2 {
            return None;
        }

        let mut random = Random(seed.rotate_left(16) ^ 2);
        let file = random.pick(&[RIGHT, WRONG]);
        platform.world().change("restoreFrom", source(file));
        let mut model = Restores::new(platform);
        model.job_turns = random.pick(&[1, 3, 12]);
        Some(Restoring { random, model })
    }

    /// Injects a fault. False if it is not possible now.
    fn apply(&mut self, fault: Fault, world: &mut World) -> bool {
        let from = match self.random.below(4) {
            0 => Value::Null,
            1 => source(WRONG),
            _ => source(RIGHT),
        };
        match fault {
            Fault::RestoreInterrupted => self.model.interruptions = 1,
            Fault::RestoreDeleted => return remove_first(world, "consulrestores", "initial"),
            Fault::RestoreJobDeleted => return remove_first(world, "jobs", "restore"),
            Fault::RestoreCallCut => {
                world.cut = Some((self.random.below(8), self.random.pick(&CUTS)));
            }
            Fault::SourceChanged if may_change_source(world) => world.change("restoreFrom", from),
            Fault::ClusterRecreated if is_whole(world) => {
                recreate(world, from);
                // The fake's pods have no owner, so its garbage collector leaves them.
                for pod in names(world, "pods") {
                    world.remove("pods", &pod);
                }
            }
            Fault::StatusDeleted if is_whole(world) => {
                world.edit("consulclusters", "demo")["status"] = Value::Null;
            }
            Fault::SourceChanged | Fault::ClusterRecreated | Fault::StatusDeleted => return false,
        }
        true
    }
}

impl Run {
    /// Injects faults of the restore in quick succession, because most restores would be over before the other faults begin.
    pub(super) async fn disturb_first_restore(&mut self) {
        let Some(Restoring { random, .. }) = &mut self.restoring else {
            return;
        };
        let pauses: Vec<_> = (0..10).map(|_| random.below(12)).collect();
        for rounds in pauses {
            for _ in 0..rounds {
                self.round().await;
            }
            self.disturb_restore();
        }
    }

    pub(super) fn disturb_restore(&mut self) {
        let Some(restoring) = &mut self.restoring else {
            return;
        };
        let fault = restoring.random.pick(&FAULTS);
        let mut world = self.platform.world();
        if !restoring.apply(fault, &mut world) {
            return;
        }
        let file = world.cluster()["spec"]["restoreFrom"]["file"].clone();
        drop(world);

        self.runner.note(&format!("{fault:?} with {file}"));
        self.runner.count(&format!("{fault:?}"));
    }

    /// Follows the advice for a restore that needs a person. False if there is none.
    pub(super) fn remedy_restore(&mut self) -> bool {
        let Some(restoring) = &mut self.restoring else {
            return false;
        };
        let advice = self.platform.world().condition("Stalled");
        // The first server has restarted before its cluster ID was recorded.
        if advice.starts_with("True") && advice.contains(REUSED) {
            restoring.model.skip();
            self.runner.note("a person keeps the data");
            return true;
        }

        let needs_source = advice.starts_with("True")
            && (advice.contains(WRONG) || advice.contains("spec.restoreFrom is not set"));
        if !needs_source {
            return false;
        }

        if restoring.random.below(3) == 0 {
            restoring.model.skip();
            self.runner.note("a person skips the restore");
        } else {
            assert!(may_change_source(&self.platform.world()), "{advice}");
            self.change("restoreFrom", source(RIGHT));
            self.runner.note("a person corrects the source");
        }
        true
    }
}

fn remove_first(world: &mut World, plural: &str, part: &str) -> bool {
    let mut all = names(world, plural).into_iter();
    let found = all.find(|name| name.contains(part));
    found.is_some_and(|name| world.remove(plural, &name).is_some())
}

/// The CRD's rule for a change of `spec.restoreFrom`.
fn may_change_source(world: &World) -> bool {
    let phase = &world.cluster()["status"]["restored"]["phase"];
    phase == "Pending" || phase == "Running"
}

/// Whether the servers match the spec, so that a resource without its status needs none of the other remedies.
fn is_whole(world: &World) -> bool {
    let cluster = world.cluster();
    let status = &cluster["status"];
    world.sees_all()
        && status["phase"] == "Running"
        && status["observedGeneration"] == cluster["metadata"]["generation"]
        && cluster["spec"]["paused"] != json!(true)
        && super::endangered(world).is_empty()
}
