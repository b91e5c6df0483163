//! Reads the images of the agents, and counts the Jobs that check them.

use serde_json::Value;

use crate::fake_kube::FakeKube;

/// Images of all servers and clients.
pub(crate) fn images(platform: &FakeKube) -> Vec<String> {
    let world = platform.world();
    let is_agent = |pod: &&Value| {
        let name = pod["metadata"]["name"].as_str().unwrap();
        name.starts_with("demo-server-") || name.starts_with("demo-client-")
    };
    let image = |pod: &Value| {
        pod["spec"]["containers"][0]["image"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    world.list("pods").filter(is_agent).map(image).collect()
}

pub(crate) fn all_have(platform: &FakeKube, image: &str) -> bool {
    images(platform).iter().all(|found| found == image)
}

pub(crate) fn jobs(platform: &FakeKube) -> usize {
    platform.world().list("jobs").count()
}

/// Number of requests that create a Job.
pub(crate) fn checks(platform: &FakeKube) -> usize {
    let world = platform.world();
    let writes = world.writes.iter();
    writes.filter(|write| *write == "POST jobs").count()
}
