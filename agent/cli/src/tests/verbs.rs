//! Checks that every flag of every command either has an effect or causes a warning.

use std::collections::BTreeSet;

use super::*;

const ID: &str = "a1b2c3d4-0000-4000-8000-000000000001";

/// A response body that is valid for every kind of object.
const OBJECT: &str = r#"{"ID":"i","Name":"n","Policies":[{"ID":"p"}],"Roles":[{"ID":"r"}],"NodeIdentities":[{"NodeName":"n"}],
    "ServiceIdentities":[{"ServiceName":"web","Datacenters":["dc1","dc2"]},{"ServiceName":"db"}]}"#;

/// Each command group, with the flags that its subcommands require if they define them.
const GROUPS: [(&str, &str); 6] = [
    ("acl auth-method", "-name -type"),
    ("acl binding-rule", "-id -method"),
    ("acl policy", "-name"),
    ("acl role", "-name"),
    ("acl templated-policy", "-name"),
    (
        "acl token",
        "-id -policy-name -role-name -service-identity -node-identity",
    ),
];

thread_local! {
    static TREE: clap::Command = command::tree("agent");
}

/// The flags in the help of a command, each with whether it takes a value.
fn flags_of(command: &str) -> BTreeSet<(String, bool)> {
    TREE.with(|tree| {
        let place = place_of(tree, command);
        let listed = flags::listed(place.definition());
        listed
            .map(|flag| {
                (
                    format!("-{}", flag.get_long().unwrap()),
                    !flags::is_switch(flag),
                )
            })
            .collect()
    })
}

/// The listed commands of a group, each with the group's name.
fn commands_of(group: &str) -> Vec<String> {
    TREE.with(|tree| {
        let listed = place_of(tree, group).listed();
        listed
            .map(|command| format!("{group} {}", command.get_name()))
            .collect()
    })
}

fn place_of<'a>(tree: &'a clap::Command, command: &str) -> Place<'a> {
    let words = command.split(' ');
    words.fold(Place::root(tree), |place, word| {
        place.child(word).expect(command)
    })
}

/// Formats a flag with a valid value that ends in `digit`.
fn given((flag, has_value): &(String, bool), digit: u8) -> String {
    match flag.as_str() {
        _ if !has_value => format!(" {flag}"),
        "-format" => " -format=json".to_owned(),
        _ if flag.ends_with("-id") => format!(" {flag}={}{digit}", &ID[..35]),
        _ => format!(" {flag}=name:{digit}"),
    }
}

#[test]
#[ignore = "make test-e2e"]
fn subcommand_applies_its_own_flags_and_warns_about_flags_of_sibling_commands() {
    let of_all_commands = flags_of("catalog datacenters");
    for (group, needed) in GROUPS {
        let commands = commands_of(group);
        let all: BTreeSet<_> = commands
            .iter()
            .flat_map(|command| flags_of(command))
            .collect();
        assert!(all.len() > of_all_commands.len(), "{group}");
        for command in commands {
            let own = flags_of(&command);
            let needed = own
                .iter()
                .filter(|(flag, _)| needed.split(' ').any(|name| name == flag));
            let line = needed.fold(command.clone(), |line, flag| line + &given(flag, 1));
            let answers = [(200, OBJECT); 3];
            let plain = ran(&line, &answers);
            assert_eq!((plain.code, plain.err.as_str()), (0, ""), "{line}");
            for flag in all.difference(&of_all_commands) {
                let line = format!("{line}{}", given(flag, 2));
                let with_flag = ran(&line, &answers);
                assert_ne!(with_flag, plain, "{line}");
                let is_named = with_flag
                    .err
                    .contains(&format!("{} has no effect on", flag.0));
                assert_ne!(is_named, own.contains(flag), "{line}");
                if is_named && with_flag.code == 0 {
                    assert_eq!(
                        Ran {
                            err: String::new(),
                            ..with_flag
                        },
                        plain,
                        "{line}"
                    );
                }
            }
        }
    }
}

#[test]
fn inapplicable_acl_flag_is_refused_only_if_ignoring_it_is_unsafe() {
    for (line, is_refused) in [
        ("token clone -expires-ttl=1h", true),
        ("token clone -policy-name=weak", true),
        ("token update -expires-ttl=1h", true),
        ("token delete -policy-name=p", true),
        ("token delete -append-role-name=r", true),
        ("role delete -service-identity=web", true),
        ("policy delete -valid-datacenter=dc2", true),
        ("token clone -local=false -expires-ttl=", false),
        ("token delete -format=json -description=d", false),
        ("token read -policy-name=p", false),
    ] {
        let ran = ran(&format!("acl {line} -id={ID}"), &[(200, OBJECT)]);
        assert_eq!(
            (ran.code, ran.sent.is_empty()),
            (u8::from(is_refused), is_refused),
            "{line}"
        );
    }
}

#[test]
fn update_replaces_a_service_identity_with_one_for_fewer_datacenters() {
    for command in [
        "role update -service-identity",
        "token update -append-service-identity",
        "token update -merge-service-identities -service-identity",
    ] {
        for (identity, wanted, warns) in [
            ("web:dc2", r#""db"null "web"["dc2"]"#, false),
            ("db:dc2", r#""web"["dc1","dc2"] "db"["dc2"]"#, false),
            (
                "web:dc3",
                r#""web"["dc1","dc2"] "db"null "web"["dc3"]"#,
                true,
            ),
        ] {
            let ran = ran(
                &format!("acl {command}={identity} -id={ID}"),
                &[(200, OBJECT); 2],
            );
            let sent: serde_json::Value = serde_json::from_str(&ran.bodies[1]).unwrap();
            let sent = sent["ServiceIdentities"].as_array().unwrap().iter();
            let sent: Vec<_> = sent
                .map(|identity| format!("{}{}", identity["ServiceName"], identity["Datacenters"]))
                .collect();
            assert_eq!(sent.join(" "), wanted, "{command}");
            assert_eq!(ran.err.contains("stays valid in: dc1, dc2"), warns);
        }
    }
}

/// The remaining commands, each with its required flags, its arguments, and the agent's response to every request.
#[rustfmt::skip]
const COMMANDS: &[(&str, &str, &str, &str)] = &[
    ("acl bootstrap", "", "", OBJECT),
    ("acl set-agent-token", "", "agent t", ""),
    ("catalog datacenters", "", "", "[]"),
    ("catalog nodes", "", "", r#"[{"Node":"n","Address":"a"}]"#),
    ("catalog services", "", "", r#"{"s":["t"]}"#),
    ("catalog services", "-node=n", "", r#"{"Services":{"s":{"Service":"s","Tags":["t"]}}}"#),
    ("config delete", "-kind=k -name=n", "", "true"),
    ("config history", "-purge", "", ""),
    ("config list", "-kind=k", "", "[]"),
    ("config read", "-kind=k -name=n", "", "{}"),
    ("config write", "", "-", "true"),
    ("connect ca get-config", "", "", "{}"),
    ("connect ca rotate", "", "", r#"{"Config":{"RootCert":"r"}}"#),
    ("connect expose", "-service=s -ingress-gateway=g -port=1", "", "{}"),
    ("event", "-name=n", "", OBJECT),
    ("force-leave", "", "n", ""),
    ("intention check", "", "a b", ""),
    ("intention create", "-deny", "a b", "{}"),
    ("intention create", "-file", "-", "{}"),
    ("intention delete", "", "a b", "true"),
    ("intention get", "", "a b", "{}"),
    ("intention list", "", "", "[]"),
    ("intention match", "-source", "a", "{}"),
    ("join", "", "a", ""),
    ("keyring", "-list", "", "[]"),
    ("kv delete", "", "k", "true"),
    ("kv export", "", "", "[]"),
    ("kv get", "", "k", r#"[{"Key":"k","Value":"dg==","Flags":0,"LockIndex":0,"CreateIndex":1,"ModifyIndex":1}]"#),
    ("kv get", "-keys", "k", "[]"),
    ("kv history", "-purge", "k", ""),
    ("kv import", "", r#"[{"key":"k"}]"#, "true"),
    ("kv put", "", "k dg==", "true"),
    ("leave", "", "", ""),
    ("logout", "", "", "{}"),
    ("maint", "-enable", "", ""),
    ("members", "", "", MEMBERS),
    ("monitor", "", "", ""),
    ("operator autopilot get-config", "", "", AUTOPILOT),
    ("operator autopilot set-config", "-cleanup-dead-servers=false", "", AUTOPILOT),
    ("operator autopilot state", "", "", "{}"),
    ("operator limit", "", "", "{}"),
    ("operator raft list-peers", "", "", ""),
    ("operator raft remove-peer", "-id=i", "", ""),
    ("operator raft transfer-leader", "", "", ""),
    ("operator raft verify", "", "", ""),
    ("operator usage instances", "", "", r#"{"Usage":{}}"#),
    ("peering list", "", "", "[]"),
    ("peering read", "-name=n", "", r#"[{"Name":"n"}]"#),
    ("rtt", "", "a.d b.d", "[]"),
    ("services deregister", "-id=i", "", ""),
    ("services export", "-name=n -consumer-peers=p", "", "{}"),
    ("services exported-services", "", "", "[]"),
    ("services register", "-name=n", "", ""),
    ("services register", "", "/none", ""),
    ("status", "", "", r#"{"Problems":[]}"#),
    ("top", "-format=json -once", "", ""),
    ("version", "", "", ""),
    ("watch", "-type=nodes", "", "[]"),
];

/// Commands and groups whose flags affect files, processes or a sequence of requests. They have their own tests.
const NOT_SCRIPTED: &str = "agent,clone,config undo,connect ca set-config,connect envoy,connect proxy-status,\
    connect redirect-traffic,debug,exec,kv undo,lock,login,migrate,operator raft recover,operator raft set-aside,\
    operator usage state,peering delete,peering establish,peering generate-token,snapshot,takeover,tls,troubleshoot,validate";

#[test]
fn every_command_with_its_own_flags_is_listed_in_the_flag_test_tables() {
    let of_all_commands = flags_of("info");
    let mut commands: Vec<String> = verbs();
    while let Some(command) = commands.pop() {
        let mut known = NOT_SCRIPTED
            .split(',')
            .chain(GROUPS.map(|row| row.0))
            .chain(COMMANDS.iter().map(|row| row.0));
        if !known.any(|name| name == command) {
            assert!(flags_of(&command).is_subset(&of_all_commands), "{command}");
            commands.extend(commands_of(&command));
        }
    }
}

#[test]
#[ignore = "make test-e2e"]
fn every_flag_of_a_standalone_command_has_an_effect_or_causes_a_warning() {
    let of_all_commands = flags_of("info");
    for &(command, needed, arguments, answer) in COMMANDS {
        let run = |flag: &str| {
            run_with(
                &format!("{command} {needed} {flag} {arguments}"),
                r#"{"Kind":"mesh"}"#,
                &[],
                &[(200, answer); 2],
            )
        };
        let plain = run("");
        let mut flags = flags_of(command);
        // Some commands accept these flags without listing them in the help.
        flags.extend([
            ("-datacenter".to_owned(), true),
            ("-stale".to_owned(), false),
        ]);
        for (flag, has_value) in flags.difference(&of_all_commands) {
            let value = match flag.as_str() {
                _ if !has_value => "",
                "-accessor-id" => "=a1b2c3d4-0000-4000-8000-000000000001",
                "-address" => "=127.0.0.2",
                "-format" => "=json",
                "-last-contact-threshold" | "-server-stabilization-time" => "=2s",
                "-sort" => "=bytes",
                _ => "=2",
            };
            let given = format!("{flag}{value}");
            if needed.split(' ').any(|required| required == given) {
                continue;
            }
            let with_flag = run(&given);
            assert_ne!(with_flag, plain, "{command} {given}");
            assert!(!with_flag.err.contains("invalid value"), "{with_flag:?}");
            if with_flag.err.starts_with("Warning: ") {
                assert_eq!(
                    (with_flag.code, &with_flag.out),
                    (plain.code, &plain.out),
                    "{command} {given}"
                );
            } else if flag == "-stale" {
                assert!(
                    with_flag
                        .sent
                        .first()
                        .is_none_or(|line| line.starts_with("GET")),
                    "{command}"
                );
            }
        }
    }
}

#[test]
fn exec_lock_snapshot_and_other_special_commands_warn_about_ignored_flags() {
    for line in [
        "connect ca set-config -stale",
        "connect envoy -envoy-version=1",
        "exec -stale",
        "lock -timeout=1s -try=1s",
        "login -stale",
        "operator raft recover -dry-run -data-dir=/none",
        "operator raft set-aside -force",
        "snapshot inspect -kvdepth=1",
        "snapshot restore -stale",
        "troubleshoot upstreams -stale -envoy-admin-endpoint=127.0.0.1:1",
    ] {
        assert!(bad(line, &[]).starts_with("Warning: -"), "{line}");
    }
    assert!(bad("kv history -purge -n=1 k", &[]).contains("Nothing was changed"));
}
