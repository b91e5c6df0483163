//! The running tasks of ECS that have a tag.

use std::net::IpAddr;

use serde_json::{Value, json};

use super::{Client, Error, Tag};
use crate::api::{self, PAGES_MAX};

/// Maximum number of tasks in one DescribeTasks call.
const TASKS_PER_CALL: usize = 100;

/// Finds the addresses of the tasks with the tag. If no cluster is given, all clusters are searched.
pub(super) async fn addresses(
    client: &Client<'_>,
    tag: &Tag,
    cluster: Option<&str>,
    family: Option<&str>,
) -> Result<Vec<IpAddr>, Error> {
    let clusters = match cluster {
        Some(cluster) => vec![cluster.into()],
        None => list(client, "ListClusters", json!({}), "clusterArns").await?,
    };
    let mut addresses = Vec::new();
    for cluster in clusters {
        let mut request = json!({"cluster": cluster, "desiredStatus": "RUNNING"});
        if let Some(family) = family {
            request["family"] = family.into();
        }
        for tasks in list(client, "ListTasks", request, "taskArns")
            .await?
            .chunks(TASKS_PER_CALL)
        {
            let request = json!({"cluster": cluster, "tasks": tasks, "include": ["TAGS"]});
            let described = call(client, "DescribeTasks", &request).await?;
            addresses.extend(
                items(&described["tasks"])
                    .iter()
                    .filter_map(|task| address(task, tag)),
            );
        }
    }
    Ok(addresses)
}

/// The address of a task, if it has the tag and is not stopping.
fn address(task: &Value, tag: &Tag) -> Option<IpAddr> {
    let is_wanted = |own: &Value| {
        own["key"] == tag.key && own["value"].as_str().unwrap_or_default() == tag.value
    };
    if task["desiredStatus"] != "RUNNING" || !items(&task["tags"]).iter().any(is_wanted) {
        return None;
    }
    let mut details = items(&task["attachments"])
        .iter()
        .flat_map(|attachment| items(&attachment["details"]));
    let detail = details.find(|detail| detail["name"] == "privateIPv4Address")?;
    detail["value"].as_str()?.parse().ok()
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// The items in `field` of all pages.
async fn list(
    client: &Client<'_>,
    action: &str,
    mut request: Value,
    field: &str,
) -> Result<Vec<Value>, Error> {
    let mut all = Vec::new();
    for _ in 0..PAGES_MAX {
        let page = call(client, action, &request).await?;
        all.extend_from_slice(items(&page[field]));
        match page["nextToken"].as_str() {
            None | Some("") => return Ok(all),
            Some(next) => request["nextToken"] = next.into(),
        }
    }
    Err(api::too_many_pages(&client.url).into())
}

async fn call(client: &Client<'_>, action: &str, request: &Value) -> Result<Value, Error> {
    let headers = [
        ("content-type", "application/x-amz-json-1.1".to_owned()),
        (
            "x-amz-target",
            format!("AmazonEC2ContainerServiceV20141113.{action}"),
        ),
    ];
    let answer = client.call(action, &headers, &request.to_string()).await?;
    Ok(api::json(&client.url, &answer)?)
}
