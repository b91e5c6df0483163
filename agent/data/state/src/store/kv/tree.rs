//! A persistent B+ tree that is ordered by key, and knows the newest index in each subtree.
//!
//! The index of a prefix, and the keys that have changed since an index, are therefore found without visiting the other keys.
//! The shape of a tree depends on the order of its writes, and may differ between servers. No result depends on the shape.

use std::cmp::Ordering;
use std::slice;

use arrayvec::ArrayVec;
use triomphe::Arc;

/// Maximum number of items in a leaf, and of children in a branch. A write copies one node of each level.
const WIDTH: usize = 16;

/// Number of slots that stay in a node that is split by an append, and up to which two nodes are merged. Keys often arrive in
/// ascending order, and would otherwise leave every node half empty.
const FILL: usize = WIDTH * 3 / 4;

/// An item of a [`Tree`].
pub(in crate::store) trait Item: Clone {
    /// The key, which is UTF-8. Bytes sort in the same order as the string.
    fn key_bytes(&self) -> &[u8];

    /// The index of the item's last change.
    fn index(&self) -> u64;
}

/// Items with distinct keys. Clones share their nodes.
#[derive(Clone)]
pub(in crate::store) struct Tree<T> {
    root: Node<T>,
    len: usize,
}

/// An iterator over the items with a prefix, which can skip ahead.
pub(in crate::store) struct Scan<'a, T> {
    root: &'a Node<T>,
    prefix: &'a [u8],
    /// Items with a lower index are left out.
    index_min: u64,
    /// The remaining children of each branch above the current leaf.
    path: Vec<slice::Iter<'a, Subtree<T>>>,
    leaf: slice::Iter<'a, T>,
}

/// All leaves have the same depth. Only the root may be empty.
#[derive(Clone)]
enum Node<T> {
    Leaf(Arc<Slots<T>>),
    Branch(Arc<Slots<Subtree<T>>>),
}

type Slots<T> = ArrayVec<T, WIDTH>;

/// A child of a branch.
#[derive(Clone)]
struct Subtree<T> {
    /// The item with the lowest key.
    first: T,
    /// The highest index of any item.
    newest: u64,
    node: Node<T>,
}

impl<T: Item> Tree<T> {
    pub(in crate::store) fn len(&self) -> usize {
        self.len
    }

    pub(in crate::store) fn get(&self, key: &str) -> Option<T> {
        let key = key.as_bytes();
        let mut node = &self.root;
        loop {
            match node {
                Node::Branch(children) => node = &children[child_for(children, key)].node,
                Node::Leaf(items) => return search(items, key).ok().map(|at| items[at].clone()),
            }
        }
    }

    pub(in crate::store) fn iter(&self) -> impl Iterator<Item = T> {
        self.with_prefix("")
    }

    pub(in crate::store) fn with_prefix<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = T> {
        self.scan(prefix, 0).cloned()
    }

    /// The items with this prefix whose index is at least `index_min`.
    pub(in crate::store) fn scan<'a>(&'a self, prefix: &'a str, index_min: u64) -> Scan<'a, T> {
        let prefix = prefix.as_bytes();
        let mut scan = Scan {
            root: &self.root,
            prefix,
            index_min,
            path: Vec::new(),
            leaf: [].iter(),
        };
        scan.seek(|key| key < prefix);
        scan
    }

    /// The highest index of the items with this prefix.
    pub(super) fn newest(&self, prefix: &str) -> Option<u64> {
        self.root.newest_with(prefix.as_bytes(), false)
    }

    /// Adds an item, or replaces the one with its key.
    pub(super) fn insert(&mut self, item: T) {
        let (replaced, sibling) = self.root.insert(item);
        self.len += usize::from(replaced.is_none());
        if let Some(sibling) = sibling {
            let halves = [self.root.clone(), sibling].map(Subtree::new);
            self.root = Node::Branch(Arc::new(halves.into_iter().collect()));
        }
    }

    pub(super) fn remove(&mut self, key: &str) {
        self.len -= usize::from(self.root.remove(key.as_bytes()));
        while let Node::Branch(children) = &self.root
            && let [only] = &children[..]
        {
            self.root = only.node.clone();
        }
    }
}

impl<T> Default for Tree<T> {
    fn default() -> Self {
        Self {
            root: Node::Leaf(Arc::default()),
            len: 0,
        }
    }
}

impl<T: Item + PartialEq> PartialEq for Tree<T> {
    fn eq(&self, other: &Self) -> bool {
        self.scan("", 0).eq(other.scan("", 0))
    }
}

impl<T: Item> Scan<'_, T> {
    /// Continues after `key`. Call it before the first item is read.
    pub(super) fn start_after(&mut self, key: &str) {
        if key.as_bytes() >= self.prefix {
            self.seek(|other| other <= key.as_bytes());
        }
    }

    /// Skips the remaining keys with `prefix`, which must be a prefix of the last key that was read.
    pub(super) fn skip_prefix(&mut self, prefix: &[u8]) {
        self.seek(|key| is_before_end(key, prefix));
    }

    /// Moves to the first key that is not `is_passed`. The predicate must hold for all keys before that one, and for no later key.
    fn seek(&mut self, is_passed: impl Fn(&[u8]) -> bool) {
        let mut items = self.leaf.as_slice();
        if items.last().is_none_or(|last| is_passed(last.key_bytes())) {
            self.path.clear();
            let mut node = self.root;
            items = loop {
                match node {
                    Node::Leaf(items) => break items,
                    Node::Branch(children) => {
                        let at = count_while(children, &is_passed).saturating_sub(1);
                        self.path.push(children[at + 1..].iter());
                        node = &children[at].node;
                    }
                }
            };
        }
        self.leaf = items[count_while(items, &is_passed)..].iter();
    }
}

impl<'a, T: Item> Iterator for Scan<'a, T> {
    type Item = &'a T;

    fn next(&mut self) -> Option<&'a T> {
        let index_min = self.index_min;
        loop {
            if let Some(item) = self.leaf.find(|item| item.index() >= index_min) {
                return item.key_bytes().starts_with(self.prefix).then_some(item);
            }

            let children = self.path.last_mut()?;
            let next = children.find(|child| child.newest >= index_min);
            match next.map(|child| &child.node) {
                Some(Node::Leaf(items)) => self.leaf = items.iter(),
                Some(Node::Branch(children)) => self.path.push(children.iter()),
                None => self.path.truncate(self.path.len() - 1),
            }
        }
    }
}

impl<T: Item> Node<T> {
    fn len(&self) -> usize {
        match self {
            Self::Leaf(items) => items.len(),
            Self::Branch(children) => children.len(),
        }
    }

    fn first(&self) -> &T {
        match self {
            Self::Leaf(items) => &items[0],
            Self::Branch(children) => &children[0].first,
        }
    }

    /// See [`Tree::newest`]. `ends_inside` tells whether the first key after this node has the prefix.
    fn newest_with(&self, prefix: &[u8], ends_inside: bool) -> Option<u64> {
        let children = match self {
            Self::Branch(children) => children,
            Self::Leaf(items) => {
                let start = count_while(items, |key| key < prefix);
                let end = count_while(items, |key| is_before_end(key, prefix));
                return newest_of(&items[start..end]);
            }
        };

        // Only the first and the last of these children can have keys without the prefix.
        let start = child_for(children, prefix);
        let end = count_while(children, |key| is_before_end(key, prefix));
        let newest = (start..end).filter_map(|at| {
            let child = &children[at];
            let starts_inside = at > start || child.key_bytes().starts_with(prefix);
            let ends_inside = at + 1 < end || (ends_inside && end == children.len());
            if starts_inside && ends_inside {
                Some(child.newest)
            } else {
                child.node.newest_with(prefix, ends_inside)
            }
        });
        newest.max()
    }

    /// Returns the index of the replaced item, and the new right sibling if this node was split.
    fn insert(&mut self, item: T) -> (Option<u64>, Option<Self>) {
        match self {
            Self::Leaf(items) => {
                let items = Arc::make_mut(items);
                match search(items, item.key_bytes()) {
                    Ok(at) => (Some(std::mem::replace(&mut items[at], item).index()), None),
                    Err(at) => (None, insert_or_split(items, at, item).map(Self::Leaf)),
                }
            }
            Self::Branch(children) => {
                let children = Arc::make_mut(children);
                let at = child_for(children, item.key_bytes());
                let child = &mut children[at];
                let index = item.index();
                let (replaced, sibling) = child.node.insert(item);

                if sibling.is_some() || replaced > Some(index) {
                    child.summarize();
                } else {
                    child.first = child.node.first().clone();
                    child.newest = child.newest.max(index);
                }
                let split =
                    sibling.and_then(|node| insert_or_split(children, at + 1, Subtree::new(node)));
                (replaced, split.map(Self::Branch))
            }
        }
    }

    /// Returns whether the key existed. May leave this node empty.
    fn remove(&mut self, key: &[u8]) -> bool {
        let children = match self {
            Self::Branch(children) => Arc::make_mut(children),
            Self::Leaf(items) => {
                let found = search(items, key);
                return found.map(|at| Arc::make_mut(items).remove(at)).is_ok();
            }
        };

        let at = child_for(children, key);
        let existed = children[at].node.remove(key);
        if children[at].node.len() == 0 {
            children.remove(at);
            return existed;
        }

        children[at].summarize();
        let fits =
            |left: &usize| children[*left].node.len() + children[left + 1].node.len() <= FILL;
        let mut pairs = at.saturating_sub(1)..(at + 1).min(children.len() - 1);
        if let Some(left) = pairs.find(fits) {
            let right = children.remove(left + 1);
            children[left].append(&right);
        }
        existed
    }
}

impl<T: Item> Subtree<T> {
    fn new(node: Node<T>) -> Self {
        let mut subtree = Self {
            first: node.first().clone(),
            newest: 0,
            node,
        };
        subtree.summarize();
        subtree
    }

    /// Updates the other fields after a change of the node.
    fn summarize(&mut self) {
        let newest = match &self.node {
            Node::Leaf(items) => newest_of(items),
            Node::Branch(children) => newest_of(children),
        };
        self.newest = newest.unwrap_or(0);
        self.first = self.node.first().clone();
    }

    /// Adds the content of the right sibling.
    fn append(&mut self, right: &Self) {
        self.newest = self.newest.max(right.newest);
        match (&mut self.node, &right.node) {
            (Node::Leaf(own), Node::Leaf(more)) => Arc::make_mut(own).extend(more.iter().cloned()),
            (Node::Branch(own), Node::Branch(more)) => {
                Arc::make_mut(own).extend(more.iter().cloned());
            }
            _ => unreachable!("siblings have the same depth"),
        }
    }
}

impl<T: Item> Item for Subtree<T> {
    fn key_bytes(&self) -> &[u8] {
        self.first.key_bytes()
    }

    fn index(&self) -> u64 {
        self.newest
    }
}

/// Lets tests measure the work of a query. Does nothing in the agent.
#[inline(always)]
pub(super) fn count_visit() {
    #[cfg(test)]
    tests::VISITS.set(tests::VISITS.get() + 1);
}

/// Whether `key` has the prefix, or sorts before all keys that have it.
fn is_before_end(key: &[u8], prefix: &[u8]) -> bool {
    key[..key.len().min(prefix.len())] <= *prefix
}

/// As [`slice::binary_search`]. The standard searches avoid branches at the price of more comparisons, with which a lookup takes
/// a third more instructions.
fn search_by<T: Item>(slots: &[T], compare: impl Fn(&[u8]) -> Ordering) -> Result<usize, usize> {
    let (mut start, mut end) = (0, slots.len());
    while start < end {
        let middle = start.midpoint(end);
        match compare(slots[middle].key_bytes()) {
            Ordering::Less => start = middle + 1,
            Ordering::Equal => return Ok(middle),
            Ordering::Greater => end = middle,
        }
    }
    Err(start)
}

fn search<T: Item>(slots: &[T], key: &[u8]) -> Result<usize, usize> {
    search_by(slots, |other| other.cmp(key))
}

/// The number of leading slots whose keys satisfy the predicate.
fn count_while<T: Item>(slots: &[T], predicate: impl Fn(&[u8]) -> bool) -> usize {
    let side = |key: &[u8]| {
        if predicate(key) {
            Ordering::Less
        } else {
            Ordering::Greater
        }
    };
    let (Ok(count) | Err(count)) = search_by(slots, side);
    count
}

/// The position of the child that has the key, or would get it.
fn child_for<T: Item>(children: &[Subtree<T>], key: &[u8]) -> usize {
    count_while(&children[1..], |first| first <= key)
}

fn newest_of<T: Item>(slots: &[T]) -> Option<u64> {
    slots.iter().map(Item::index).max()
}

/// Inserts a slot. If the node is full, moves its upper part into a new node, and returns that node.
fn insert_or_split<T>(slots: &mut Slots<T>, at: usize, slot: T) -> Option<Arc<Slots<T>>> {
    if !slots.is_full() {
        slots.insert(at, slot);
        return None;
    }

    let kept = if at == WIDTH { FILL } else { WIDTH / 2 };
    let mut upper: Slots<T> = slots.drain(kept..).collect();
    match at.checked_sub(kept) {
        Some(at) => upper.insert(at, slot),
        None => slots.insert(at, slot),
    }
    Some(Arc::new(upper))
}

#[cfg(test)]
pub(super) mod tests;
