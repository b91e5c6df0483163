//! Warnings about the fields of config entries that are accepted, but that no proxy applies.

mod invalid;
mod overruled;
mod place;
mod unknown;
mod unsupported;

use agent_entries::{ConfigEntry, Entry};

/// Returns a warning for each field of an entry that proxies do not apply.
pub fn entry_warnings(entry: &ConfigEntry) -> Vec<String> {
    let Some(entry) = entry.fields() else {
        return Vec::new();
    };
    let mut warnings = Warnings(unsupported(entry));
    unknown::check(entry, &mut warnings);
    overruled::check(entry, &mut warnings);
    warnings.0.extend(invalid::warnings(entry));
    warnings.0
}

/// The warnings about fields that no proxy applies, whatever their value is.
pub(crate) fn unsupported(entry: &Entry) -> Vec<String> {
    let mut warnings = Warnings(Vec::new());
    unsupported::check(entry, &mut warnings);
    warnings.0
}

/// Collects warnings, each of which starts with the path of a field.
struct Warnings(Vec<String>);

impl Warnings {
    /// Warns about the field at `path`, if it is set.
    fn field(&mut self, path: &str, is_set: bool, effect: &str) {
        if is_set {
            self.0.push(format!("{path} {effect}"));
        }
    }

    /// Warns about each of these fields of the block at `place` that is set.
    fn fields(&mut self, place: &str, fields: &[(&str, bool)], effect: &str) {
        for (name, is_set) in fields {
            self.field(&format!("{place}.{name}"), *is_set, effect);
        }
    }
}

/// Whether a field is set, or a block has a field that is set.
fn is_set<T: Default + PartialEq>(value: &T) -> bool {
    *value != T::default()
}

/// Whether a `Mode` asks for more than the default behaviour.
fn is_special_mode(mode: &str) -> bool {
    !matches!(mode, "" | "none" | "sequential")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::unsupported::{ENTERPRISE, PEER_TARGET};
    use super::*;
    use agent_entries as entries;

    fn warnings(entry: Value) -> Vec<String> {
        entry_warnings(&entries::read(entry).unwrap())
    }

    #[test]
    fn warnings_name_the_unsupported_field_and_its_effect() {
        let targets = json!([{"Datacenter": "dc2", "Namespace": "default"}, {"Peer": "east"}]);
        let resolver = json!({"Kind": "service-resolver", "Name": "a", "PrioritizeByLocality": {"Mode": "none"},
                              "Failover": {"*": {"Targets": targets, "Policy": {"Mode": "order-by-locality"}}}});
        let expected = [
            format!("Failover[\"*\"].Policy.Mode {ENTERPRISE}"),
            format!("Failover[\"*\"].Targets[1].Peer {PEER_TARGET}"),
        ];
        assert_eq!(warnings(resolver), expected);

        let extensions = json!([{"Name": "builtin/lua"}, {"Name": "builtin/ext-authz"}, {"Name": "x", "Required": true}]);
        let found = warnings(
            json!({"Kind": "service-defaults", "Name": "a", "EnvoyExtensions": extensions, "RateLimits": {}}),
        );
        let denies: Vec<bool> = found
            .iter()
            .map(|warning| warning.contains("deny"))
            .collect();
        assert_eq!(denies, [false, true, true]);

        let rewritten = json!({"Name": "a", "Filters": {"URLRewrite": {"Path": "/"}}});
        let rules = json!([{"Services": [rewritten]}, {"Services": [{"Name": "b"}, rewritten]}]);
        let found = warnings(json!({"Kind": "http-route", "Name": "r", "Rules": rules}));
        assert_eq!(found.len(), 1);
        assert!(found[0].starts_with("Rules[1].Services[1].Filters.URLRewrite has no effect"));
    }

    #[test]
    fn invalid_or_incomplete_tls_settings_produce_warnings() {
        const SUITE: &str = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256";
        let places = |entry: Value| -> Vec<String> {
            let found = warnings(entry).into_iter();
            found
                .map(|warning| warning.split([':', ' ']).next().unwrap().to_owned())
                .collect()
        };
        let tls =
            json!({"Incoming": {"TLSMinVersion": "TLSv1_2"}, "Outgoing": {"TLSMinVersion": "1.2"}});
        assert_eq!(
            places(json!({"Kind": "mesh", "TLS": tls})),
            ["TLS.Outgoing"]
        );

        let listener = |port: u16, tls: Value| json!({"Port": port, "Protocol": "tcp", "Services": [{"Name": "a"}], "TLS": tls});
        let listeners = [
            listener(1, json!({"Enabled": true})),
            listener(2, json!({"SDS": {"CertResource": "a"}})),
            listener(3, json!({"Enabled": true, "CipherSuites": ["RC4"]})),
            listener(4, json!({"TLSMinVersion": "TLSv1_3"})),
            listener(5, json!({"Enabled": true, "CipherSuites": [SUITE]})),
            listener(
                6,
                json!({"Enabled": true, "CipherSuites": [SUITE], "TLSMaxVersion": "TLSv1_2"}),
            ),
        ];
        let ingress = json!({"Kind": "ingress-gateway", "Name": "a", "Listeners": listeners});
        assert_eq!(
            places(ingress),
            [1, 2, 3, 4].map(|at| format!("Listeners[{at}]"))
        );

        let services = json!([{"Name": "a", "SNI": "a"}, {"Name": "b", "CAFile": "b"}, {"Name": "c", "CAFile": "c", "SNI": "c"}]);
        let terminating = json!({"Kind": "terminating-gateway", "Name": "a", "Services": services});
        assert_eq!(places(terminating), ["Services[0]", "Services[1]"]);
    }

    #[test]
    fn warnings_name_the_field_and_how_to_fix_it() {
        let warnings = |policy: &str, field: &str| {
            let balancer =
                json!({"Policy": policy, "HashPolicies": [{"Field": field, "FieldValue": "a"}]});
            entry_warnings(&crate::tests::stored(
                &json!({"Kind": "service-resolver", "LoadBalancer": balancer}),
            ))
        };
        assert!(warnings("maglev", "header").is_empty());
        let expected = [
            "LoadBalancer.HashPolicies[0].Field has the unknown value \"Header\": use one such as header, cookie, query_parameter",
            "LoadBalancer.HashPolicies has no effect: set Policy to ring_hash or maglev",
        ];
        assert_eq!(warnings("random", "Header"), expected);
    }
}
