//! The member list as readers see it. Does no I/O.

use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdMap;
use uuid::Uuid;

use super::affiliation::{CLUSTER, is_server};
use super::identity::fold;
use super::{Member, Status};

/// A snapshot of the members of a pool. Cloning and updating it is cheap for any number of members.
#[derive(Clone, Default)]
pub struct MemberList {
    by_id: OrdMap<Uuid, Arc<Member>>,
    /// By name in lower case.
    by_name: OrdMap<(Arc<str>, Uuid), Arc<Member>>,
    /// Sorted by name. Replaced only if a server has changed.
    servers: Arc<[Arc<Member>]>,
    /// Number of members in each [`Status`].
    counts: [usize; 4],
}

impl MemberList {
    /// Number of members, in any status.
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Whether there is no member.
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Number of members with this status.
    pub fn count(&self, status: Status) -> usize {
        self.counts[position(status)]
    }

    /// The member with this node id.
    pub fn get(&self, id: Uuid) -> Option<&Arc<Member>> {
        self.by_id.get(&id)
    }

    /// The members with this name, ignoring case: one that is alive, or several that are not.
    pub fn named(&self, name: &str) -> impl Iterator<Item = &Arc<Member>> + use<'_> {
        let name: Arc<str> = fold(name).into();
        let range = (name.clone(), Uuid::nil())..=(name, Uuid::max());
        self.by_name.range(range).map(|(_, member)| member)
    }

    /// The names after `name`, in lower case and ascending.
    pub fn names_after(&self, name: &str) -> impl Iterator<Item = &str> + use<'_> {
        let after = Bound::Excluded((Arc::<str>::from(name), Uuid::max()));
        let entries = self.by_name.range((after, Bound::Unbounded));
        entries.map(|((name, _), _)| &**name)
    }

    /// All members, in no particular order.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Member>> {
        self.by_name.values()
    }

    /// All members, sorted by name.
    pub fn to_vec(&self) -> Vec<Arc<Member>> {
        sorted(self.iter().cloned().collect())
    }

    /// The servers, sorted by name.
    pub fn servers(&self) -> &Arc<[Arc<Member>]> {
        &self.servers
    }

    /// The servers, plus the members with these node ids, sorted by name. The ids let callers include Raft peers that now run as
    /// clients.
    pub fn servers_and(&self, ids: impl Iterator<Item = Uuid>) -> Vec<Arc<Member>> {
        let others = ids.filter_map(|id| self.get(id));
        let mut all = sorted(self.servers.iter().chain(others).cloned().collect());
        all.dedup_by_key(|member| member.id);
        all
    }

    /// Adds or replaces a member, and returns the old one. `name` is its name, in an allocation that can be shared.
    pub(crate) fn insert(&mut self, member: Arc<Member>, name: &Arc<str>) -> Option<Arc<Member>> {
        let old = self.remove(member.id);
        let folded = fold(&member.name);
        let folded = if *folded == **name {
            name.clone()
        } else {
            folded.into()
        };
        if counts_as_server(&member) {
            let servers = self.servers.iter().chain([&member]);
            self.servers = sorted(servers.cloned().collect()).into();
        }
        self.counts[position(member.status)] += 1;
        self.by_name.insert((folded, member.id), member.clone());
        self.by_id.insert(member.id, member);
        old
    }

    /// Removes a member, and returns it.
    pub(crate) fn remove(&mut self, id: Uuid) -> Option<Arc<Member>> {
        self.get(id)?;
        let old = self.by_id.remove(&id)?;
        self.by_name.remove(&(Arc::from(fold(&old.name)), id));
        self.counts[position(old.status)] -= 1;
        if counts_as_server(&old) {
            let others = self.servers.iter().filter(|server| server.id != id);
            self.servers = others.cloned().collect();
        }
        Some(old)
    }
}

impl FromIterator<Arc<Member>> for MemberList {
    fn from_iter<I: IntoIterator<Item = Arc<Member>>>(members: I) -> Self {
        let mut list = Self::default();
        for member in members {
            let name = member.name.as_str().into();
            list.insert(member, &name);
        }
        list
    }
}

fn position(status: Status) -> usize {
    status as usize - 1
}

fn counts_as_server(member: &Member) -> bool {
    is_server(&member.tags) || member.tags.contains_key(CLUSTER)
}

fn sorted(mut members: Vec<Arc<Member>>) -> Vec<Arc<Member>> {
    members.sort_by(|a, b| (&a.name, a.id).cmp(&(&b.name, b.id)));
    members
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Tags;

    fn member(id: u128, name: &str, role: &str, status: Status) -> Arc<Member> {
        Arc::new(Member {
            name: name.to_owned(),
            id: Uuid::from_u128(id),
            addr: ([127, 0, 0, 1], 8301).into(),
            generation: 1,
            status,
            tags: Tags::from([("role", role)]),
        })
    }

    #[test]
    fn all_lookups_reflect_a_change_of_a_members_name_role_and_status() {
        let names =
            |members: &[Arc<Member>]| Vec::from_iter(members.iter().map(|m| m.name.clone()));
        let list = MemberList::from_iter([
            member(1, "a", "consul", Status::Alive),
            member(2, "B", "consul", Status::Alive),
            member(3, "c", "node", Status::Alive),
            member(1, "D", "node", Status::Failed),
        ]);
        assert_eq!(names(&list.to_vec()), ["B", "D", "c"]);
        assert_eq!(Vec::from_iter(list.names_after("b")), ["c", "d"]);
        assert_eq!(list.named("a").count(), 0);
        assert_eq!(list.named("d").count(), 1);
        assert_eq!(
            (list.count(Status::Alive), list.count(Status::Failed)),
            (2, 1)
        );
        assert_eq!(names(list.servers()), ["B"]);
        let peers = [1, 2, 9].map(Uuid::from_u128);
        assert_eq!(names(&list.servers_and(peers.into_iter())), ["B", "D"]);
    }
}
