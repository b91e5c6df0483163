//! Service definitions in files, for `agent services register` and `deregister`.

use std::path::Path;

use serde_json::Value;

use crate::Failure;
use agent_config::files::{self, Format};
use agent_config::service_definition::unknown_fields;
use agent_config::{Error, SourceFile};
use agent_types::document;

/// What the services are read for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Register,
    Deregister,
}

/// Reads all services that the files and directories define, in the API's format.
pub(super) fn read(paths: &[String], purpose: Purpose) -> Result<Vec<Value>, Failure> {
    let failed = |error: Error| Failure::Message(error.to_string());
    let mut services = Vec::new();
    for path in paths {
        let before = services.len();
        for file in files::read(&[path.into()], format_of(Path::new(path))).map_err(failed)? {
            services.extend(services_in(&file)?);
            let layer = files::parse_single(&file).map_err(failed)?;
            let has_checks = !layer.check.is_empty() || !layer.checks.is_empty();
            if has_checks && purpose == Purpose::Register {
                return Err(Failure::Message(format!(
                    "{}: this command cannot register checks outside a service block: move them into their service. Nothing was changed.",
                    file.name
                )));
            }
        }
        if services.len() == before {
            return Err(Failure::Message(format!("{path} defines no service")));
        }
    }
    Ok(services)
}

/// The format to assume for a file without a known extension. Directories need none, because only files with a known extension
/// are read from them.
fn format_of(path: &Path) -> Option<Format> {
    let extension = path.extension().and_then(|extension| extension.to_str());
    let is_known = matches!(extension, Some("hcl" | "json")) || path.is_dir();
    // The parser for HCL reads JSON, too.
    (!is_known).then_some(Format::Hcl)
}

/// The services of a configuration file. The other settings in it have no effect.
fn services_in(file: &SourceFile) -> Result<Vec<Value>, Failure> {
    let place = |path: &str| {
        let root = document::parse(&file.text).ok()?;
        root.locate(path)
    };
    let describe = |error: Error| match place("name") {
        // A top-level `name` indicates the body of an API request, which lacks the `service` block.
        Some(at) => format!(
            "{}:{at}: a file needs a block around each definition: service {{ ... }} or {{\"service\": {{...}}}}",
            file.name
        ),
        None => match error {
            Error::File {
                file,
                place: block,
                message,
            } => {
                let at = place(&path_in(&message)).map_or(block, |at| at.to_string());
                format!("{file}:{at}: {message}")
            }
            other => other.to_string(),
        },
    };
    let layer = files::parse_single(file).map_err(|error| Failure::Message(describe(error)))?;

    let mut services = Vec::new();
    for (key, definitions) in [("service", layer.service), ("services", layer.services)] {
        for (number, definition) in definitions.into_iter().enumerate() {
            let mut service = definition.raw.0;
            if let Some(field) = unknown_fields::first_in_mesh(&service) {
                let at = place(&format!("{key}[{number}].{field}"));
                let at = at.map_or_else(String::new, |at| format!("{at}: "));
                return Err(Failure::Message(format!(
                    "{}:{at}{key}: invalid config key {field}",
                    file.name
                )));
            }
            rename_check_ids(&mut service);
            services.push(service);
        }
    }
    Ok(services)
}

/// Extracts the key path from an error message: `service.check.intervall` for `service: check: invalid config key intervall`. The
/// parser reports only the position of the service, and may insert the service's quoted name into the message.
fn path_in(message: &str) -> String {
    let message = message.split("; did you mean").next().unwrap_or(message);
    let message = message.replace("invalid config key ", "");
    let keys = message.split(": ").filter(|part| !part.starts_with('"'));
    keys.collect::<Vec<_>>().join(".")
}

/// Renames the ID field of each check from `id`, as in files, to `CheckID`, as in the API.
fn rename_check_ids(service: &mut Value) {
    let fields = service.as_object_mut().into_iter().flatten();
    for (_, value) in fields.filter(|(name, _)| matches!(name.as_str(), "check" | "checks")) {
        let checks = match value {
            Value::Array(checks) => checks.as_mut_slice(),
            check => std::slice::from_mut(check),
        };
        for check in checks.iter_mut().filter_map(Value::as_object_mut) {
            if let Some(id) = check.shift_remove("id") {
                check.entry("checkid").or_insert(id);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn services(format: Format, text: &str) -> Result<Vec<Value>, Failure> {
        services_in(&SourceFile {
            name: "a".into(),
            format,
            text: text.into(),
        })
    }

    #[test]
    fn definitions_are_converted_to_the_api_format() {
        let hcl = r#"
            data_dir = "/d"
            service {
              name = "web"
              enable_tag_override = true
              meta { a_b = "c" }
              check { id = "alive" ttl = "5s" }
              connect { sidecar_service { proxy {
                envoy_extensions = [{ name = "builtin/lua", arguments = { proxy_type = "x", Script = "y" } }]
                config { local_timeout = 1 }
              } } }
            }
        "#;
        let proxy = json!({
            "EnvoyExtensions": [{"Name": "builtin/lua", "Arguments": {"proxy_type": "x", "Script": "y"}}],
            "Config": {"local_timeout": 1},
        });
        let wanted = json!({
            "name": "web", "enabletagoverride": true, "meta": {"a_b": "c"},
            "check": {"ttl": "5s", "checkid": "alive"},
            "connect": {"SidecarService": {"proxy": proxy}},
        });
        assert_eq!(services(Format::Hcl, hcl).unwrap(), [wanted]);
        let json = r#"{"Services": [{"Name": "a"}, {"ID": "b1", "Name": "b"}]}"#;
        let wanted = vec![json!({"name": "a"}), json!({"id": "b1", "name": "b"})];
        assert_eq!(services(Format::Json, json).unwrap(), wanted);
        assert!(services(Format::Json, "").unwrap().is_empty());
    }

    #[test]
    fn misspelt_keys_are_refused_with_their_position() {
        for (text, wanted) in [
            ("servce {}", "a:1:1: invalid config key servce"),
            (
                "service { name = \"a\" }\nservice {\n  nam = \"web\"\n}",
                "a:3:3: service: invalid config key nam",
            ),
            (
                "service {\n  check {\n    intervall = \"1s\"\n  }\n}",
                "a:3:5: service: check: invalid config key intervall",
            ),
            (
                "service {\n  name = \"web\"\n  proxy {\n    upstrems = [{ destination_name = \"db\" }]\n  }\n}",
                "a:4:5: service: invalid config key proxy.upstrems",
            ),
            (
                "{\"Name\": \"web\"}",
                "a:1:2: a file needs a block around each definition",
            ),
        ] {
            let Err(Failure::Message(refused)) = services(Format::Hcl, text) else {
                panic!("not refused: {text}");
            };
            assert!(refused.contains(wanted), "{refused}");
        }
    }
}
