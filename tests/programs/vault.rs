//! Vault stores its data in the KV store, elects the active instance with a lock, and registers itself as a service.

use serde_json::{Value, json};
use tests::{Http, Output, Process, Signal, eventually};

use crate::page::Section;
use crate::secure::{Secure, text};
use crate::{equal, installed, isolated, run};

/// A running Vault.
pub(crate) struct Vault {
    process: Process,
    http: Http,
    storage: String,
    /// The response to the init request, with the unseal key and the root token.
    secrets: Value,
}

impl Vault {
    /// Starts the first instance, and waits until it is active.
    pub(crate) fn initialize(secure: &Secure) -> Self {
        let section = Section::of("Vault");
        let storage = section.config("hcl vault", secure, &section.token(secure));
        let mut vault = Self::start(secure, storage, 21);
        vault.secrets = vault.put("init", &json!({"secret_shares": 1, "secret_threshold": 1}));
        vault.unseal();
        vault.wait_until_active(secure);
        vault.cli(&["secrets", "enable", "kv"]).success();
        vault
    }

    fn start(secure: &Secure, storage: String, host: u8) -> Self {
        let address = secure.cluster.block.socket(host, 8200);
        let config = format!(
            "{storage}disable_mlock = true\napi_addr = \"http://{address}\"\nlistener \"tcp\" {{ address = \"{address}\" tls_disable = true }}\n"
        );
        let mut command = isolated(
            installed("vault").join("bin/vault"),
            secure.cluster.folder(),
        );
        command.args([
            "server",
            "-config",
            &secure.write_file(&format!("vault{host}.hcl"), &config),
        ]);
        let process = Process::start("vault", command);
        process.wait_for_line("Vault server started");
        Self {
            process,
            http: Http { address },
            storage,
            secrets: Value::Null,
        }
    }

    fn put(&self, path: &str, body: &Value) -> Value {
        let reply = self.http.put(&format!("/v1/sys/{path}"), body.to_string());
        reply.expect("a response").json()
    }

    fn unseal(&self) {
        let status = self.put("unseal", &json!({"key": self.secrets["keys"][0]}));
        assert_eq!(status["sealed"], false, "{status}");
    }

    fn wait_until_active(&self, secure: &Secure) {
        secure.wait_for_passing(
            "vault?tag=active",
            &[&format!("vault:{}", self.http.address)],
        );
        eventually("Vault serves", || {
            equal(self.cli(&["token", "lookup"]).stderr, "")
        });
    }

    fn cli(&self, arguments: &[&str]) -> Output {
        let directory = installed("vault");
        let mut command = isolated(directory.join("bin/vault"), &directory);
        command.env("VAULT_ADDR", format!("http://{}", self.http.address));
        run(command
            .env("VAULT_TOKEN", text(&self.secrets["root_token"]))
            .args(arguments))
    }

    /// Asserts that Vault can store a secret and has never lost its lock.
    #[track_caller]
    pub(crate) fn assert_stays_active(&self) {
        eventually("Vault stores a secret", || {
            equal(self.cli(&["write", "kv/a", "b=c"]).stderr, "")
        });
        let counts = ["acquired lock", "leadership lost"].map(|part| self.process.count(part));
        assert_eq!(counts, [1, 0], "{}", self.process.stderr());
    }
}

#[test]
#[ignore = "make test-all"]
fn vault_stays_active_through_a_consul_leader_change_and_can_still_fail_over() {
    let mut secure = Secure::start();
    let first = Vault::initialize(&secure);
    let mut second = Vault::start(&secure, first.storage.clone(), 22);
    second.secrets = first.secrets.clone();
    second.unseal();

    secure.kill_leader();
    first.assert_stays_active();

    first.process.signal(Signal::TERM);
    second.wait_until_active(&secure);
    assert_eq!(second.cli(&["read", "-field=b", "kv/a"]).success(), "c");
}
