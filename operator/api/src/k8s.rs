//! Constructors for the types of `k8s-openapi`.

use serde::Serialize;
use serde_json::json;

use types::{EnvVar, KeyToPath, ObjectMeta, Volume, VolumeMount};

/// The types that [`typed!`](crate::typed) finds without an import.
pub mod types {
    pub use k8s_openapi::api::{apps::v1::*, batch::v1::*, core::v1::*};
    pub use k8s_openapi::api::{discovery::v1 as discovery, networking::v1::*, policy::v1::*};
    pub use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
    pub use k8s_openapi::apimachinery::pkg::apis::meta::v1::*;
    pub use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
}

/// A struct literal for the types of `k8s-openapi`, in which nearly every field is optional.
///
/// Omitted fields get their defaults, also in nested literals. Values need neither `Some` nor
/// `to_owned`. The compiler checks names and types as in any other literal.
#[macro_export]
macro_rules! typed {
    ($($kind:ident)::+ { $($fields:tt)* }) => {{
        let mut object = $crate::k8s::types::$($kind)::+::default();
        $crate::typed!(@set object $($fields)*);
        object
    }};
    (@set $object:ident $field:ident: $($kind:ident)::+ { $($inner:tt)* } $($rest:tt)*) => {
        $crate::typed!(@set $object $field: $crate::typed!($($kind)::+ { $($inner)* }) $($rest)*);
    };
    (@set $object:ident $field:ident: $value:expr $(, $($rest:tt)*)?) => {
        $object.$field = $crate::k8s::IntoField::into_field($value);
        $crate::typed!(@set $object $($($rest)*)?);
    };
    (@set $object:ident $field:ident $(, $($rest:tt)*)?) => {
        $crate::typed!(@set $object $field: $field $(, $($rest)*)?);
    };
    (@set $object:ident) => {};
}

/// The conversions that [`typed!`](crate::typed) applies to the value of a field.
pub trait IntoField<Field> {
    /// Converts the value.
    fn into_field(self) -> Field;
}

impl<T> IntoField<T> for T {
    fn into_field(self) -> T {
        self
    }
}

impl<T> IntoField<Option<T>> for T {
    fn into_field(self) -> Option<T> {
        Some(self)
    }
}

impl IntoField<String> for &str {
    fn into_field(self) -> String {
        self.to_owned()
    }
}

impl IntoField<Option<String>> for &str {
    fn into_field(self) -> Option<String> {
        Some(self.to_owned())
    }
}

/// The name of an enum's variant in JSON. `k8s-openapi` has strings for enums.
pub fn variant(value: impl Serialize) -> Option<String> {
    json!(value).as_str().map(str::to_owned)
}

/// A copy of a list or map, unless it is empty.
pub fn non_empty<T: Clone + Default + PartialEq>(items: &T) -> Option<T> {
    (*items != T::default()).then(|| items.clone())
}

/// Appends to an optional list.
pub fn push<T>(list: &mut Option<Vec<T>>, item: T) {
    list.get_or_insert_default().push(item);
}

/// Sets a label.
pub fn set_label(metadata: &mut ObjectMeta, key: &str, value: impl Into<String>) {
    let labels = metadata.labels.get_or_insert_default();
    labels.insert(key.to_owned(), value.into());
}

/// Sets an annotation.
pub fn annotate(metadata: &mut ObjectMeta, key: &str, value: impl Into<String>) {
    let annotations = metadata.annotations.get_or_insert_default();
    annotations.insert(key.to_owned(), value.into());
}

/// The value of an annotation, if the object has it.
pub fn annotation<'a>(metadata: &'a ObjectMeta, key: &str) -> Option<&'a str> {
    metadata.annotations.as_ref()?.get(key).map(String::as_str)
}

/// An environment variable with a fixed value.
pub fn variable(name: &str, value: impl Into<String>) -> EnvVar {
    typed! { EnvVar { name, value: Some(value.into()) } }
}

/// An environment variable with the value of a field of the pod.
pub fn field_variable(name: &str, field_path: &str) -> EnvVar {
    let field_ref = typed! { ObjectFieldSelector { field_path } };
    typed! { EnvVar { name, value_from: EnvVarSource { field_ref } } }
}

/// A volume that lives as long as its pod.
pub fn empty_dir(name: &str) -> Volume {
    typed! { Volume { name, empty_dir: Some(Default::default()) } }
}

/// A volume with all files of a ConfigMap.
pub fn config_map_volume(name: &str, config_map: String) -> Volume {
    typed! { Volume { name, config_map: ConfigMapVolumeSource { name: config_map } } }
}

/// A volume with some files of a Secret.
pub fn secret_volume(name: &str, secret_name: String, items: Vec<KeyToPath>) -> Volume {
    typed! { Volume { name, secret: SecretVolumeSource { secret_name, items } } }
}

/// Selects keys of a Secret or ConfigMap as files with the same names.
pub fn files(keys: &[&str]) -> Vec<KeyToPath> {
    let file = |key: &str| typed! { KeyToPath { key, path: key } };
    keys.iter().copied().map(file).collect()
}

/// Mounts a volume for reading.
pub fn read_only_mount(name: &str, mount_path: &str) -> VolumeMount {
    typed! { VolumeMount { name, mount_path, read_only: true } }
}
