//! Built-in templated policies, which also define the rules of service and node identities.

/// A built-in templated policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Template {
    /// Name of the template, such as `builtin/service`.
    pub name: &'static str,
    /// The ID that Consul uses for the template.
    pub id: &'static str,
    /// A description for users.
    pub description: &'static str,
    /// The rules in HCL, with `{{.Name}}` for the variable.
    pub rules: &'static str,
}

/// Why a template cannot be rendered.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The named template needs a value for its variable, but none was given.
    #[error("templated policy {0:?} needs the variable Name")]
    MissingName(&'static str),
    /// The value has characters that could inject rules.
    #[error(
        "{name:?} is not a valid name for templated policy {template:?}: use up to 256 letters, digits, '-', '_' and '.'"
    )]
    InvalidName {
        /// Name of the template.
        template: &'static str,
        /// The rejected value.
        name: String,
    },
}

impl Template {
    /// Whether the template uses the variable `Name`.
    pub fn is_named(&self) -> bool {
        self.rules.contains(VARIABLE)
    }

    /// Renders the rules with this name. Templates without the variable ignore it.
    ///
    /// # Errors
    /// When the name is missing, or has characters that could inject rules.
    pub fn render(&self, name: &str) -> Result<String, Error> {
        if !self.is_named() {
            return Ok(self.rules.to_owned());
        }
        if name.is_empty() {
            return Err(Error::MissingName(self.name));
        }
        if !is_name(name) {
            let template = self.name;
            let name = name.to_owned();
            return Err(Error::InvalidName { template, name });
        }
        Ok(self.rules.replace(VARIABLE, name))
    }
}

const VARIABLE: &str = "{{.Name}}";

/// Every template, by name.
pub const TEMPLATES: [Template; 7] = [
    Template {
        name: "builtin/api-gateway",
        id: "00000000-0000-0000-0000-000000000006",
        description: "Permissions for an API gateway.",
        rules: "mesh = \"read\"\nnode_prefix \"\" { policy = \"read\" }\nservice_prefix \"\" { policy = \"read\" }\nservice \"{{.Name}}\" { policy = \"write\" }\n",
    },
    Template {
        name: "builtin/dns",
        id: "00000000-0000-0000-0000-000000000005",
        description: "Permissions to answer DNS queries.",
        rules: "node_prefix \"\" { policy = \"read\" }\nservice_prefix \"\" { policy = \"read\" }\nquery_prefix \"\" { policy = \"read\" }\n",
    },
    Template {
        name: "builtin/node",
        id: "00000000-0000-0000-0000-000000000004",
        description: "Permissions for the agent of one node.",
        rules: "node \"{{.Name}}\" { policy = \"write\" }\nservice_prefix \"\" { policy = \"read\" }\n",
    },
    Template {
        name: "builtin/nomad-client",
        id: "00000000-0000-0000-0000-000000000008",
        description: "Permissions for a Nomad client.",
        rules: "agent_prefix \"\" { policy = \"read\" }\nnode_prefix \"\" { policy = \"read\" }\nservice_prefix \"\" { policy = \"write\" }\nkey_prefix \"\" { policy = \"read\" }\n",
    },
    Template {
        name: "builtin/nomad-server",
        id: "00000000-0000-0000-0000-000000000007",
        description: "Permissions for a Nomad server.",
        rules: "acl = \"write\"\nagent_prefix \"\" { policy = \"read\" }\nnode_prefix \"\" { policy = \"read\" }\nservice_prefix \"\" { policy = \"write\" }\n",
    },
    Template {
        name: "builtin/service",
        id: "00000000-0000-0000-0000-000000000003",
        description: "Permissions to register a service and its sidecar proxy, and to discover other services.",
        rules: "service \"{{.Name}}\" { policy = \"write\" }\nservice \"{{.Name}}-sidecar-proxy\" { policy = \"write\" }\nservice_prefix \"\" { policy = \"read\" }\nnode_prefix \"\" { policy = \"read\" }\n",
    },
    Template {
        name: "builtin/workload-identity",
        id: "00000000-0000-0000-0000-000000000009",
        description: "Permissions for a workload identity.",
        rules: "identity \"{{.Name}}\" { policy = \"write\" }\n",
    },
];

/// Finds a template by name.
pub fn template(name: &str) -> Option<&'static Template> {
    TEMPLATES.iter().find(|template| template.name == name)
}

/// Whether this is a valid name for an identity or a templated policy.
pub fn is_name(name: &str) -> bool {
    let good = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    !name.is_empty() && name.len() <= 256 && name.chars().all(good)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Rules;

    #[test]
    fn every_template_renders_valid_rules() {
        for builtin in &TEMPLATES {
            let text = builtin.render("web-1.x").unwrap();
            assert!(!text.contains("{{"), "{text}");
            let rules = Rules::parse(&text);
            assert!(rules.is_ok(), "{}: {rules:?}", builtin.name);
            assert_eq!(template(builtin.name), Some(builtin));
        }
    }

    #[test]
    fn names_cannot_inject_rules() {
        let service = template("builtin/service").unwrap();
        for bad in ["", "a\" { policy = \"write\" } acl = \"write", "a b", "ä"] {
            assert!(service.render(bad).is_err(), "{bad:?}");
        }
        assert!(template("builtin/dns").unwrap().render("").is_ok());
    }
}
