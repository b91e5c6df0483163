//! Printing the CRD manifests, and reading a `ConsulCluster` from a file.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, JSON, JSONSchemaProps,
};
use kube::CustomResourceExt;
use serde::Deserialize;
use serde_yaml::Value;

use super::{
    ConsulACLPolicy, ConsulACLRole, ConsulACLToken, ConsulAuthMethod, ConsulCatalogSync,
    ConsulCluster, ConsulClusterSpec, ConsulClusterStatus, ConsulConfigEntry, ConsulRestore,
    ConsulSnapshot, ConsulSnapshotSchedule, Invalid, validate,
};
use crate::names::RETRY;

const API_VERSION: &str = "consulcluster.dev/v1alpha1";
const KIND: &str = "ConsulCluster";

/// `status.observedGeneration` until the operator has written a status. Without this default, Helm and Flux consider a new
/// resource ready.
pub const UNOBSERVED: i64 = -1;

/// All CRDs as pairs of name and YAML, as they are under `crds/`.
///
/// # Errors
/// Serialization errors, which are not expected.
pub fn manifests() -> Result<Vec<(String, String)>, serde_yaml::Error> {
    let all = [
        ConsulCluster::crd(),
        ConsulSnapshot::crd(),
        ConsulSnapshotSchedule::crd(),
        ConsulRestore::crd(),
        ConsulConfigEntry::crd(),
        ConsulACLPolicy::crd(),
        ConsulACLRole::crd(),
        ConsulACLToken::crd(),
        ConsulAuthMethod::crd(),
        ConsulCatalogSync::crd(),
    ];
    let text = |mut crd: CustomResourceDefinition| {
        let statuses = crd.spec.versions.iter_mut().filter_map(|version| {
            let root = version.schema.as_mut()?.open_api_v3_schema.as_mut()?;
            root.properties.as_mut()?.get_mut("status")
        });
        statuses.for_each(set_default_status);

        let yaml = serde_yaml::to_string(&crd)?;
        let name = crd.metadata.name.unwrap_or_default();
        Ok((
            name,
            format!("# Printed by `operator crd`; do not edit.\n{yaml}"),
        ))
    };
    all.into_iter().map(text).collect()
}

/// Sets the default value of `status`. That value must include the defaults of the status fields, because the API server
/// validates it without filling them in.
fn set_default_status(status: &mut JSONSchemaProps) {
    let fields = status.properties.iter().flatten();
    let defaults =
        fields.filter_map(|(name, field)| Some((name.as_str(), field.default.clone()?.0)));
    let unobserved = ("observedGeneration", UNOBSERVED.into());
    status.default = Some(JSON(defaults.chain([unobserved]).collect()));
}

/// Why a file does not contain a valid `ConsulCluster`.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// Invalid YAML, or an unknown, missing or mistyped field. The text names field, line and
    /// column.
    #[error("{}", without_value(.0))]
    Yaml(serde_yaml::Error),
    /// Invalid YAML in a file that has a line with misleading characters, such as a tab or a non-ASCII space.
    #[error("{}; line {line} {what}", without_value(.error))]
    Character {
        /// The parser's error.
        error: serde_yaml::Error,
        /// The first such line.
        line: usize,
        /// What is wrong with the line, and the remedy.
        what: &'static str,
    },
    /// The file has no content.
    #[error("the file is empty")]
    Empty,
    /// The file has several YAML documents.
    #[error("the file holds {0} YAML documents; one ConsulCluster is expected")]
    Several(usize),
    /// The file contains another kind of resource.
    #[error("{field} is \"{found}\", expected \"{expected}\"")]
    OtherKind {
        /// `apiVersion` or `kind`.
        field: &'static str,
        /// Value in the file.
        found: String,
        /// Required value.
        expected: &'static str,
    },
    /// A validation rule failed.
    #[error("{0}")]
    Invalid(#[from] Invalid),
}

/// The parser's message without the offending string value, which may be a secret. The message still gives its position.
fn without_value(error: &serde_yaml::Error) -> String {
    let text = error.to_string();
    let quoted = text.split_once(": string \"");
    let Some((before, (_, expected))) =
        quoted.and_then(|(before, rest)| Some((before, rest.rsplit_once("\", expected ")?)))
    else {
        return text;
    };
    format!("{before}: string, expected {expected}")
}

/// A `ConsulCluster` file. Unlike the derived resource type it rejects unknown fields.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct File {
    api_version: String,
    kind: String,
    metadata: Metadata,
    spec: ConsulClusterSpec,
    status: Option<ConsulClusterStatus>,
}

/// The fields of `metadata` that are used; others are allowed and ignored.
#[derive(Deserialize)]
struct Metadata {
    name: String,
    namespace: Option<String>,
    generation: Option<i64>,
    #[serde(default)]
    annotations: Value,
}

/// Reads one `ConsulCluster` from YAML or JSON and validates it. The file may contain resources of other kinds, such as its
/// Namespace and Secrets, and the lists that kubectl prints.
///
/// # Errors
/// One sentence that says what is wrong and, for a field, the line, the column and the allowed
/// values.
pub fn read(text: &str) -> Result<ConsulCluster, ReadError> {
    read_only_cluster(text).map_err(|error| match (error, misleading_line(text)) {
        (ReadError::Yaml(error), Some((line, what))) => ReadError::Character { error, line, what },
        (error, _) => error,
    })
}

/// Finds the first line with characters that look harmless but confuse the parser. Returns its number and the remedy.
fn misleading_line(text: &str) -> Option<(usize, &'static str)> {
    // Tabs are allowed in JSON.
    let is_json = text.trim_start().starts_with('{');
    let what = |line: &str| {
        let indent = &line[..line.len() - line.trim_start().len()];
        let is_odd = |c: char| !c.is_ascii() && (c.is_whitespace() || c == '\u{200b}');
        if indent.contains('\t') && !is_json {
            Some("is indented with a tab: use spaces")
        } else if line.contains(is_odd) {
            Some("has a space that is not ASCII, as in text from a web page: type it again")
        } else if line.starts_with("```") {
            Some("is a Markdown code fence: remove it")
        } else {
            None
        }
    };
    let mut lines = text.lines().zip(1..);
    lines.find_map(|(line, number)| Some((number, what(line)?)))
}

fn read_only_cluster(text: &str) -> Result<ConsulCluster, ReadError> {
    let mut found = resources(text)?;
    if found.iter().any(|resource| !resource.is_other_kind) {
        found.retain(|resource| !resource.is_other_kind);
    }

    let several = found.len();
    let only = match found.pop() {
        None => return Err(ReadError::Empty),
        Some(_) if several > 1 => return Err(ReadError::Several(several)),
        Some(only) => only,
    };

    let file = match only.item {
        Some(item) => File::deserialize(item),
        // Parse the text again, so that errors have a line and a column.
        None => serde_yaml::Deserializer::from_str(text)
            .nth(only.document)
            .ok_or(ReadError::Empty)
            .map(File::deserialize)?,
    };
    let file = file.map_err(ReadError::Yaml)?;

    for (field, found, expected) in [
        ("apiVersion", file.api_version, API_VERSION),
        ("kind", file.kind, KIND),
    ] {
        if found != expected {
            return Err(ReadError::OtherKind {
                field,
                found,
                expected,
            });
        }
    }

    let mut cluster = ConsulCluster::new(&file.metadata.name, file.spec);
    cluster.metadata.namespace = file.metadata.namespace;
    cluster.metadata.generation = file.metadata.generation;
    // No other annotation has an effect on a local cluster.
    let retry = file.metadata.annotations.get(RETRY);
    let retry = retry.and_then(|value| serde_json::to_string(value).ok());
    cluster.metadata.annotations = retry.map(|value| [(RETRY.to_owned(), value)].into());
    cluster.status = file.status;
    validate(&cluster)?;
    Ok(cluster)
}

/// A resource in a file.
struct Resource {
    /// Position of its YAML document.
    document: usize,
    /// The resource, if it is an item of a list.
    item: Option<Value>,
    /// Whether the resource has a `kind` other than `ConsulCluster`.
    is_other_kind: bool,
}

/// The resources in a file, without empty documents.
fn resources(text: &str) -> Result<Vec<Resource>, ReadError> {
    let mut found = Vec::new();
    for (document, content) in serde_yaml::Deserializer::from_str(text).enumerate() {
        let value = Value::deserialize(content).map_err(ReadError::Yaml)?;
        let resource = |value: &Value, item| Resource {
            document,
            item,
            is_other_kind: value["kind"]
                .as_str()
                .is_some_and(|kind| !kind.eq_ignore_ascii_case(KIND)),
        };
        let is_list = value["kind"]
            .as_str()
            .is_some_and(|kind| kind.ends_with("List"));
        match value["items"].as_sequence() {
            _ if value.is_null() => {}
            Some(items) if is_list => {
                found.extend(items.iter().map(|item| resource(item, Some(item.clone()))));
            }
            _ => found.push(resource(&value, None)),
        }
    }
    Ok(found)
}
