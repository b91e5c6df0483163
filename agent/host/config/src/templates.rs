//! Expands the templates in address settings, such as `{{ GetPrivateIP }}`, for this machine. Pure.

use super::Error;
use super::build::invalid;
use super::layer::Layer;
use crate::discovery;
use crate::sockaddr::{self, Network};

/// Expands the templates in all settings for addresses.
pub(super) fn expand(
    mut layer: Layer,
    network: &Network,
    warnings: &mut Vec<String>,
) -> Result<Layer, Error> {
    for (key, setting) in [
        ("bind_addr", &mut layer.bind_addr),
        ("serf_lan", &mut layer.serf_lan),
        ("serf_wan", &mut layer.serf_wan),
        ("advertise_addr", &mut layer.advertise_addr),
        ("advertise_addr_wan", &mut layer.advertise_addr_wan),
    ] {
        let Some(text) = setting
            .as_deref()
            .filter(|text| sockaddr::is_template(text))
        else {
            continue;
        };
        let addresses = addresses(key, text, network)?;
        let address = match &addresses[..] {
            [address] => Some(address.clone()),
            [] if key.starts_with("advertise") => {
                // As in Consul, an empty result is only a warning, because users share one file between machines with and without
                // a public address.
                warnings.push(format!("{key} is ignored: {}", no_address(text)));
                None
            }
            [] => return invalid(format!("{key}: {}", no_address(text))),
            several => {
                let all = several.join(" ");
                return invalid(format!(
                    "{key}: {text:?} resolves to several addresses: {all}. Select one, for example with GetPrivateIP"
                ));
            }
        };
        *setting = address;
    }

    for (key, setting) in [
        ("client_addr", &mut layer.client_addr),
        ("addresses.dns", &mut layer.addresses.dns),
        ("addresses.grpc", &mut layer.addresses.grpc),
        ("addresses.grpc_tls", &mut layer.addresses.grpc_tls),
        ("addresses.http", &mut layer.addresses.http),
        ("addresses.https", &mut layer.addresses.https),
    ] {
        let text = setting.take();
        let all = expand_all(key, text.into_iter().collect(), network)?;
        *setting = Some(all.join(" ")).filter(|text| !text.is_empty());
    }

    for (key, list) in [
        ("recursors", &mut layer.recursors),
        ("retry_join", &mut layer.retry_join),
        ("retry_join_wan", &mut layer.retry_join_wan),
    ] {
        warnings.extend(list.iter().filter_map(|text| comma_warning(key, text)));
        *list = expand_all(key, std::mem::take(list), network)?;
    }
    Ok(layer)
}

/// Returns a warning if several addresses are written as one comma-separated string. This agent accepts that, but Consul does
/// not.
fn comma_warning(key: &str, text: &str) -> Option<String> {
    if !text.contains(',') || sockaddr::is_template(text) || discovery::has_secret(text) {
        return None;
    }
    let addresses = separate(text.to_owned());
    if addresses == [text] {
        return None;
    }
    Some(format!(
        "{key}: {text:?} is split at its commas, which Consul does not do: write the list {addresses:?}, or repeat the flag"
    ))
}

/// Expands each template to its addresses, and splits every other string into separate addresses.
fn expand_all(key: &str, texts: Vec<String>, network: &Network) -> Result<Vec<String>, Error> {
    let mut expanded = Vec::with_capacity(texts.len());
    for text in texts {
        if !sockaddr::is_template(&text) || discovery::has_secret(&text) {
            expanded.extend(separate(text));
            continue;
        }
        let addresses = addresses(key, &text, network)?;
        if addresses.is_empty() {
            return invalid(format!("{key}: {}", no_address(&text)));
        }
        expanded.extend(addresses);
    }
    Ok(expanded)
}

/// Splits a string into addresses at spaces, as Consul does, and at commas.
fn separate(text: String) -> Vec<String> {
    // Socket paths and provider arguments may contain spaces and commas, so do not split them.
    if text.contains("unix://") || discovery::has_provider(&text) {
        return vec![text];
    }
    let addresses = text.split(|c: char| c == ',' || c.is_whitespace());
    let addresses = addresses.filter(|address| !address.is_empty());
    let addresses: Vec<_> = addresses.map(str::to_owned).collect();
    if addresses.is_empty() {
        // Keep an empty string, so that the setting's own validation reports it.
        vec![text]
    } else {
        addresses
    }
}

fn addresses(key: &str, template: &str, network: &Network) -> Result<Vec<String>, Error> {
    match sockaddr::expand(template, network) {
        Ok(text) => Ok(text.split_whitespace().map(str::to_owned).collect()),
        Err(error) => invalid(format!("{key}: {template:?}: {error}")),
    }
}

fn no_address(template: &str) -> String {
    format!("{template:?} resolves to no address on this machine")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sockaddr::InterfaceAddress;
    use crate::{FlagSettings, Format, Loaded, Machine, SourceFile, load};

    /// Loads a valid configuration with additional JSON keys, on a machine with a private and a public address.
    fn load_with(more: &str) -> Result<Loaded, Error> {
        let addresses = [
            ("lo", "127.0.0.1/8"),
            ("eth0", "10.0.0.1/24"),
            ("eth1", "8.8.4.4/24"),
        ];
        let addresses = addresses.map(|(interface, address)| InterfaceAddress {
            interface: interface.into(),
            flags: 1,
            address: address.parse().unwrap(),
        });
        let machine = Machine {
            hostname: "host".into(),
            private_ipv4: vec![[10, 0, 0, 1].into()],
            public_ipv6: Vec::new(),
            network: Network {
                addresses: addresses.to_vec(),
                ..Network::default()
            },
            temporary_dir: "/tmp/x".into(),
        };
        let file = SourceFile {
            name: "a.json".into(),
            format: Format::Json,
            text: format!(r#"{{"data_dir": "/d"{more}}}"#),
        };
        load(&[file], &FlagSettings::default(), &machine)
    }

    fn refused(more: &str) -> String {
        load_with(more).unwrap_err().to_string()
    }

    #[test]
    fn every_address_setting_accepts_templates() {
        let config = load_with(
            r#", "server": true, "bind_addr": "{{ GetInterfaceIP \"eth0\" }}", "serf_lan": "{{ GetPrivateIP }}",
                "serf_wan": "{{ GetPrivateIP }}", "advertise_addr": "{{ GetPublicIP }}",
                "advertise_addr_wan": "{{ GetPublicIP }}", "client_addr": "127.0.0.1 {{ GetPrivateIP }}",
                "addresses": {"dns": "{{ GetPrivateIP }}"},
                "recursors": ["{{ GetPrivateIP }}", "{{ GetPublicIPs }}", "9.9.9.9"],
                "retry_join": ["a", "{{ GetPrivateIP }}"], "retry_join_wan": ["{{ GetPublicIP }}"]"#,
        );
        let config = config.unwrap().config;
        let private = "10.0.0.1";
        let public = "8.8.4.4";
        assert_eq!(config.bind_addr.to_string(), private);
        assert_eq!(config.serf_lan_bind.to_string(), private);
        assert_eq!(config.wan.bind.to_string(), private);
        assert_eq!(config.advertise_addr.to_string(), public);
        assert_eq!(config.wan.advertise.to_string(), public);
        let http: Vec<_> = config.http.iter().map(ToString::to_string).collect();
        assert_eq!(http, ["127.0.0.1:8500", "10.0.0.1:8500"]);
        assert_eq!(config.dns.addresses, ["10.0.0.1:8600".parse().unwrap()]);
        let recursors = ["10.0.0.1:53", "8.8.4.4:53", "9.9.9.9:53"];
        assert_eq!(config.dns.recursors, recursors.map(|a| a.parse().unwrap()));
        assert_eq!(config.retry_join, ["a", private]);
        assert_eq!(config.wan.retry_join, [public]);
    }

    #[test]
    fn comma_separated_addresses_are_split_with_a_warning() {
        for value in [r#""a,b""#, r#"["a, b"]"#] {
            let loaded = load_with(&format!(r#", "retry_join": {value}"#)).unwrap();
            assert_eq!(loaded.config.retry_join, ["a", "b"]);
            let warnings = loaded.warnings.join("\n");
            assert!(
                warnings.contains(r#"write the list ["a", "b"]"#),
                "{warnings}"
            );
        }
        for value in [
            r#"["a", "b"]"#,
            r#""a b""#,
            r#""provider=k8s label_selector=\"a=1,b=2\"""#,
        ] {
            let loaded = load_with(&format!(r#", "retry_join": {value}"#)).unwrap();
            assert!(!loaded.warnings.concat().contains("commas"), "{value}");
        }
    }

    #[test]
    fn errors_name_the_setting_and_the_template() {
        for (more, wanted) in [
            (
                r#", "bind_addr": "{{ GetPrivatIP }}""#,
                r#"bind_addr: "{{ GetPrivatIP }}": column 4: there is no function GetPrivatIP: use one of"#,
            ),
            (
                r#", "bind_addr": "{{ GetInterfaceIP `eth9` }}""#,
                r#"bind_addr: "{{ GetInterfaceIP `eth9` }}" resolves to no address on this machine"#,
            ),
            (
                r#", "retry_join": ["{{ GetInterfaceIP `eth9` }}"]"#,
                r#"retry_join: "{{ GetInterfaceIP `eth9` }}" resolves to no address on this machine"#,
            ),
            (
                r#", "serf_lan": "{{ GetAllInterfaces | join `address` ` ` }}""#,
                r#"serf_lan: "{{ GetAllInterfaces | join `address` ` ` }}" resolves to several addresses: 127.0.0.1 10.0.0.1 8.8.4.4. Select one"#,
            ),
            (
                r#", "node_id": "{{ GetPrivateIP }}""#,
                r#"node_id must be a UUID, not "{{ GetPrivateIP }}": this setting takes no template"#,
            ),
        ] {
            let error = refused(more);
            assert!(error.contains(wanted), "{error}");
        }
    }

    #[test]
    fn advertise_template_without_a_result_causes_a_warning() {
        let more = r#", "advertise_addr_wan": "{{ GetInterfaceIP `eth9` }}""#;
        let loaded = load_with(more).unwrap();
        assert_eq!(loaded.config.wan.advertise, loaded.config.advertise_addr);
        assert_eq!(loaded.warnings.len(), 1, "{:?}", loaded.warnings);
        assert!(loaded.warnings[0].starts_with("advertise_addr_wan is ignored: "));
    }
}
