//! Usage, exports, peerings, remote execution, diagnostics, completion and unsupported commands.

use super::*;

const USAGE: &str = r#"{"Usage":{"dc1":{"Nodes":2,"Services":3,"ServiceInstances":5,"BillableServiceInstances":4,
    "ConnectServiceInstances":{"connect-native":1,"connect-proxy":0}}}}"#;

#[test]
fn operator_usage_prints_the_same_tables_as_consul() {
    let (out, sent) = good("operator usage instances", &[(200, USAGE)]);
    assert_eq!(sent, ["GET /v1/operator/usage"]);
    assert_eq!(
        out,
        "Billable Service Instances Total: 4\ndc1 Billable Service Instances: 4\n\n\
         Billable Services\nServices      Service instances\n3             4\n\n\n\
         Nodes\nDatacenter      Count\ndc1             2\n\nTotal           2\n\n\n\
         Connect Services\nType                Service instances\nconnect-native      1\nconnect-proxy       0\n"
    );
    let (out, sent) = good(
        "operator usage instances -all-datacenters -billable",
        &[(200, USAGE)],
    );
    assert_eq!(sent, ["GET /v1/operator/usage?global"]);
    assert!(out.contains("Total           3             4\n"), "{out}");
    assert!(!out.contains("Connect Services"));
    assert_eq!(
        bad("operator usage instances -billable -connect", &[]),
        "Cannot specify both -billable and -connect flags\n"
    );
}

#[test]
fn services_export_command_keeps_the_existing_exports() {
    let entry = r#"{"Kind":"exported-services","Name":"default","Services":[
        {"Name":"web","Consumers":[{"Peer":"a"}]},{"Name":"db","Consumers":[{"Peer":"a"}]}],"ModifyIndex":7}"#;
    let ran = ran(
        "services export -name web -consumer-peers a,b",
        &[(200, entry), (200, "true")],
    );
    assert_eq!(
        ran.out,
        "Successfully exported service \"web\" to cluster peers \"a,b\"\n"
    );
    assert_eq!(
        ran.sent,
        [
            "GET /v1/config/exported-services/default",
            "PUT /v1/config?cas=7"
        ]
    );
    assert_eq!(
        ran.bodies[1],
        r#"{"Kind":"exported-services","Name":"default","Services":[{"Name":"web","Consumers":[{"Peer":"a"},{"Peer":"b"}]},{"Name":"db","Consumers":[{"Peer":"a"}]}]}"#
    );

    let lost = bad(
        "services export -name new -consumer-peers a",
        &[(404, "Config entry not found"), (200, "false")],
    );
    assert!(lost.contains("changed concurrently"), "{lost}");
    let missing = bad("services export -name web", &[]);
    assert!(missing.starts_with("Missing the required -consumer-peers"));

    let exported = r#"[{"Service":"web","Consumers":{"Peers":["b","a"]}}]"#;
    let (out, _) = good("services exported-services", &[(200, exported)]);
    assert_eq!(out, "Service  Consumer Peers\nweb      a, b\n");
    let (out, _) = good("services exported-services", &[(200, "[]")]);
    assert_eq!(out, "No exported services found\n");
    let (out, _) = good("services exported-services -format=json", &[(200, "[]")]);
    assert_eq!(out, "[]\n");
}

#[test]
fn peering_lists_what_the_agent_has_and_refuses_changes() {
    let (out, sent) = good("peering list", &[(200, "[]")]);
    assert_eq!(out, "There are no peering connections.\n");
    assert_eq!(sent, ["GET /v1/peerings"]);
    assert_eq!(good("peering list -format=json", &[(200, "[]")]).0, "[]\n");
    let of_consul = [(200, r#"[{"Name":"a","State":"ACTIVE"}]"#)];
    for line in ["peering list", "peering read -name a"] {
        assert!(good(line, &of_consul).0.contains("ACTIVE"), "{line}");
    }
    assert!(bad("peering list", &[(500, "")]).starts_with("Error listing peerings"));
    let none = bad("peering read -name b", &of_consul);
    assert_eq!(none, "No peering with name b found.\n");
    assert!(bad("peering read", &[]).starts_with("Missing the required -name flag"));

    for line in [
        "peering delete -name b",
        "peering establish -name b -peering-token t -meta a=b",
        "peering generate-token -name b -server-external-addresses a",
    ] {
        assert!(
            bad(line, &[]).starts_with("peering is not supported"),
            "{line}"
        );
    }
}

#[test]
fn unsupported_commands_report_that_they_are_unsupported() {
    for (line, wanted) in [
        ("resource list", "resource API"),
        ("operator utilization", "Consul Enterprise"),
    ] {
        let said = bad(line, &[]);
        assert!(said.contains(wanted), "{line}: {said}");
    }
    let (help, _) = good("resource -help", &[]);
    assert!(help.starts_with("Not supported: "));
}

#[test]
fn exec_writes_a_job_and_prints_its_results() {
    let id = "b54fe110-7af5-cafc-d1fb-afc8ba432b1c";
    let session = format!("{{\"ID\":\"{id}\"}}").leak() as &str;
    let keys = format!(
        r#"["_rexec/{id}/job","_rexec/{id}/n1/ack","_rexec/{id}/n1/exit","_rexec/{id}/n1/out/00000"]"#
    )
    .leak() as &str;
    let pair = |value: &str| {
        format!(
            r#"[{{"LockIndex":1,"Key":"k","Flags":0,"Value":"{value}","CreateIndex":1,"ModifyIndex":1}}]"#
        )
        .leak() as &str
    };

    let ran = ran(
        "exec -wait-repl=0s -wait=50ms -node=n1 uptime -p",
        &[
            (200, session),
            (200, "true"),
            (200, r#"{"ID":"event"}"#),
            (200, keys),
            // "up", and exit code 3.
            (200, pair("dXA=")),
            (200, pair("Mw==")),
            (200, keys),
        ],
    );

    assert_eq!(ran.code, 2, "{ran:?}");
    assert_eq!(
        ran.out,
        "    n1: up\n==> n1: finished with exit code 3\n1 / 1 node(s) completed / acknowledged\n"
    );
    assert_eq!(
        ran.bodies[1],
        r#"{"Command":"uptime -p","Args":[],"Script":null,"Wait":50000000}"#
    );
    assert_eq!(
        ran.bodies[2],
        format!("{{\"Prefix\":\"_rexec\",\"Session\":\"{id}\"}}")
    );
    assert_eq!(ran.sent[2], "PUT /v1/event/fire/_rexec?node=n1");
    let missing = bad("exec", &[]);
    assert!(missing.starts_with("Must specify a command to execute"));
}

#[test]
fn exec_in_another_datacenter_creates_its_session_on_a_server_there() {
    let answers = [
        (500, "Missing node registration"),
        (200, r#"[{"Node":{"Node":"s2"}}]"#),
        (200, r#"{"ID":"s"}"#),
    ];
    let ran = ran("exec -datacenter=dc2 uptime", &answers);
    assert!(ran.bodies[2].contains(r#""Node":"s2""#), "{ran:?}");
    assert!(
        ran.sent.iter().all(|line| line.ends_with("dc=dc2")),
        "{ran:?}"
    );
}

#[test]
fn debug_validates_its_flags_before_it_creates_a_directory() {
    for (line, wanted) in [
        ("debug -duration=1s", "duration must be longer than 10s"),
        (
            "debug -duration=10s -interval=1s",
            "interval must be longer than 5s",
        ),
        (
            "debug -duration=10s -interval=20s",
            "duration (10s) must be longer than interval (20s)",
        ),
    ] {
        assert_eq!(
            bad(line, &[]),
            format!("Capture validation failed: {wanted}\n")
        );
    }
    let own = r#"{"Config":{"Version":"1.19.0"},"DebugConfig":{"EnableDebug":false}}"#;
    let wrong = bad("debug -capture=zz", &[(200, own)]);
    assert_eq!(wrong, "Capture validation failed: target not found: zz\n");
}

#[test]
fn shell_completion_request_prints_matching_commands() {
    let env = [("COMP_LINE", "agent kv ge zz"), ("COMP_POINT", "11")];
    let ran = run_with("", "", &env, &[]);
    assert_eq!((ran.code, ran.out.as_str()), (0, "get\n"));
}
