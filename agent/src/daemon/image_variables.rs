//! Warns about environment variables that only the entry point of the `consul` image applies.
//!
//! That script, `deploy/consul-entrypoint`, removes them from the environment of the agent.

/// The environment variables of the `consul` image, each with the flag that replaces it.
const VARIABLES: [(&str, &str); 5] = [
    ("CONSUL_LOCAL_CONFIG", "-config-file"),
    ("CONSUL_BIND_INTERFACE", "-bind"),
    ("CONSUL_CLIENT_INTERFACE", "-client"),
    ("CONSUL_DATA_DIR", "-data-dir"),
    ("CONSUL_CONFIG_DIR", "-config-dir"),
];

/// A warning for each variable that is set. Values are left out, because a configuration may contain secrets.
pub(super) fn warnings(variable: &dyn Fn(&str) -> Option<String>) -> Vec<String> {
    let is_set = |name| variable(name).is_some_and(|value| !value.is_empty());
    let set = VARIABLES.iter().filter(|(name, _)| is_set(name));
    set.map(|(name, flag)| {
        format!("{name} has no effect here: use {flag}; only the image ghcr.io/consulcluster/consul applies this variable, and only if the command starts with `agent`")
    })
    .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consul_image_variable_causes_a_warning_that_omits_its_value() {
        let found = warnings(&|name| (name == "CONSUL_LOCAL_CONFIG").then(|| "secret".into()));
        assert_eq!(found.len(), 1);
        assert!(found[0].starts_with("CONSUL_LOCAL_CONFIG has no effect here: use -config-file"));
        assert!(!found[0].contains("secret"));
        assert!(warnings(&|_| Some(String::new())).is_empty());
    }
}
