//! What happens to the cluster and the tokens while the mirrors read. Each episode calls [`Run::work`] between its steps.

use std::time::Duration;

use agent_env::{Keep, Random as _};
use serde_json::json;

use super::{CLIENT_HOST, HOSTS, Run, rules};
use crate::scenarios::{SERVERS, seconds};

const SNAPSHOT: &str = "/v1/snapshot";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Episode {
    /// The leadership moves, and no entry is lost.
    Election,
    /// A follower is cut off from the other servers for a while.
    LaggingFollower,
    /// The token, its role or its policy hides keys for a while.
    Denial,
    /// The mirrors use another token for a while.
    OtherToken,
    /// The mirrors pause for so long that tombstones are reaped.
    Pause,
    /// An earlier snapshot is restored.
    Restore,
    /// All servers return to earlier copies of their disks.
    Rollback,
    /// A server that lacks the latest writes is recovered as the only voter.
    Recovery,
    /// All agents lose their data, and a new cluster restores an earlier snapshot.
    Rebuild,
}

impl Episode {
    pub(super) const ALL: [Self; 9] = [
        Self::Election,
        Self::LaggingFollower,
        Self::Denial,
        Self::OtherToken,
        Self::Pause,
        Self::Restore,
        Self::Rollback,
        Self::Recovery,
        Self::Rebuild,
    ];
}

impl Run {
    pub(super) fn carry_out(&mut self, episode: Episode) {
        match episode {
            Episode::Election => self.elect(),
            Episode::LaggingFollower => self.cut_off_follower(),
            Episode::Denial => self.deny(),
            Episode::OtherToken => self.swap_tokens(),
            Episode::Pause => self.pause(),
            Episode::Restore => self.restore(),
            Episode::Rollback => self.roll_back(),
            Episode::Recovery => self.recover(),
            Episode::Rebuild => self.rebuild(),
        }
    }

    fn elect(&mut self) {
        self.work();
        let leader = self.leader();
        self.cluster.transfer(leader);
        self.cluster.run(seconds(1));
        self.cluster.wait_for_voters(&SERVERS);
    }

    fn cut_off_follower(&mut self) {
        let (follower, others) = self.choose_follower();
        self.cluster.partition(&[follower], &others);
        self.work();
        self.cluster.net.heal_all();
    }

    fn deny(&mut self) {
        let with = |policy: &str| json!({"Name": "team", "Policies": [{"Name": policy}]});
        let role = |name: &str| json!({"Roles": [{"Name": name}]});
        let (path, narrow, wide) = match self.cluster.random.below(3) {
            0 => (&self.team.policy, rules("wide", "app/b"), rules("wide", "")),
            1 => (&self.team.role, with("narrow"), with("wide")),
            _ => (&self.team.token, json!({"Roles": []}), role("team")),
        };
        let path = path.clone();

        self.put(&path, &narrow);
        self.work();
        if self.cluster.one_in(3) {
            self.check_mirrors();
        }
        self.put(&path, &wide);
    }

    fn swap_tokens(&mut self) {
        let narrow = self.put("/v1/acl/token", &json!({"Policies": [{"Name": "narrow"}]}));
        for mirror in &mut self.mirrors {
            mirror.token = super::text(&narrow, "SecretID");
        }
        self.work();

        // A server cannot know that a program has used another token in between. Only the program can, from the cursors.
        let original = self.team.secret.clone();
        self.replace_team_token();
        for mirror in &mut self.mirrors {
            let is_original = mirror.compares_cursors;
            mirror.token.clone_from(if is_original {
                &original
            } else {
                &self.team.secret
            });
        }
    }

    fn pause(&mut self) {
        self.write_keys(12);
        for host in HOSTS {
            self.cluster.clock(host).step_wall(16 * 60 * 1000);
        }
        // The leader looks for old tombstones every 30 seconds.
        self.cluster.set_step_time(Duration::from_millis(25));
        self.cluster.run(seconds(31));
        self.cluster.set_step_time(super::STEP_TIME);
    }

    fn restore(&mut self) {
        let snapshot = self.administer(async |api| api.get(SNAPSHOT).await).body;
        self.work();
        self.administer(async move |api| api.put(SNAPSHOT, snapshot.clone()).await);
    }

    fn roll_back(&mut self) {
        let backups = SERVERS.map(|server| self.cluster.back_up(server));
        self.work();
        for (server, backup) in SERVERS.into_iter().zip(&backups) {
            self.cluster.crash(server, Keep::Everything);
            self.cluster.restore(server, backup);
        }
        for server in SERVERS {
            self.cluster.restart(server);
        }
        self.cluster.wait_for_voters(&SERVERS);
    }

    fn recover(&mut self) {
        let (survivor, lost) = self.choose_follower();
        // The survivor must not lack the tokens of the mirrors.
        self.cluster.run(Duration::from_millis(200));
        self.cluster.crash(survivor, Keep::Everything);
        self.work();
        for server in &lost {
            self.cluster.crash(*server, Keep::Everything);
            self.cluster.wipe(*server);
        }

        self.cluster.write_peers_json(survivor);
        self.cluster.restart(survivor);
        self.cluster.wait_for_voters(&[survivor]);
        for server in lost {
            self.cluster.restart(server);
        }
        self.cluster.wait_for_voters(&SERVERS);
    }

    fn rebuild(&mut self) {
        let snapshot = self.administer(async |api| api.get(SNAPSHOT).await).body;
        self.work();
        for host in HOSTS {
            self.cluster.crash(host, Keep::Everything);
            self.cluster.wipe(host);
        }
        for server in SERVERS {
            self.cluster.restart(server);
        }
        self.cluster.wait_for_voters(&SERVERS);
        self.administer(async move |api| api.put(SNAPSHOT, snapshot.clone()).await);
        self.cluster.restart(CLIENT_HOST);
    }

    /// A follower, and the other servers.
    fn choose_follower(&mut self) -> (u8, Vec<u8>) {
        let leader = self.leader();
        let followers = Vec::from_iter(SERVERS.into_iter().filter(|server| *server != leader));
        let (chosen, other) = self.cluster.choose(1, &followers);
        (chosen[0], vec![leader, other[0]])
    }
}
