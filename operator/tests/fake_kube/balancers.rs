//! A fake cloud provider that assigns and revokes the load balancer addresses of the servers.

use serde_json::{Value, json};

use super::World;
use super::controllers::name;

/// The address of a Service's load balancer. Null without one.
fn address(service: &Value) -> &Value {
    &service["status"]["loadBalancer"]["ingress"][0]["ip"]
}

impl World {
    /// Assigns an address to each load balancer without one, and cuts off the servers that advertise a different address.
    pub(super) fn turn_balancers(&mut self) {
        let is_new = |service: &&Value| {
            service["spec"]["type"] == "LoadBalancer" && address(service).is_null()
        };
        let new: Vec<_> = self.list("services").filter(is_new).map(name).collect();
        for service in new {
            self.version += 1;
            let version = self.version;
            let service = self.edit("services", &service);
            let ip = format!("172.16.{}.{}", version / 250 % 250, version % 250 + 1);
            service["status"] = json!({"loadBalancer": {"ingress": [{"ip": ip}]}});
            service["metadata"]["resourceVersion"] = json!(version.to_string());
        }
        for (pod, advertised) in self.advertised.clone() {
            if self.get("services", &pod).map(address) != Some(&advertised) {
                self.agents.lose_address(&pod);
            }
        }
    }

    /// Deletes the Service of a server, and with it the address. False if the Service does not exist.
    pub(crate) fn delete_balancer(&mut self, pod: &str) -> bool {
        self.remove("services", pod).is_some()
    }

    /// What the pod would advertise if it started now: None without a load balancer, and null if its file is missing.
    fn address_file(&self, pod: &Value) -> Option<Value> {
        let args = pod["spec"]["containers"][0]["args"].as_array()?;
        args.iter().find(|arg| {
            arg.as_str()
                .is_some_and(|arg| arg.contains("/consul/addresses/lan-"))
        })?;
        let file = format!("lan-{}.json", name(pod).rsplit('-').next()?);
        let map = self.get("configmaps", "demo-addresses");
        let text = map.and_then(|map| map["data"][&file].as_str());
        let mut file: Value = serde_json::from_str(text.unwrap_or("{}")).unwrap();
        Some(file["advertise_addr"].take())
    }

    pub(super) fn lacks_address(&self, pod: &Value) -> bool {
        self.address_file(pod) == Some(Value::Null)
    }

    /// An agent starts with the address in its file.
    pub(super) fn advertise(&mut self, pod: &str, object: &Value) {
        match self.address_file(object) {
            Some(address) => self.advertised.insert(pod.to_owned(), address),
            None => self.advertised.remove(pod),
        };
    }
}
