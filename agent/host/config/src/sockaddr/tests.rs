//! Tests with the examples from the documentation of Consul and `go-sockaddr`, against a fixed set of interfaces.

use super::*;

/// The flags of a typical network card: up, running, broadcast and multicast.
const CARD: u32 = 0x1043;

fn network() -> Network {
    let addresses = [
        ("lo", 0x49, "127.0.0.1/8"),
        ("lo", 0x49, "::1/128"),
        ("eth0", CARD, "192.168.0.102/24"),
        ("eth0", CARD, "2406:7400:63:ef5::5/64"),
        ("eth0", CARD, "fe80::2b:112f:ce21:7b6f/64"),
        ("eth1", CARD, "10.1.2.3/16"),
        ("eth1", CARD, "10.2.0.4/8"),
        ("eth2", CARD & !1, "10.9.9.9/8"),
        ("veth1", CARD, "172.17.0.1/16"),
        ("wan0", CARD, "8.8.4.4/24"),
    ];
    let addresses = addresses.map(|(interface, flags, address)| InterfaceAddress {
        interface: interface.into(),
        flags,
        address: address.parse().unwrap(),
    });
    Network {
        addresses: addresses.to_vec(),
        default_interface: Some("eth0".into()),
        problem: None,
    }
}

#[track_caller]
fn check(template: &str, wanted: &str) {
    let text = expand(template, &network());
    assert_eq!(text.as_deref(), Ok(wanted), "{template}");
}

#[test]
fn get_ip_template_functions_return_private_public_or_interface_addresses() {
    check("{{ GetPrivateIP }}", "192.168.0.102");
    check("{{GetPrivateIP}}", "192.168.0.102");
    check("{{ GetPublicIP }}", "2406:7400:63:ef5::5");
    check("{{ GetInterfaceIP \"eth0\" }}", "192.168.0.102");
    check("{{ GetInterfaceIP `eth1` }}", "10.2.0.4");
    check("{{ GetInterfaceIP \"^wan\" }}", "8.8.4.4");
    check("{{ GetInterfaceIP \"eth9\" }}", "");
    check("{{ GetInterfaceIPs \"eth1\" }}", "10.2.0.4 10.1.2.3");
    check(
        "{{ GetPrivateIPs }}",
        "10.2.0.4 10.9.9.9 10.1.2.3 172.17.0.1 192.168.0.102",
    );
    check("{{ GetPublicIPs }}", "8.8.4.4 2406:7400:63:ef5::5");
}

#[test]
fn lists_are_filtered_sorted_and_joined() {
    for (pipeline, wanted) in [
        (
            r#"GetPrivateInterfaces | include "network" "10.0.0.0/8" | attr "address""#,
            "10.2.0.4",
        ),
        (
            r#"GetPrivateInterfaces | exclude "name" "eth.*" | join "address" " ""#,
            "",
        ),
        (
            r#"GetPrivateInterfaces | exclude "type" "IPv6" | limit 2 | join "address" " ""#,
            "192.168.0.102 10.2.0.4",
        ),
        (
            r#"GetAllInterfaces | include "flags" "loopback" | join "address" " ""#,
            "127.0.0.1 ::1",
        ),
        (
            r#"GetAllInterfaces | exclude "flags" "up" | attr "address""#,
            "10.9.9.9",
        ),
        (
            r#"GetAllInterfaces | include "flag" "down" | attr "name""#,
            "eth2",
        ),
        (
            r#"GetAllInterfaces | include "flags" "link-local unicast" | attr "name""#,
            "eth0",
        ),
        (
            r#"GetAllInterfaces | include "rfc" "1918|6598" | join "name" ",""#,
            "eth0,eth1,eth1,eth2,veth1",
        ),
        (
            r#"GetAllInterfaces | include "size" "24" | join "address" " ""#,
            "192.168.0.102 8.8.4.4",
        ),
        (
            r#"GetAllInterfaces | include "address" "^8\\." | attr "name""#,
            "wan0",
        ),
        (
            r#"GetAllInterfaces | sort "default,-type,address" | unique "name" | join "name" " ""#,
            "eth0 lo wan0 eth1 eth2 lo veth1",
        ),
        (
            r#"GetDefaultInterfaces | sort "-address" | join "type" " ""#,
            "IPv6 IPv6 IPv4",
        ),
        (
            r#"GetPrivateInterfaces | sort "-size,name" | offset "-2" | limit 1 | attr "address""#,
            "172.17.0.1",
        ),
        (
            r#"GetPublicInterfaces | sort "private,+port" | offset 1 | attr "name""#,
            "wan0",
        ),
    ] {
        check(&format!("{{{{ {pipeline} }}}}"), wanted);
    }
}

#[test]
fn attr_function_returns_address_properties_and_math_function_computes_addresses() {
    for (pipeline, wanted) in [
        (r#"math "address" "+256" | attr "address""#, "10.2.1.4"),
        (r#"math "address" "-261" | attr "address""#, "10.1.254.255"),
        (r#"math "network" "+2" | attr "address""#, "10.0.0.2"),
        (r#"math "network" "-2" | attr "address""#, "10.255.255.254"),
        (r#"math "mask" "24" | attr "string""#, "10.2.0.0/8"),
        (r#"math "mask" "4" | attr "string""#, "0.0.0.0/4"),
        (r#"attr "broadcast""#, "10.255.255.255"),
        (r#"attr "binary""#, "00001010000000100000000000000100"),
        (r#"attr "hex""#, "0a020004"),
        (r#"attr "host""#, "10.2.0.4"),
        (r#"attr "first_usable""#, "10.0.0.1"),
        (r#"attr "last_usable""#, "10.255.255.254"),
        (r#"attr "mask_bits""#, "8"),
        (r#"attr "netmask""#, "255.0.0.0"),
        (r#"attr "network""#, "10.0.0.0"),
        (r#"attr "octets""#, "10 2 0 4"),
        (r#"attr "port""#, "0"),
        (r#"attr "size""#, "16777216"),
        (r#"attr "uint32""#, "167903236"),
        (r#"attr "flags""#, "up|broadcast|multicast|running"),
    ] {
        let template = format!(
            "{{{{ GetAllInterfaces | include `network` `10.2.0.0/8` | include `address` `^10.2` | {pipeline} }}}}"
        );
        check(&template, wanted);
    }
    let of_ipv6 = |attribute: &str| {
        format!("{{{{ GetAllInterfaces | include `address` `^::1$` | attr `{attribute}` }}}}")
    };
    check(&of_ipv6("uint128"), "1");
    check(&of_ipv6("size"), "1");
    check(&of_ipv6("first_usable"), "::1");
}

#[test]
fn template_blocks_and_variables_evaluate_as_in_go() {
    check(
        r#"{{ with $ifs := GetAllInterfaces | include "name" "^eth1$" | sort "+address" -}}
             {{- range $ifs -}}
               {{- Attr "address" . }}/{{ Attr "mask_bits" . }} {{ .Name }},{{ end -}}
           {{- end }}"#,
        "10.1.2.3/16 eth1,10.2.0.4/8 eth1,",
    );
    check(
        r#"{{ if GetInterfaceIP "eth9" }}a{{ else if eq (GetAllInterfaces | len) 10 }}b{{ else }}c{{ end }}"#,
        "b",
    );
    check(
        "{{/* a comment */}}{{ $ip := GetPrivateIP }}{{ $ip }}",
        "192.168.0.102",
    );
    check(
        r#"{{ include "name" "^wan" . | attr "address" }}"#,
        "8.8.4.4",
    );
    check("127.0.0.1 {{ GetPrivateIP }}", "127.0.0.1 192.168.0.102");
    check("10.0.0.1", "10.0.0.1");
}

#[test]
fn template_errors_have_a_column_and_suggest_a_fix() {
    for (template, wanted) in [
        ("{{ GetPrivateIP", "column 1: this {{ has no }}"),
        (
            "é {{ GetPrivatIP }}",
            "column 6: there is no function GetPrivatIP: use one of GetAll",
        ),
        (
            "{{ GetInterfaceIP eth0 }}",
            "column 19: there is no function eth0",
        ),
        (
            "{{ GetInterfaceIP }}",
            "column 4: GetInterfaceIP needs more than 0 arguments",
        ),
        (
            "{{ GetPrivateIP \"eth0\" }}",
            "column 4: too many arguments for GetPrivateIP",
        ),
        (
            "{{ GetPrivateInterfaces }}",
            "column 4: this is a list of interfaces, not an address",
        ),
        (
            "{{ GetAllInterfaces | include \"nam\" \"x\" }}",
            "column 23: addresses cannot be selected by \"nam\"",
        ),
        (
            "{{ GetAllInterfaces | include \"name\" \"(\" }}",
            "column 23: \"(\" is not a regular expression",
        ),
        (
            "{{ GetAllInterfaces | sort \"speed\" }}",
            "column 23: addresses cannot be sorted by \"speed\"",
        ),
        (
            "{{ GetAllInterfaces | offset 11 }}",
            "column 23: offset 11 is more than the 10 addresses",
        ),
        (
            "{{ GetPrivateIP | }}",
            "column 17: a function or a value is missing here",
        ),
        (
            "{{ (GetPrivateIP }}",
            "column 4: this parenthesis is not closed",
        ),
        ("{{ GetPrivateIP ) }}", "column 17: unexpected token"),
        ("{{ if true }}x", "column 1: this block has no {{ end }}"),
        (
            "x{{ end }}",
            "column 2: there is no if, with or range to end",
        ),
        ("{{ }}", "column 1: there is nothing between {{ and }}"),
        ("{{ $x }}", "column 4: this variable is not set"),
        ("{{ \"a }}", "column 4: this string has no closing quote"),
        ("{{ 5x }}", "column 4: \"5x\" is not an integer"),
        ("{{ # }}", "column 4: unexpected character '#'"),
    ] {
        let error = expand(template, &network())
            .expect_err(template)
            .to_string();
        assert!(error.starts_with(wanted), "{template}: {error}");
    }
    let unknown = Network {
        problem: Some("no permission".into()),
        ..Network::default()
    };
    let error = expand("{{ GetPrivateIP }}", &unknown)
        .unwrap_err()
        .to_string();
    assert_eq!(
        error,
        "column 4: the network interfaces are unknown: no permission"
    );
    let error = expand("{{ GetDefaultInterfaces }}", &Network::default()).unwrap_err();
    assert_eq!(
        error.to_string(),
        "column 4: this machine has no default route"
    );
}

#[test]
fn deep_nesting_is_an_error_without_stack_overflow() {
    for template in [
        format!("{{{{ {} }}}}", "(".repeat(100_000)),
        "{{ if true }}".repeat(100_000),
        format!("{{{{ if true }}}}{}", "{{ else if true }}".repeat(100_000)),
    ] {
        let error = expand(&template, &network()).unwrap_err().to_string();
        assert!(error.ends_with("nested too deeply"), "{error}");
    }
}
