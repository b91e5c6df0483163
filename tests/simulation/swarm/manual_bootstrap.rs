//! The manual bootstrap, performed by an administrator who pauses after each step and meanwhile runs the commands that the logs
//! advise.
//!
//! The administrator ignores any conditions attached to that advice, and also attempts a recovery that was never advised. All
//! servers of the cluster respond, so none of this may lead to a second cluster (rule 27).

use std::time::Duration;

use agent_client::Error;
use agent_env::Random as _;
use agent_types::diagnosis::Step;

use super::formation::APPLY_TIME;
use super::topology::{RECOVERY_TOKEN, name};
use super::{Broken, CHECK_INTERVAL, Swarm};
use crate::logs::{Warning, take_warnings};

/// Maximum pause after a step, in milliseconds: twice the time after which a server logs why it has no leader.
const HESITATION_MS_MAX: u64 = 10_000;

impl Swarm {
    /// Performs steps 1 to 5 of the manual bootstrap.
    pub(super) fn bootstrap_by_hand(&mut self) {
        let servers = self.topology.servers();
        self.install_without_join_list(1);
        self.service(1).bootstrap_expect = Some(1);
        self.write_base_data();
        self.run(APPLY_TIME);
        self.back_up(1);

        for &host in &servers[1..] {
            self.install_without_join_list(host);
        }
        self.hesitate();

        for &host in &servers[1..] {
            if self.random.below(2) == 0 {
                self.join(1, host);
            } else {
                self.join(host, 1);
            }
            self.hesitate();
        }
        self.wait_for_stage(|swarm| swarm.check_voters(&servers));

        self.restart_first_server();
        self.hesitate();
        self.join(1, 2);
        self.wait_for_stage(|swarm| swarm.check_voters(&servers));

        for host in servers {
            self.service(host).is_joined_by_hand = false;
        }
    }

    fn install_without_join_list(&mut self, host: u8) {
        self.install(host);
        self.service(host).is_joined_by_hand = true;
    }

    /// Stops the first server, usually with a graceful leave as on Ctrl-C, and restarts it without the bootstrap flag.
    fn restart_first_server(&mut self) {
        self.service(1).bootstrap_expect = None;
        if self.random.below(4) == 0 {
            self.terminate(1);
        } else {
            self.cluster.leave(1);
            self.expect_exit(1);
        }
        self.wait_until_running(1);
    }

    fn wait_until_running(&mut self, host: u8) {
        self.wait_for_stage(|swarm| {
            let is_running = swarm.is_running(host).then_some(());
            is_running.ok_or_else(|| format!("n{host} does not start"))
        });
    }

    fn join(&mut self, host: u8, other: u8) {
        self.wait_until_running(host);
        self.wait_until_running(other);
        let api = self.api(host);
        let joined = self.call(async move {
            match api.join(&name(other)).await {
                // A server without data cannot resolve tokens, and advises the recovery token.
                Err(Error::Status { status, .. }) if status == 403 => {
                    api.with_token(RECOVERY_TOKEN)?.join(&name(other)).await
                }
                result => result,
            }
        });
        if let Err(error) = joined {
            self.fail(
                Broken::NotBack,
                format!("n{host} cannot join n{other}: {error}"),
            );
        }
    }

    /// Tries a recovery on every server at a random moment, and then reads the logs for a while.
    fn hesitate(&mut self) {
        self.run(self.draw_time(HESITATION_MS_MAX / 10));
        for host in self.topology.servers() {
            if self.is_running(host) && self.recover(host).is_ok() {
                self.fail(Broken::SecondCluster, format!("n{host} may be recovered"));
            }
        }

        let until = self.now() + self.draw_time(HESITATION_MS_MAX);
        while self.now() < until {
            self.run(CHECK_INTERVAL);
            for warning in take_warnings() {
                self.follow_warning(&warning);
            }
        }
    }

    fn draw_time(&self, ms_max: u64) -> Duration {
        Duration::from_millis(self.random.below(ms_max))
    }

    /// Runs one of the commands that a log line advises.
    fn follow_warning(&mut self, Warning { node, message }: &Warning) {
        let code_spans = message.split('`').skip(1).step_by(2);
        let steps: Vec<Step> = code_spans.filter_map(step_of).collect();
        if steps.is_empty() {
            return;
        }
        let Some(host) = self.host_named(node) else {
            return;
        };
        if steps
            .iter()
            .any(|step| step.verb == "operator raft recover")
        {
            self.fail(Broken::SecondCluster, format!("{node} logs: {message}"));
        }

        let step = &steps[self.random.below(steps.len() as u64) as usize];
        let outcome = self.run_command(host, step);
        self.note(format!("{node} logs: {message} -> {outcome:?}"));
    }
}

/// Parses an `agent` command line into a step. The verb ends before the first flag or address.
fn step_of(command: &str) -> Option<Step> {
    let words: Vec<&str> = command.strip_prefix("agent ")?.split(' ').collect();
    let is_verb = |word: &&&str| word.starts_with(|first: char| first.is_ascii_lowercase());
    let (verb, arguments) = words.split_at(words.iter().take_while(is_verb).count());
    Some(Step::agent("", &verb.join(" "), arguments))
}
