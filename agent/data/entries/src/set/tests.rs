//! Tests of the index of references.

use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::read;
use crate::tests::written;

fn router(name: &str, to: &[&str]) -> Value {
    let routes = to
        .iter()
        .map(|service| json!({"Destination": {"Service": service}}));
    json!({"Kind": "service-router", "Name": name, "Routes": Value::from_iter(routes)})
}

#[test]
fn sources_of_a_service_are_found_through_other_chains_in_any_letter_case() {
    let set = written(&[
        router("Edge", &["WEB"]),
        json!({"Kind": "service-resolver", "Name": "web", "Failover": {"*": {"Targets": [{"Service": "db"}]}}}),
        router("db", &["edge"]),
        router("other", &["cache"]),
        json!({"Kind": "service-intentions", "Name": "mail", "Sources": [{"Name": "db", "Action": "allow"}]}),
    ]);
    assert_eq!(Vec::from_iter(set.sources_of("DB")), ["db", "edge", "web"]);
    assert_eq!(Vec::from_iter(set.sources_of("other")), ["other"]);
}

proptest! {
    #[test]
    fn index_after_any_changes_equals_one_that_is_built_from_the_entries(
        changes in prop::collection::vec(("[abB]", prop::option::of(prop::collection::vec("[abcC]", 0..3))), 0..12),
    ) {
        let mut set = EntrySet::default();
        for (name, to) in &changes {
            match to {
                Some(to) => {
                    let to: Vec<&str> = to.iter().map(String::as_str).collect();
                    set.insert(Arc::new(read(router(name, &to)).unwrap()));
                }
                None => set.remove("service-router", name),
            }
        }
        prop_assert!(set == set.iter().cloned().collect());
        for service in ["a", "b", "c"] {
            let names_it = |entry: &&Arc<ConfigEntry>| {
                let routes = entry.body()["Routes"].to_string();
                routes.to_lowercase().contains(&format!("\"{service}\""))
            };
            prop_assert!(set.leading_to(service).eq(set.iter().filter(names_it)));
        }
    }
}
