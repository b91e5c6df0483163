//! A mistyped ACL rule grants nothing.

use serde_json::json;
use tests::Cluster;

const TOKEN: &str = "3a1f6c1e-7f3b-4a55-9a86-0d6a8c1f2b10";
const MISSPELT: &str =
    r#"key_prefix "" { policy = "read" } keys_prefix "secret/" { policy = "deny" }"#;

#[test]
fn misspelt_denial_is_refused_unless_it_is_stored_or_migrated() {
    let mut cluster = Cluster::new();
    let acl =
        format!(r#"-hcl=acl {{ enabled = true tokens {{ initial_management = "{TOKEN}" }} }}"#);
    for name in ["A", "B"] {
        cluster[name].start(&["-server", "-bootstrap", &acl]);
    }
    let (old, new) = (&cluster["A"], &cluster["B"]);
    old.wait_for_token(TOKEN);
    new.wait_for_token(TOKEN);

    let token = format!("-token={TOKEN}");
    let rules = format!("-rules={MISSPELT}");
    let refusal = old
        .cli(&["acl", "policy", "create", &token, "-name=app", &rules])
        .failure();
    assert!(
        refusal.contains("400") && refusal.contains("write \"key_prefix\""),
        "{refusal}"
    );

    let body = json!({"Name": "app", "Rules": MISSPELT}).to_string();
    let stored = old
        .http()
        .put(&format!("/v1/acl/policy?migrate&token={TOKEN}"), body);
    assert_eq!(stored.expect("an answer").status, 200);
    let migrated = tests::run(
        "agent",
        &[
            "migrate".to_owned(),
            format!("-from={}", old.http().address),
            format!("-from-token={TOKEN}"),
            format!("-to={}", new.http().address),
            format!("-to-token={TOKEN}"),
        ],
    );
    assert_eq!(migrated.code, Some(0), "{migrated:?}");

    let update = |flag: &str| new.cli(&["acl", "policy", "update", &token, "-name=app", flag]);
    let unchanged = update("-description=d");
    assert_eq!(unchanged.code, Some(0), "{unchanged:?}");
    assert!(
        unchanged.stderr.contains("unknown resource"),
        "{unchanged:?}"
    );
    assert!(
        update(&format!("{rules} acl = \"read\""))
            .failure()
            .contains("400")
    );
    update(&rules.replace("keys_", "key_")).success();
}
