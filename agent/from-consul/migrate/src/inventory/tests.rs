//! Tests with API responses in the format of Consul 1.16.

use super::*;
use crate::compare::compare;

/// The only object of an answer, with its name.
fn only(kind: Kind, row: Value) -> (String, Object) {
    let mut found = inventory(kind, &[row]);
    assert_eq!(found.left_out, []);
    found.objects.pop_first().expect("an object")
}

#[test]
fn policy_is_keyed_by_name_and_sent_without_computed_fields() {
    let (name, object) = only(
        Kind::Policies,
        json!({"ID": "3cbd5343-2e0a-547f-f512-c042710bc80b", "Name": "p1", "Rules": "r", "Unknown": 1,
            "Hash": "x", "CreateIndex": 23, "ModifyIndex": 23}),
    );
    assert_eq!(name, "p1");
    assert_eq!(object.id, "3cbd5343-2e0a-547f-f512-c042710bc80b");
    assert_eq!(
        object.value,
        json!({"Name": "p1", "Rules": "r", "Unknown": 1})
    );
}

#[test]
fn built_in_policies_are_ignored() {
    let built_in =
        json!({"ID": "00000000-0000-0000-0000-000000000001", "Name": "global-management"});
    assert_eq!(inventory(Kind::Policies, &[built_in]), Inventory::default());
}

fn token_row(accessor: &str, secret: &str) -> Value {
    json!({"AccessorID": accessor, "SecretID": secret, "Description": "web", "Local": false,
        "Policies": [{"ID": "of this cluster", "Name": "p1"}], "ExpirationTime": "2030-01-01T00:00:00Z",
        "CreateTime": "2026-12-23T23:34:56Z", "Hash": "x", "CreateIndex": 6, "ModifyIndex": 6})
}

#[test]
fn copied_token_keeps_its_accessor_and_secret_and_links_policies_by_name() {
    let (name, object) = only(Kind::Tokens, token_row("a1", "s1"));
    assert_eq!((name.as_str(), object.id.as_str()), ("a1", "a1"));
    let wanted = json!({"Description": "web", "Local": false, "Policies": [{"Name": "p1"}]});
    assert_eq!(object.value, wanted);
    let wanted =
        json!({"AccessorID": "a1", "SecretID": "s1", "ExpirationTime": "2030-01-01T00:00:00Z"});
    assert_eq!(Value::Object(object.at_creation), wanted);
}

#[test]
fn token_that_expires_within_a_minute_is_skipped_unless_already_copied() {
    let mut endless = token_row("endless", "s3");
    endless["ExpirationTime"] = "0001-01-01T00:00:00Z".into();
    let rows = [token_row("copied", "s1"), token_row("new", "s2"), endless];
    for (now, wanted) in [
        ("2029-12-31T23:58:00Z", &[][..]),
        ("2029-12-31T23:59:01Z", &["new"]),
    ] {
        let (mut old, new) = inventories(Kind::Tokens, &rows, &rows[..1]);
        leave_out_expiring(&mut old, &new, now.parse().unwrap());
        let names: Vec<_> = old
            .left_out
            .iter()
            .map(|omission| omission.name.as_str())
            .collect();
        assert_eq!((&names[..], old.objects.len()), (wanted, 3 - wanted.len()));
    }
}

#[test]
fn login_and_legacy_tokens_are_skipped_and_listed_without_their_secrets() {
    let rows = [
        json!({"AccessorID": "a1", "SecretID": "s1", "AuthMethod": "jwt"}),
        json!({"AccessorID": "a2", "SecretID": "s2", "Description": "old", "Rules": "key \"\" {}"}),
    ];
    let found = inventory(Kind::Tokens, &rows);
    assert_eq!(found.objects.len(), 0);
    let names: Vec<_> = found
        .left_out
        .iter()
        .map(|omission| omission.name.as_str())
        .collect();
    assert_eq!(names, ["a1"]);
    assert_eq!(found.impossible[0].name, "a2 (old)");
}

#[test]
fn token_is_not_copied_if_its_secret_or_accessor_id_conflicts_with_another_token() {
    let old = ["same", "moved", "other"].map(|name| token_row(name, name));
    let new = [
        token_row("same", "same"),
        token_row("new", "moved"),
        token_row("other", "changed"),
    ];
    let (old, new) = inventories(Kind::Tokens, &old, &new);
    assert_eq!(old.objects.keys().collect::<Vec<_>>(), ["same"]);
    assert_eq!(old.left_out[0].name, "moved");
    assert_eq!(old.impossible[0].name, "other");
    assert_eq!(compare(None, &old, &new).writes, []);
}

#[test]
fn anonymous_token_is_updated_instead_of_created() {
    let anonymous =
        json!({"AccessorID": ANONYMOUS, "SecretID": "anonymous", "Description": "Anonymous Token"});
    let old =
        json!({"AccessorID": ANONYMOUS, "SecretID": "anonymous", "Policies": [{"Name": "dns"}]});
    let (old, new) = inventories(Kind::Tokens, &[old], &[anonymous]);
    let writes = compare(None, &old, &new).writes;
    assert!(matches!(
        writes[0].action,
        crate::compare::Action::Change { .. }
    ));
}

#[test]
fn intentions_are_listed_separately_from_other_config_entries() {
    let rows = [
        json!({"Kind": "service-defaults", "Name": "web", "Hash": 1, "Namespace": "default"}),
        json!({"Kind": "service-intentions", "Name": "web", "Sources": [
            {"Name": "api", "Action": "allow", "Precedence": 9, "LegacyID": "x", "LegacyMeta": {"a": "b"}, "Type": "consul"}
        ]}),
        json!({"Kind": "bound-api-gateway", "Name": "gate"}),
    ];
    let entries = inventory(Kind::ConfigEntries, &rows);
    assert_eq!(
        entries.objects.keys().collect::<Vec<_>>(),
        ["service-defaults/web"]
    );
    let entry = &entries.objects["service-defaults/web"];
    assert_eq!(
        entry.value,
        json!({"Kind": "service-defaults", "Name": "web"})
    );
    let mut intentions = inventory(Kind::Intentions, &rows);
    assert_eq!(
        intentions.objects["web"].value["Sources"][0]["LegacyID"],
        "x"
    );
    strip_intention_ids(&mut intentions);
    assert_eq!(intentions.impossible[0].name, "web");
    let source = &intentions.objects["web"].value["Sources"][0];
    assert_eq!(
        source,
        &json!({"Name": "api", "Action": "allow", "Type": "consul"})
    );
}

#[test]
fn mesh_config_entry_without_a_name_is_named_mesh() {
    let (name, object) = only(Kind::ConfigEntries, json!({"Kind": "mesh"}));
    // The ID is used as the path for deleting the entry.
    assert_eq!([name, object.id], ["mesh/mesh", "mesh/mesh"]);
}

#[test]
fn proxy_and_service_defaults_are_written_before_resolvers_splitters_and_routers() {
    let kinds = [
        "service-router",
        "service-splitter",
        "service-resolver",
        "service-defaults",
        "proxy-defaults",
    ];
    let rows = kinds.map(|kind| json!({"Kind": kind, "Name": "a"}));
    let old = inventory(Kind::ConfigEntries, &rows);
    let new = Inventory::default();
    let order = compare(None, &old, &new).writes;
    let mut wanted = kinds.map(|kind| format!("{kind}/a"));
    wanted.reverse();
    assert_eq!(
        order.iter().map(|write| write.name).collect::<Vec<_>>(),
        wanted
    );
}

#[test]
fn queries_are_keyed_by_name_and_session_bound_ones_are_left_out() {
    let rows = [
        json!({"ID": "1", "Name": "near", "Template": {"Type": ""}, "Session": ""}),
        json!({"ID": "2", "Name": "", "Template": {"Type": "name_prefix_match"}}),
        json!({"ID": "3", "Name": "bound", "Session": "s"}),
    ];
    let found = inventory(Kind::Queries, &rows);
    assert_eq!(
        found.objects.keys().collect::<Vec<_>>(),
        ["near", "template \"\""]
    );
    assert_eq!(found.left_out[0].name, "bound");
}

#[test]
fn binding_rules_are_matched_although_their_ids_differ() {
    let rule = |id: &str, description: &str| {
        json!({"ID": id, "AuthMethod": "jwt", "BindType": "role", "BindName": "r1", "Selector": "a==b",
            "Description": description})
    };
    let (old, new) = inventories(Kind::BindingRules, &[rule("1", "x")], &[rule("2", "x")]);
    assert_eq!(compare(None, &old, &new).writes, []);
    let (old, new) = inventories(Kind::BindingRules, &[rule("1", "x")], &[rule("2", "y")]);
    assert_eq!(compare(None, &old, &new).writes.len(), 1);
}

#[test]
fn similar_binding_rules_are_not_merged() {
    let rules = [("a", "web"), ("b", "web"), ("b", "db")]
        .map(|(description, name)| json!({"Description": description, "BindVars": {"Name": name}}));
    let reversed: Vec<_> = rules.iter().rev().cloned().collect();
    let (old, new) = inventories(Kind::BindingRules, &rules, &reversed);
    assert_eq!(old.objects.len(), 3);
    assert_eq!(old, new);
}

#[test]
fn renamed_built_in_policy_is_linked_by_its_id() {
    let id = "00000000-0000-0000-0000-000000000001";
    let (_, role) = only(
        Kind::Roles,
        json!({"Policies": [{"ID": id, "Name": "root"}]}),
    );
    assert_eq!(role.value["Policies"], json!([{"ID": id}]));
}

#[test]
fn auth_methods_that_differ_only_in_default_values_are_equal() {
    let copy = json!({"Name": "ci", "MaxTokenTTL": "0s", "TokenLocality": "local"});
    let (old, new) = inventories(Kind::AuthMethods, &[json!({"Name": "ci"})], &[copy]);
    assert_eq!(old, new);
}

#[test]
fn revoked_tokens_are_pruned_except_the_one_in_use() {
    let token =
        |id: &str, method: &str| json!({"AccessorID": id, "SecretID": id, "AuthMethod": method});
    let all = [
        token("login", "m"),
        token("own", ""),
        token("logout", "m"),
        token("revoked", ""),
    ];
    let (mut old, mut new) = inventories(Kind::Tokens, &all[..1], &all);
    prune_tokens(&mut old, &mut new, &all[..1], &all, &all[1]);
    let writes = crate::compare::compare(None, &old, &new).writes;
    assert_eq!(
        Vec::from_iter(writes.iter().map(|write| write.name)),
        ["logout", "revoked"]
    );
    assert_eq!(old.impossible[0].name, "own");
}

#[test]
fn config_entry_is_not_deleted_when_only_the_case_of_its_name_changes() {
    let entry = |name: &str| [json!({"Kind": INTENTIONS, "Name": name})];
    let copied = inventory(Kind::Intentions, &entry("Web"));
    let (old, new) = inventories(Kind::Intentions, &entry("web"), &entry("Web"));
    let writes = compare(Some(&copied), &old, &new).writes;
    assert_eq!((writes.len(), writes[0].name), (1, "web"));
}

#[test]
fn query_failover_targets_equal_a_datacenters_list_with_the_same_names() {
    let query = |failover: Value| only(Kind::Queries, json!({"Service": {"Failover": failover}}));
    assert_eq!(
        query(json!({"Targets": [{"Peer": "", "Datacenter": "west"}]})),
        query(json!({"Datacenters": ["west"]}))
    );
}

#[test]
fn prepared_query_for_a_peer_is_not_copied() {
    let found = inventory(Kind::Queries, &[json!({"Service": {"Peer": "other"}})]);
    assert_eq!((found.objects.len(), found.impossible.len()), (0, 1));
}
