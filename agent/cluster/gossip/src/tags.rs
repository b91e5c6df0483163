//! The tags of a member. Their representation is compact, because every member stores the tags of all others.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The tag with the node id. It is stored separately, because all other tags are the same for most members.
const ID: &str = "id";

/// Tags of a member, by name: role, dc, id, port, bootstrap, expect, cluster and so on.
///
/// Clones share their memory. Tags are stored in several places and rarely change.
#[derive(Clone, PartialEq, Eq)]
pub struct Tags {
    /// All tags, with an empty value for [`ID`].
    packed: Arc<Packed>,
    id: Option<Arc<str>>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Packed {
    /// Name, value, name, value and so on, sorted by name.
    text: Box<str>,
    /// End offset of each name and value in `text`.
    ends: Box<[u32]>,
}

/// Lets the tags of different members share their memory.
#[derive(Default)]
pub(crate) struct TagInterner(BTreeSet<Arc<Packed>>);

impl TagInterner {
    /// Makes `tags` share the memory of previously interned tags that differ only in the node id.
    pub(crate) fn intern(&mut self, tags: &mut Tags) {
        match self.0.get(&tags.packed) {
            Some(known) => tags.packed = known.clone(),
            None => drop(self.0.insert(tags.packed.clone())),
        }
    }

    /// Frees the interned tags that are no longer in use.
    pub(crate) fn prune(&mut self) {
        self.0.retain(|packed| Arc::strong_count(packed) > 1);
    }
}

impl Tags {
    /// No tags.
    pub fn new() -> Self {
        std::iter::empty::<(&str, &str)>().collect()
    }

    /// Number of tags.
    pub fn len(&self) -> usize {
        self.packed.ends.len() / 2
    }

    /// Whether there are no tags.
    pub fn is_empty(&self) -> bool {
        self.packed.ends.is_empty()
    }

    /// The value of a tag.
    pub fn get(&self, name: &str) -> Option<&str> {
        // A linear search, because there are few tags.
        let found = self.iter().find(|(other, _)| *other == name);
        found.map(|(_, value)| value)
    }

    /// Whether there is a tag with this name.
    pub fn contains_key(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// Names and values, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        let Packed { text, ends } = &*self.packed;
        let mut begin = 0;
        ends.as_chunks().0.iter().map(move |&[middle, end]| {
            let middle = middle as usize;
            let end = end as usize;
            let name = &text[begin..middle];
            let value = &text[middle..end];
            begin = end;
            let id = if name == ID { self.id.as_deref() } else { None };
            (name, id.unwrap_or(value))
        })
    }

    /// Whether both share their interned memory, and so differ at most in the node id. This is a pointer comparison, and much
    /// cheaper than `==`.
    pub(crate) fn is_shared_with(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.packed, &other.packed)
    }

    /// Sets a tag.
    pub fn insert(&mut self, name: impl Into<String>, value: impl Into<String>) {
        let mut all = self.to_map();
        all.insert(name.into(), value.into());
        *self = all.into_iter().collect();
    }

    /// The tags as a map, as in JSON.
    pub fn to_map(&self) -> BTreeMap<String, String> {
        let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        self.iter().map(owned).collect()
    }
}

impl Default for Tags {
    fn default() -> Self {
        Self::new()
    }
}

impl<N: AsRef<str> + Ord, V: AsRef<str>> FromIterator<(N, V)> for Tags {
    /// If a name occurs more than once, the last value is used.
    fn from_iter<I: IntoIterator<Item = (N, V)>>(pairs: I) -> Self {
        let sorted: BTreeMap<N, V> = pairs.into_iter().collect();
        let mut text = String::new();
        let mut ends = Vec::with_capacity(2 * sorted.len());
        let mut id = None;
        for (name, value) in &sorted {
            let name = name.as_ref();
            let mut value = value.as_ref();
            if name == ID {
                id = Some(std::mem::take(&mut value).into());
            }
            for part in [name, value] {
                // The offsets fit in a `u32`: `codec::tags_fit` limits this node's own tags, and the frame size limits those of
                // others.
                text.push_str(part);
                ends.push(u32::try_from(text.len()).unwrap_or(u32::MAX));
            }
        }
        let text = text.into();
        let ends = ends.into();
        let packed = Arc::new(Packed { text, ends });
        Self { packed, id }
    }
}

impl<N: AsRef<str> + Ord, V: AsRef<str>, const COUNT: usize> From<[(N, V); COUNT]> for Tags {
    fn from(pairs: [(N, V); COUNT]) -> Self {
        pairs.into_iter().collect()
    }
}

impl fmt::Debug for Tags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl Serialize for Tags {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}

impl<'de> Deserialize<'de> for Tags {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let map = BTreeMap::<String, String>::deserialize(deserializer)?;
        Ok(map.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn tags_that_differ_only_in_the_node_id_share_their_memory() {
        let mut interner = TagInterner::default();
        let mut all = ["1", "2"].map(|id| Tags::from([("id", id), ("role", "node")]));
        all.iter_mut().for_each(|tags| interner.intern(tags));
        assert!(all[0].is_shared_with(&all[1]));
        assert_eq!(
            all.each_ref().map(|tags| tags.get("id")),
            [Some("1"), Some("2")]
        );
        drop(all);
        interner.prune();
        assert!(interner.0.is_empty());
    }

    proptest! {
        #[test]
        fn tags_behave_and_serialize_like_a_map(
            map in proptest::collection::btree_map("id|.{0,5}", ".{0,5}", 0..6),
            name in ".{0,5}",
        ) {
            let tags: Tags = map.clone().into_iter().collect();
            prop_assert_eq!(tags.len(), map.len());
            prop_assert_eq!(tags.is_empty(), map.is_empty());
            prop_assert_eq!(tags.to_map(), map.clone());
            prop_assert_eq!(tags.get(&name), map.get(&name).map(String::as_str));
            prop_assert!(map.iter().all(|(name, value)| tags.get(name) == Some(value)));

            let json = serde_json::to_string(&tags).expect("text");
            prop_assert_eq!(&json, &serde_json::to_string(&map).expect("text"));
            prop_assert_eq!(&serde_json::from_str::<Tags>(&json).expect("a map"), &tags);
            let bytes = postcard::to_vec(&tags).expect("bytes");
            prop_assert_eq!(&bytes, &postcard::to_vec(&map).expect("bytes"));

            let mut changed = tags.clone();
            let mut expected = map;
            changed.insert(name.clone(), "new");
            expected.insert(name, "new".to_owned());
            prop_assert_eq!(changed.to_map(), expected);
        }
    }
}
