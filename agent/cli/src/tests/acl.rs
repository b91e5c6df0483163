//! ACL resources and gossip keys.

use super::*;

const ACCESSOR: &str = "a1b2c3d4-0000-4000-8000-000000000001";

const TOKEN: &str = r#"{"AccessorID":"aa","SecretID":"ss","Description":"of web","Local":false,"CreateTime":"2026-11-27T12:00:00Z","Hash":"h=","CreateIndex":5,"ModifyIndex":6,
    "Policies":[{"ID":"p1","Name":"team"}],"ServiceIdentities":[{"ServiceName":"web"}],"NodeIdentities":[{"NodeName":"n","Datacenter":"dc1"}]}"#;

#[test]
fn token_commands_match_consuls_requests_and_output() {
    let made = ran(
        "acl token create -policy-name=team -service-identity=web:dc1,dc2 -node-identity=n:dc1 -expires-ttl=24h -description=x",
        &[(200, TOKEN)],
    );
    assert_eq!(
        made.out,
        "AccessorID:       aa\n\
         SecretID:         ss\n\
         Description:      of web\n\
         Local:            false\n\
         Create Time:      2026-11-27T12:00:00Z\n\
         Policies:\n   p1 - team\n\
         Service Identities:\n   web (Datacenters: all)\n\
         Node Identities:\n   n (Datacenter: dc1)\n"
    );
    assert_eq!(made.sent, ["PUT /v1/acl/token"]);
    let body: serde_json::Value = serde_json::from_str(&made.bodies[0]).expect("JSON");
    assert_eq!(
        body,
        serde_json::json!({
            "Description": "x", "ExpirationTTL": "24h", "Policies": [{"Name": "team"}],
            "ServiceIdentities": [{"ServiceName": "web", "Datacenters": ["dc1", "dc2"]}],
            "NodeIdentities": [{"NodeName": "n", "Datacenter": "dc1"}],
        })
    );

    let lacking = bad("acl token create", &[]);
    assert!(
        lacking.contains("Cannot create a token without"),
        "{lacking}"
    );
    assert!(bad("acl token read", &[]).contains("-accessor-id"));

    let line = format!("acl token delete -accessor-id={ACCESSOR}");
    let (out, sent) = good(&line, &[(200, "true")]);
    assert_eq!(sent, [format!("DELETE /v1/acl/token/{ACCESSOR}")]);
    assert_eq!(out, format!("Token \"{ACCESSOR}\" deleted successfully\n"));
    let missing = bad(
        &format!("acl token read -id={ACCESSOR}"),
        &[(403, "token does not exist: ACL not found")],
    );
    assert_eq!(
        missing,
        "Error reading token: Unexpected response code: 403 (token does not exist: ACL not found)\n"
    );
}

#[test]
fn token_update_changes_only_the_given_fields() {
    let body = |flag: &str| {
        let line = format!("acl token update -accessor-id={ACCESSOR} {flag}");
        let ran = ran(&line, &[(200, TOKEN), (200, TOKEN)]);
        assert_eq!(
            ran.sent,
            ["GET", "PUT"].map(|method| format!("{method} /v1/acl/token/{ACCESSOR}")),
            "{}",
            ran.err
        );
        serde_json::from_str::<serde_json::Value>(&ran.bodies[1]).expect("JSON")
    };
    let replaced = body("-policy-name=other");
    assert_eq!(replaced["Policies"], serde_json::json!([{"Name": "other"}]));
    assert_eq!(replaced["ServiceIdentities"][0]["ServiceName"], "web");
    let added = body("-append-policy-name=other");
    assert_eq!(added["Policies"].as_array().map(Vec::len), Some(2));
}

#[test]
fn ids_can_be_shortened_to_a_unique_prefix() {
    let tokens: &str =
        r#"[{"AccessorID":"a1b2c3d4-0000-4000-8000-000000000001"},{"AccessorID":"a1ff"}]"#;
    let (_, sent) = good(
        "acl token read -accessor-id=a1b",
        &[(200, tokens), (200, TOKEN)],
    );
    let read = format!("GET /v1/acl/token/{ACCESSOR}");
    assert_eq!(sent, ["GET /v1/acl/tokens", &read]);
    let refused = bad("acl token delete -accessor-id=a1", &[(200, tokens)]);
    let wanted = "Error determining token ID: Partial token ID is not unique: ";
    assert!(refused.starts_with(wanted), "{refused}");

    let anonymous = "00000000-0000-0000-0000-000000000002";
    let line = "acl token update -accessor-id=anonymous -policy-id=ab";
    let answers = [(200, TOKEN), (200, r#"[{"ID":"abc"}]"#), (200, TOKEN)];
    let updated = ran(line, &answers);
    assert_eq!(
        updated.sent,
        [
            format!("GET /v1/acl/token/{anonymous}"),
            "GET /v1/acl/policies".to_owned(),
            format!("PUT /v1/acl/token/{anonymous}"),
        ]
    );
    assert!(updated.bodies[2].contains(r#""Policies":[{"ID":"abc"}]"#));
}

#[test]
fn policy_read_accepts_a_name_and_policy_list_prints_names_as_headings() {
    let policy = r#"{"ID":"p1","Name":"team","Description":"d","Rules":"acl = \"read\"","Hash":"h","CreateIndex":1,"ModifyIndex":2}"#;
    let (out, sent) = good(
        "acl policy read -name=team",
        &[(200, policy), (200, policy)],
    );
    assert_eq!(
        sent,
        ["GET /v1/acl/policy/name/team", "GET /v1/acl/policy/p1"]
    );
    assert_eq!(
        out,
        "ID:           p1\nName:         team\nDescription:  d\nDatacenters:\nRules:\nacl = \"read\"\n"
    );
    let list = format!("[{policy}]").leak() as &str;
    let (out, _) = good("acl policy list", &[(200, list)]);
    assert_eq!(
        out,
        "team:\n   ID:           p1\n   Description:  d\n   Datacenters:\n"
    );
    assert!(bad("acl policy create", &[]).contains("-name"));
    assert!(bad("acl policy read", &[]).contains("-id or -name"));
}

#[test]
fn keyring_lists_keys_by_pool_and_accepts_only_one_action() {
    let pools = r#"[{"WAN":true,"Datacenter":"dc1","Segment":"","Keys":{"a=":1,"b=":1},"PrimaryKeys":{"b=":1},"NumNodes":1},
        {"WAN":false,"Datacenter":"dc1","Segment":"","Keys":{"a=":3},"PrimaryKeys":{"a=":3},"NumNodes":3}]"#;
    let (out, sent) = good("keyring -list", &[(200, pools)]);
    assert_eq!(sent, ["GET /v1/operator/keyring"]);
    assert_eq!(
        out,
        "==> Gathering installed encryption keys...\n\nWAN:\n  a= [1/1]\n  b= [1/1]\n\ndc1 (LAN):\n  a= [3/3]\n"
    );
    let (out, _) = good("keyring -list-primary", &[(200, pools)]);
    assert!(out.contains("WAN:\n  b= [1/1]\n\n"), "{out}");
    let used = ran("keyring -use=a=", &[(200, "")]);
    assert_eq!(
        (used.code, &used.sent[..]),
        (0, &["PUT /v1/operator/keyring".to_owned()][..])
    );
    assert_eq!(used.bodies, [r#"{"Key":"a="}"#]);
    assert!(bad("keyring", &[]).contains("single action"));
    assert!(bad("keyring -list -use=a=", &[]).contains("single action"));
}

#[test]
fn an_agent_token_is_read_from_standard_input() {
    let set = run_with("acl set-agent-token recovery -", "s\n", &[], &[(200, "")]);
    assert_eq!(set.sent, ["PUT /v1/agent/token/agent_recovery"]);
    assert_eq!(set.bodies, [r#"{"Token":"s"}"#]);
}

#[test]
fn bind_type_of_a_new_binding_rule_defaults_to_service() {
    let made = ran(
        "acl binding-rule create -method=m -bind-name=web",
        &[(200, "{}")],
    );
    assert!(made.bodies[0].contains(r#""BindType":"service""#));
}

#[test]
fn templated_policy_file_may_use_the_same_template_twice() {
    let file = r#"{"TemplatedPolicy": {"builtin/service": [{"Name": "a"}, {"Name": "b"}]}}"#;
    let line = "acl token create -templated-policy-file=-";
    let made = run_with(line, file, &[], &[(200, TOKEN)]);
    assert_eq!(made.bodies[0].matches("builtin/service").count(), 2);
}
