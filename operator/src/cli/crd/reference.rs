//! The field reference in `docs/reference/crd-reference.md`, rendered from the CRDs so that it cannot differ from them.

use std::fmt::Write as _;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, JSONSchemaProps, JSONSchemaPropsOrArray, JSONSchemaPropsOrBool,
};

const HEAD: &str = "\
<!-- Printed by `operator crd --reference`; do not edit. `make fix` writes it. -->
# Field reference of the custom resources

This page lists every field of the resources in the API group `consulcluster.dev`. For examples, see [clusters](../kubernetes/cluster.md),
[backups](../kubernetes/backup.md), and [config entries and ACLs](../kubernetes/consul-resources.md).

`[]` in a field's name stands for each element of a list. A required field must be set whenever its parent object
is set. Types with the prefix \"Kubernetes\" are Kubernetes' own; `kubectl explain` shows their fields, for example
`kubectl explain consulcluster.spec.affinity --recursive`, or `kubectl explain pod.spec.volumes`.
";

/// Fields that have a Kubernetes type. The reference names the type instead of listing its fields.
const KUBERNETES_TYPES: [(&str, &str); 14] = [
    ("affinity", "Affinity"),
    ("conditions", "Condition"),
    ("containerSecurityContext", "SecurityContext"),
    ("dnsConfig", "PodDNSConfig"),
    ("env", "EnvVar"),
    ("imagePullSecrets", "LocalObjectReference"),
    ("initContainers", "Container"),
    ("podSecurityContext", "PodSecurityContext"),
    ("resources", "ResourceRequirements"),
    ("sidecars", "Container"),
    ("tolerations", "Toleration"),
    ("topologySpreadConstraints", "TopologySpreadConstraint"),
    ("volumeMounts", "VolumeMount"),
    ("volumes", "Volume"),
];

/// Minimum number of fields for which a repeated object becomes a link. For smaller objects, a link would not be shorter.
const LINKED_FIELDS_MIN: usize = 3;

/// Objects that are already documented, each with a link to its rows.
#[derive(Default)]
struct Described(Vec<(JSONSchemaProps, String)>);

impl Described {
    /// Returns a link to an earlier object with the same fields. If there is none, records `object` under `link`.
    fn earlier(&mut self, object: &JSONSchemaProps, link: String) -> Option<String> {
        if object.properties.as_ref()?.len() < LINKED_FIELDS_MIN {
            return None;
        }
        let same = self.0.iter().find(|(other, _)| {
            other.properties == object.properties && other.required == object.required
        });
        let earlier = same.map(|(_, link)| format!("Same fields as {link}."));
        if earlier.is_none() {
            self.0.push((object.clone(), link));
        }
        earlier
    }
}

/// Renders the whole page.
///
/// # Errors
/// Serialization errors, which are not expected.
pub(super) fn page() -> anyhow::Result<String> {
    let mut page = HEAD.to_owned();
    let mut described = Described::default();
    for (_, manifest) in operator_api::crd::manifests()? {
        resource(&mut page, &mut described, &serde_yaml::from_str(&manifest)?)?;
    }
    Ok(page)
}

fn resource(
    page: &mut String,
    described: &mut Described,
    crd: &CustomResourceDefinition,
) -> std::fmt::Result {
    let names = &crd.spec.names;
    let short_names = names.short_names.iter().flatten();
    let short_names: Vec<_> = short_names.map(|name| format!("`{name}`")).collect();
    for version in &crd.spec.versions {
        let schema = version.schema.as_ref();
        let Some(root) = schema.and_then(|schema| schema.open_api_v3_schema.as_ref()) else {
            continue;
        };

        writeln!(page, "\n## {}\n\n{}\n", names.kind, text(root))?;
        writeln!(
            page,
            "`apiVersion: {}/{}`. Short name: {}.",
            crd.spec.group,
            version.name,
            short_names.join(", ")
        )?;

        let fields = root.properties.iter().flatten();
        for (part, schema) in fields.filter(|(_, schema)| schema.properties.is_some()) {
            writeln!(page, "\n### {} `{part}`\n", names.kind)?;
            let kind = &names.kind;
            let anchor = names.kind.to_lowercase();
            let link = |path: &str| format!("[`{path}` of {kind}](#{anchor}-{part})");
            if let Some(earlier) = described.earlier(schema, link(part)) {
                writeln!(page, "{earlier}")?;
            } else {
                writeln!(page, "| Field | Type | Default | Limits | Description |")?;
                writeln!(page, "| --- | --- | --- | --- | --- |")?;
                rows(page, described, &link, "", schema)?;
            }

            // List the resource's top-level rules in the `spec` section. They check labels and names, which users write, just
            // like the spec.
            let own = (part == "spec").then_some(root);
            let rules: Vec<_> = own.into_iter().chain([schema]).flat_map(rules).collect();
            if !rules.is_empty() {
                writeln!(page, "\nRules for the whole object:\n")?;
            }
            for rule in rules {
                writeln!(page, "- {rule}")?;
            }
        }
    }
    Ok(())
}

/// Writes a row for each field of an object, followed by the rows of its nested fields.
fn rows(
    page: &mut String,
    described: &mut Described,
    link: &dyn Fn(&str) -> String,
    prefix: &str,
    object: &JSONSchemaProps,
) -> std::fmt::Result {
    for (name, field) in object.properties.iter().flatten() {
        let path = format!("{prefix}{name}");
        let own = KUBERNETES_TYPES.iter().find(|(field, _)| field == name);
        let required = object.required.iter().flatten().any(|field| field == name);
        let default = match &field.default {
            _ if required => "required".to_owned(),
            // Object defaults are omitted, because the nested fields show the same values.
            Some(value) if !value.0.is_object() => format!("`{}`", value.0).replace('"', ""),
            // The schema has no default for a boolean that is omitted when false.
            None if field.type_.as_deref() == Some("boolean") && field.nullable != Some(true) => {
                "`false`".to_owned()
            }
            _ => String::new(),
        };

        let (kind, limits) = match (own, items(field)) {
            (Some((_, kind)), Some(_)) => (format!("list of Kubernetes {kind}"), limits(field)),
            (Some((_, kind)), None) => (format!("Kubernetes {kind}"), Vec::new()),
            (None, _) => (type_name(field), limits(field)),
        };

        // Remove the default and the limit from the description, because other columns show them.
        let mut text = text(field);
        for value in [default.as_str(), default.trim_matches('`')] {
            text = text.replace(&format!(" Default: {value}. "), " ");
            if let Some(start) = text.strip_suffix(&format!(" Default: {value}.")) {
                text.truncate(start.len());
            }
        }
        if let Some(max) = field.max_items {
            text = text.replace(&format!(" At most {max}."), "");
        }

        // A free-form object gets no rows for nested fields. Its schema declares only forbidden fields, and its validation rule
        // already lists them.
        let mut has_rows =
            own.is_none() && field.x_kubernetes_preserve_unknown_fields != Some(true);
        let object = items(field).unwrap_or(field);
        if has_rows && let Some(earlier) = described.earlier(object, link(&path)) {
            write!(text, " {earlier}")?;
            has_rows = false;
        }

        let cells = [default, limits.join("; "), text].map(|cell| cell.replace('|', "\\|"));
        writeln!(page, "| `{path}` | {kind} | {} |", cells.join(" | "))?;
        if !has_rows {
            continue;
        }
        match items(field) {
            Some(item) => rows(page, described, link, &format!("{path}[]."), item)?,
            None => rows(page, described, link, &format!("{path}."), field)?,
        }
    }
    Ok(())
}

fn items(schema: &JSONSchemaProps) -> Option<&JSONSchemaProps> {
    match schema.items.as_ref()? {
        JSONSchemaPropsOrArray::Schema(item) => Some(item),
        JSONSchemaPropsOrArray::Schemas(_) => None,
    }
}

fn type_name(schema: &JSONSchemaProps) -> String {
    if schema.x_kubernetes_int_or_string == Some(true) {
        // A quantity has no numeric range.
        let has_range = schema.minimum.is_some();
        return if has_range {
            "integer or string"
        } else {
            "quantity"
        }
        .to_owned();
    }
    if let Some(item) = items(schema) {
        return format!("list of {}", type_name(item));
    }
    if let Some(JSONSchemaPropsOrBool::Schema(value)) = &schema.additional_properties {
        return format!("map of {}", type_name(value));
    }
    if schema.format.as_deref() == Some("date-time") {
        return "time".to_owned();
    }
    schema.type_.clone().unwrap_or_default()
}

/// The constraints that the API server validates for a field.
fn limits(schema: &JSONSchemaProps) -> Vec<String> {
    let values = schema.enum_.iter().flatten();
    let values: Vec<_> = values
        .map(|value| format!("`{}`", value.0).replace('"', ""))
        .collect();

    let mut all = Vec::new();
    if !values.is_empty() {
        all.push(values.join(", "));
    }
    all.extend(range(schema.minimum, schema.maximum, ""));
    all.extend(range(schema.min_length, schema.max_length, " characters"));
    all.extend(range(schema.min_items, schema.max_items, " elements"));
    all.extend(schema.pattern.iter().map(|text| format!("`{text}`")));
    let each = items(schema).filter(|item| item.properties.is_none());
    let each = each.into_iter().flat_map(limits);
    all.extend(each.map(|limit| format!("each {limit}")));
    all.extend(rules(schema));
    all
}

fn range<T: std::fmt::Display>(min: Option<T>, max: Option<T>, unit: &str) -> Option<String> {
    match (min, max) {
        (Some(min), Some(max)) => Some(format!("{min} to {max}{unit}")),
        (Some(min), None) => Some(format!("at least {min}{unit}")),
        (None, Some(max)) => Some(format!("at most {max}{unit}")),
        (None, None) => None,
    }
}

/// Messages of the rules that the API server evaluates.
fn rules(schema: &JSONSchemaProps) -> Vec<String> {
    let all = schema.x_kubernetes_validations.iter().flatten();
    let mut messages: Vec<_> = all.filter_map(|rule| rule.message.clone()).collect();
    messages.dedup();
    messages
}

/// The description, in one line.
fn text(schema: &JSONSchemaProps) -> String {
    let text = schema.description.as_deref().unwrap_or_default();
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reference_page_in_docs_is_up_to_date() {
        let path = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../docs/reference/crd-reference.md"
        );
        let written = std::fs::read_to_string(path).unwrap_or_default();
        assert!(
            written == page().unwrap(),
            "docs/reference/crd-reference.md is stale: run `make fix`, or `operator crd --reference > docs/reference/crd-reference.md`"
        );
    }

    #[test]
    fn crd_reference_lists_nested_fields_with_their_full_path_type_and_default() {
        let page = page().unwrap();
        for row in [
            "| `servers` | integer | `3` | 1 to 7; ",
            "| `storage.retain.whenDeleted` | string | `Retain` | `Retain`, `Delete` | ",
            "| `members[].name` | string | required | at most 253 characters | ",
            "| `affinity` | Kubernetes Affinity |  |  | ",
            "| `ephemeral` | boolean | `false` |  | ",
        ] {
            assert!(page.contains(row), "{row}");
        }
        // This field appears in the schema only so that it can be rejected.
        assert!(!page.contains("`config.data_dir`"));
    }

    #[test]
    fn crd_reference_documents_a_type_that_two_crds_share_only_once() {
        let page = page().unwrap();
        assert_eq!(page.matches("toConsul.nodePortAddress` |").count(), 1);
        assert!(page.contains(
            "Same fields as [`catalogSync.toConsul` of ConsulCluster](#consulcluster-spec)."
        ));
    }
}
