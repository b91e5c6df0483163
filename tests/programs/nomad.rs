//! Nomad runs a job that has a service with a check, and a template with a key.

use std::fs;

use serde_json::{Value, json};
use tempfile::TempDir;
use tests::{Http, Process, Signal, eventually};

use crate::page::Section;
use crate::secure::{Secure, text};
use crate::{equal, installed, isolated, without_root};

/// A Nomad agent (server and client) with one running allocation. The agent and the allocation stop when this is dropped.
pub(crate) struct Nomad {
    process: Process,
    http: Http,
    _home: TempDir,
}

impl Nomad {
    pub(crate) fn start(secure: &Secure) -> Self {
        let section = Section::of("Nomad");
        let address = secure.cluster.block.socket(31, 4646);
        let home = tempfile::tempdir().expect("a temporary directory");
        let ip = address.ip();
        fs::copy(
            installed("nomad").join("bin/nomad"),
            home.path().join("nomad"),
        )
        .expect("a copy");
        fs::copy(secure.ca_file(), home.path().join("ca.pem")).expect("a copy");

        let consul = section
            .config("hcl nomad", secure, &section.token(secure))
            .replace(&secure.ca_file(), "ca.pem");
        // Nomad must not probe for a cloud metadata service or for Docker.
        let config = format!(
            r#"{consul}
bind_addr = "{ip}"
advertise {{ http = "{ip}" rpc = "{ip}" serf = "{ip}" }}
disable_update_check = true
client {{
  cpu_total_compute = 1000
  options {{
    "fingerprint.denylist" = "env_aws,env_gce,env_azure,env_digitalocean"
    "driver.allowlist" = "raw_exec"
  }}
}}
"#
        );
        fs::write(home.path().join("nomad.hcl"), config).expect("room");

        let mut command = isolated(home.path().join("nomad"), home.path());
        command
            .args(["agent", "-dev", "-log-level=info", "-config=nomad.hcl"])
            .env("TMPDIR", home.path());
        without_root(&mut command, home.path());
        let nomad = Self {
            process: Process::start("nomad", command),
            http: Http { address },
            _home: home,
        };
        nomad.process.wait_for_line("node registration complete");

        secure.write("PUT", "/v1/kv/jobs/fixed", &json!("1"));
        let check = json!({"Name": "runs", "Type": "script", "Command": "/bin/true", "Interval": 1_000_000_000, "Timeout": 60_000_000_000_u64});
        let task = json!({
            "Name": "task", "Driver": "raw_exec", "Config": {"command": "/bin/sleep", "args": ["1800"]},
            "Services": [{"Name": "job", "Checks": [check]}],
            "Templates": [
                {"EmbeddedTmpl": r#"{{ key "jobs/fixed" }}"#, "DestPath": "local/fixed", "ChangeMode": "restart", "Splay": 0},
                {"EmbeddedTmpl": r#"{{ keyOrDefault "jobs/live" "" }}"#, "DestPath": "local/live", "ChangeMode": "noop"},
            ],
        });
        let job = json!({"Job": {"ID": "job", "TaskGroups": [{"Name": "group", "Tasks": [task]}]}});
        let reply = nomad
            .http
            .put("/v1/jobs", job.to_string())
            .expect("a response");
        assert_eq!(reply.status, 200, "{}", reply.text());
        wait_for_instances(secure, 1);
        nomad
    }

    fn allocations(&self) -> Value {
        self.http.get("/v1/allocations").expect("a response").json()
    }

    /// Asserts that the first allocation sees a change of a key, is healthy, and has never restarted.
    #[track_caller]
    pub(crate) fn assert_undisturbed(&self, secure: &Secure) {
        secure.write("PUT", "/v1/kv/jobs/live", &json!("changed"));
        let file = format!(
            "/v1/client/fs/cat/{}?path=task/local/live",
            text(&self.allocations()[0]["ID"])
        );
        eventually("the template is rendered", || {
            equal(self.http.get(&file).expect("a response").text(), "changed")
        });
        wait_for_instances(secure, 1);
        let all = self.allocations();
        let task = &all[0]["TaskStates"]["task"];
        assert!(
            task["State"] == "running" && task["Restarts"] == 0 && all[1].is_null(),
            "{all}"
        );
    }
}

impl Drop for Nomad {
    fn drop(&mut self) {
        // In development mode, SIGINT also stops the tasks.
        self.process.signal(Signal::INT);
        self.process.drain();
    }
}

#[track_caller]
fn wait_for_instances(secure: &Secure, count: usize) {
    eventually("the job's instances", || {
        equal(
            secure
                .get("/v1/health/service/job?passing")?
                .as_array()
                .map(Vec::len),
            Some(count),
        )
    });
}

#[test]
#[ignore = "make test-all"]
fn nomad_keeps_its_allocation_through_a_leader_change_and_deregisters_it_on_stop() {
    let mut secure = Secure::start();
    let nomad = Nomad::start(&secure);
    secure.kill_leader();
    nomad.assert_undisturbed(&secure);
    nomad.http.delete("/v1/job/job").expect("a response");
    eventually("the service is gone", || {
        equal(secure.get("/v1/catalog/service/job")?, json!([]))
    });
}
