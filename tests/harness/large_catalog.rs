//! A generated catalog of any size.

use serde_json::{Value, json};
use uuid::Uuid;

use crate::{Connection, DEADLINE, Http};

/// Operations in a transaction, below Consul's limit of 64.
const TXN_OPS: usize = 60;

/// The size of a catalog. Each instance has a check. One in twenty belongs to the service `big`, the others to `svc-N`.
#[derive(Debug, Clone, Copy)]
pub struct LargeCatalog {
    /// Number of nodes, named `node-N`.
    pub nodes: usize,
    /// Number of service names.
    pub services: usize,
    /// Number of instances, with the ids `iN`.
    pub instances: usize,
}

impl LargeCatalog {
    /// Registers all nodes, instances and checks.
    ///
    /// # Panics
    /// If a transaction fails.
    pub fn register(self, server: Http) {
        let mut connection = Connection::open(server.address, DEADLINE).expect("a connection");
        let instances =
            (0..self.instances).flat_map(|n| [self.instance(n), self.check(n, "passing")]);
        let mut ops = (0..self.nodes).map(node).chain(instances).peekable();
        while ops.peek().is_some() {
            let txn: Value = ops.by_ref().take(TXN_OPS).collect();
            let reply = connection.request("PUT", "/v1/txn", txn.to_string().as_bytes());
            let reply = reply.expect("an answer");
            assert_eq!(reply.status, 200, "{}", reply.text());
        }
    }

    /// The body of a transaction that sets a check to warning, and gives the service `churn` another port.
    pub fn change(self, number: usize) -> String {
        let port = 1 + number % 60_000;
        let service = json!({"ID": "churn", "Service": "churn", "Port": port});
        json!([
            self.check((1 + 7 * number) % self.instances, "warning"),
            {"Service": {"Verb": "set", "Node": "node-0", "Service": service}},
        ])
        .to_string()
    }

    fn node_of(self, instance: usize) -> String {
        format!("node-{}", instance * self.nodes / self.instances)
    }

    fn instance(self, n: usize) -> Value {
        let name = match n % 20 {
            0 => "big".to_owned(),
            _ => format!("svc-{}", n % self.services),
        };
        let service = json!({
            "ID": format!("i{n}"), "Service": name, "Port": 20_000 + n % 10,
            "Tags": ["http", format!("v{}", n % 3)], "Meta": {"version": format!("1.{}", n % 7)},
        });
        json!({"Service": {"Verb": "set", "Node": self.node_of(n), "Service": service}})
    }

    fn check(self, n: usize, status: &str) -> Value {
        let check = json!({
            "Node": self.node_of(n), "CheckID": format!("c{n}"), "Name": "http", "Status": status,
            "ServiceID": format!("i{n}"), "Output": "HTTP GET /health: 200 OK",
        });
        json!({"Check": {"Verb": "set", "Check": check}})
    }
}

fn node(n: usize) -> Value {
    let node = json!({
        "ID": Uuid::from_u128(n as u128 + 1), "Node": format!("node-{n}"),
        "Address": format!("127.1.{}.{}", n / 250, n % 250 + 1), "Meta": {"rack": format!("r{}", n % 50)},
    });
    json!({"Node": {"Verb": "set", "Node": node}})
}
