//! Tests that migrate the data of a real Consul cluster to this agent. This file has the helpers that write the test data and
//! verify it after the migration.

mod back;
mod checks;
mod guide;
mod hosts;
mod migrate;
mod rehearsal;
mod seeded;
mod snapshots;
mod writer;

use serde_json::json;
use tests::{Output, eventually};

use crate::secure::{Secure, text};
use crate::{consul, equal, run};

/// The first two keys have the common prefix `app/.`, for which Consul responds with a redirect.
const KEYS: [&str; 4] = ["app/.env", "app/.gitignore", "app/a b/ü?", "other"];

/// Runs the Consul CLI against a cluster.
fn cli(secure: &Secure, token: &str, arguments: &[&str]) -> Output {
    run(secure.command(consul(), token).args(arguments))
}

/// Identifies the objects that [`fill`] has created.
struct Data {
    /// Secret of a token that can read the keys below `app/`.
    token: String,
    query_id: String,
}

fn fill(secure: &Secure) -> Data {
    let write = |arguments: &[&str]| cli(secure, &secure.management, arguments).success();
    for key in KEYS {
        write(&["kv", "put", key, key]);
    }
    write(&["intention", "create", "-allow", "web", "database"]);
    write(&["intention", "create", "-deny", "*", "database"]);
    let defaults = json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http"});
    secure.write("PUT", "/v1/config", &defaults);
    let service = json!({"Service": "database", "Port": 5432});
    let node = json!({"Node": "external", "Address": "127.0.0.1", "Service": service});
    secure.write("PUT", "/v1/catalog/register", &node);
    let query = json!({"Name": "nearest", "Service": {"Service": "database"}});
    Data {
        query_id: text(&secure.write("POST", "/v1/query", &query)["ID"]),
        token: secure.create_token("app", r#"key_prefix "app/" { policy = "read" }"#),
    }
}

#[track_caller]
fn assert_has(secure: &Secure, data: &Data) {
    let get = |token: &str, key: &str| cli(secure, token, &["kv", "get", key]);
    eventually("the token of the application is accepted", || {
        equal(get(&data.token, KEYS[0]).stderr, "")
    });
    for key in KEYS {
        assert_eq!(get(&secure.management, key).success().trim_end(), key);
    }
    let denied = get(&data.token, "other").failure();
    assert!(denied.contains("403"), "{denied}");
    let read = |path: &str| secure.get(path).unwrap_or_else(|e| panic!("{path}: {e}"));
    for (source, allowed) in [("web", true), ("api", false)] {
        let path = format!("/v1/connect/intentions/check?source={source}&destination=database");
        assert_eq!(read(&path)["Allowed"], allowed, "{source}");
    }
    let intentions = read("/v1/connect/intentions");
    assert_eq!(intentions.as_array().map(Vec::len), Some(2), "{intentions}");
    assert_eq!(read("/v1/config/service-defaults/web")["Protocol"], "http");
    let found = read(&format!("/v1/query/{}/execute", data.query_id));
    assert_eq!(found["Nodes"][0]["Service"]["Port"], 5432, "{found}");
}
