//! The types of fields that must be written back exactly as they were given.

use std::fmt;
use std::marker::PhantomData;
use std::ops::{Deref, DerefMut};

use indexmap::IndexMap;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Number;

/// A block that may be absent, which is not the same as empty. The fields of an absent block read as unset.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(transparent)]
pub struct Block<T>(Option<Box<T>>);

/// A struct that can be a [`Block`].
pub trait BlockFields: 'static {
    /// A value without any field set.
    fn unset() -> &'static Self;
}

/// Implements [`BlockFields`]. A generic function cannot have a `static` for each type.
macro_rules! blocks {
    ($($name:ident),*) => {$(
        impl $crate::model::BlockFields for $name {
            fn unset() -> &'static Self {
                static UNSET: std::sync::LazyLock<$name> = std::sync::LazyLock::new($name::default);
                &UNSET
            }
        }
    )*};
}
pub(crate) use blocks;

/// A list that is written as `null` if it was not given, as Go does. Such a list equals an empty one.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub struct List<T>(Option<Vec<T>>);

/// A map with user-defined keys, in the given order. It is written as `null` if it was not given.
#[derive(Debug, Clone)]
pub struct Map<T>(Option<Box<IndexMap<String, T>>>);

/// A number that keeps its form, such as `50` or `50.0`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Float(Number);

/// A point in time (RFC 3339), which is stored as given.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Timestamp(pub String);

impl<T> Block<T> {
    /// The block, if it is present.
    pub fn get(&self) -> Option<&T> {
        self.0.as_deref()
    }

    pub fn get_mut(&mut self) -> Option<&mut T> {
        self.0.as_deref_mut()
    }

    pub fn is_set(&self) -> bool {
        self.0.is_some()
    }
}

impl<T> From<T> for Block<T> {
    fn from(fields: T) -> Self {
        Self(Some(Box::new(fields)))
    }
}

impl<T: BlockFields> Deref for Block<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.get().unwrap_or_else(|| T::unset())
    }
}

impl<T: BlockFields + Serialize> Serialize for Block<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        T::serialize(self, serializer)
    }
}

impl<T> List<T> {
    /// The items, for adding and removing. The list then counts as given.
    pub fn edit(&mut self) -> &mut Vec<T> {
        self.0.get_or_insert_default()
    }
}

impl<T> Default for List<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T: PartialEq> PartialEq for List<T> {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl<T> From<Vec<T>> for List<T> {
    fn from(items: Vec<T>) -> Self {
        Self(Some(items))
    }
}

impl<T> Deref for List<T> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        self.0.as_deref().unwrap_or_default()
    }
}

impl<T> DerefMut for List<T> {
    fn deref_mut(&mut self) -> &mut [T] {
        self.0.as_deref_mut().unwrap_or_default()
    }
}

impl<'a, T> IntoIterator for &'a List<T> {
    type Item = &'a T;
    type IntoIter = std::slice::Iter<'a, T>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<T> Map<T> {
    pub fn get(&self, key: &str) -> Option<&T> {
        self.0.as_ref()?.get(key)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&String, &T)> {
        self.0.iter().flat_map(|map| map.iter())
    }

    pub fn values(&self) -> impl Iterator<Item = &T> {
        self.iter().map(|(_, value)| value)
    }

    pub fn len(&self) -> usize {
        self.0.as_ref().map_or(0, |map| map.len())
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl<T> Default for Map<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T: PartialEq> PartialEq for Map<T> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

/// A repeated key keeps its first position and gets its last value.
impl<T> FromIterator<(String, T)> for Map<T> {
    fn from_iter<I: IntoIterator<Item = (String, T)>>(pairs: I) -> Self {
        Self(Some(Box::new(pairs.into_iter().collect())))
    }
}

impl<T: Serialize> Serialize for Map<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.0 {
            Some(map) => serializer.collect_map(map.iter()),
            None => serializer.serialize_none(),
        }
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Map<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_newtype_struct("Map", MapVisitor(PhantomData))
    }
}

struct MapVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for MapVisitor<T> {
    type Value = Map<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_none<E>(self) -> Result<Map<T>, E> {
        Ok(Map::default())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Map<T>, A::Error> {
        std::iter::from_fn(|| access.next_entry().transpose()).collect()
    }
}

impl Float {
    pub fn get(&self) -> f64 {
        self.0.as_f64().unwrap_or_default()
    }
}

impl Default for Float {
    fn default() -> Self {
        Self(0.into())
    }
}
