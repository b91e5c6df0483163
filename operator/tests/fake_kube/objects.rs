//! The objects that the API server stores.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use serde_json::Value;

/// Objects by plural and name. Earlier states and forks share everything that has not changed.
#[derive(Clone, Default)]
pub(crate) struct Objects(Arc<BTreeMap<String, Arc<ByName>>>);

type ByName = BTreeMap<String, Arc<Object>>;

/// A stored object, and values that are derived from it once per change.
#[derive(Clone, Default)]
pub(crate) struct Object {
    value: Value,
    derived: Derived,
}

#[derive(Clone, Default)]
struct Derived {
    text: OnceLock<String>,
    untyped_text: OnceLock<String>,
    template_hash: OnceLock<String>,
}

impl Objects {
    pub(crate) fn get(&self, plural: &str, name: &str) -> Option<&Arc<Object>> {
        self.0.get(plural)?.get(name)
    }

    /// The objects of one kind, by name.
    pub(crate) fn of(&self, plural: &str) -> &ByName {
        static EMPTY: ByName = BTreeMap::new();
        self.0.get(plural).map_or(&EMPTY, Arc::as_ref)
    }

    /// All objects, each with its plural and name.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &str, &Arc<Object>)> {
        self.0.iter().flat_map(|(plural, objects)| {
            objects
                .iter()
                .map(move |(name, object)| (plural.as_str(), name.as_str(), object))
        })
    }

    /// The plurals of the kinds in which an object was created, changed or deleted. A plural may occur twice.
    pub(crate) fn changed_kinds<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = &'a str> {
        let plurals = self.0.keys().chain(before.0.keys()).map(String::as_str);
        plurals.filter(|plural| self.of(plural) != before.of(plural))
    }

    /// Stores an object as it is.
    pub(crate) fn insert(&mut self, plural: &str, name: &str, value: Value) {
        let derived = Derived::default();
        self.of_mut(plural)
            .insert(name.to_owned(), Arc::new(Object { value, derived }));
    }

    pub(crate) fn get_mut(&mut self, plural: &str, name: &str) -> Option<&mut Value> {
        self.get(plural, name)?;
        let object = Arc::make_mut(self.of_mut(plural).get_mut(name)?);
        object.derived = Derived::default();
        Some(&mut object.value)
    }

    pub(crate) fn remove(&mut self, plural: &str, name: &str) -> Option<Value> {
        self.get(plural, name)?;
        let object = self.of_mut(plural).remove(name)?;
        Some(Arc::unwrap_or_clone(object).value)
    }

    /// Keeps the objects for which `keeps` returns true, given the plural and the object.
    pub(crate) fn retain(&mut self, mut keeps: impl FnMut(&str, &Value) -> bool) {
        for (plural, objects) in Arc::make_mut(&mut self.0) {
            Arc::make_mut(objects).retain(|_, object| keeps(plural, object));
        }
    }

    fn of_mut(&mut self, plural: &str) -> &mut ByName {
        let kinds = Arc::make_mut(&mut self.0);
        Arc::make_mut(kinds.entry(plural.to_owned()).or_default())
    }
}

impl Object {
    /// The object as JSON.
    pub(crate) fn text(&self) -> &str {
        self.derived.text.get_or_init(|| self.value.to_string())
    }

    /// The object as JSON, without `kind` and `apiVersion`.
    pub(super) fn untyped_text(&self) -> &str {
        self.derived.untyped_text.get_or_init(|| {
            let fields = self.value.as_object().unwrap().iter();
            let fields: Vec<_> = fields
                .filter(|(key, _)| !matches!(key.as_str(), "kind" | "apiVersion"))
                .map(|(key, value)| format!("\"{key}\":{value}"))
                .collect();
            format!("{{{}}}", fields.join(","))
        })
    }

    /// The hash of a workload's pod template. It does not depend on the order of the fields.
    pub(super) fn template_hash(&self) -> &str {
        self.derived.template_hash.get_or_init(|| {
            let mut template = self.value["spec"]["template"].clone();
            template.sort_all_objects();
            let mut hasher = DefaultHasher::new();
            template.to_string().hash(&mut hasher);
            format!("{:x}", hasher.finish())
        })
    }
}

impl Deref for Object {
    type Target = Value;

    fn deref(&self) -> &Value {
        &self.value
    }
}

impl PartialEq for Object {
    fn eq(&self, other: &Self) -> bool {
        self.value == other.value
    }
}

// With `Eq`, an `Arc` compares the pointers first, so shared objects are not traversed.
impl Eq for Object {}
