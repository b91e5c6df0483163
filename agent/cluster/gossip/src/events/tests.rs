use foca::State;

use super::super::Tags;
use super::super::record::Record;
use super::*;

const NOW: Duration = Duration::from_secs(1000);

fn identity(id: u128, name: &str, generation: u64) -> Identity {
    Identity::new(
        Uuid::from_u128(id),
        name,
        format!("127.0.0.{id}:8301").parse().unwrap(),
        generation,
    )
}

fn record(generation: u64, version: u64) -> Record {
    Record {
        generation,
        version,
        tags: Tags::from([("version".to_owned(), version.to_string())]),
    }
}

/// A member view with its metadata. Its methods return the resulting events as text.
struct Fixture {
    view: MemberView,
    metadata: MemberMetadata,
    /// The member list as rebuilt from the events alone.
    rebuilt: BTreeMap<Uuid, Arc<Member>>,
}

impl Fixture {
    fn new() -> Self {
        Self {
            view: MemberView::new(),
            metadata: MemberMetadata::new(Uuid::from_u128(99)),
            rebuilt: BTreeMap::new(),
        }
    }

    fn refresh(&mut self, who: &Identity) -> Vec<String> {
        let events = self.view.refresh(who.id, &self.metadata);
        for event in &events {
            match event {
                Event::Reaped(member) => self.rebuilt.remove(&member.id),
                _ => (self.rebuilt).insert(event.member().id, event.member().clone()),
            };
        }
        let rebuilt = MemberList::from_iter(self.rebuilt.values().cloned());
        assert_eq!(rebuilt.to_vec(), self.view.list().to_vec());
        events
            .iter()
            .map(|event| {
                let text = format!("{event:?}");
                let kind = text.split('(').next().unwrap();
                format!("{kind} {}", event.member().id.as_u128())
            })
            .collect()
    }

    fn up(&mut self, who: &Identity) -> Vec<String> {
        self.view.up(who, NOW);
        self.refresh(who)
    }

    fn down(&mut self, who: &Identity) -> Vec<String> {
        self.view.down(who, NOW);
        self.refresh(who)
    }

    fn learn_intent(&mut self, who: &Identity, intent: Intent) -> Vec<String> {
        self.metadata.learn_intent(who.id, who.generation, intent);
        self.refresh(who)
    }

    fn learn_record(&mut self, who: &Identity, version: u64) -> Vec<String> {
        self.metadata
            .learn_record(who.id, record(who.generation, version));
        self.refresh(who)
    }

    /// A view with one living member.
    fn with_member(who: &Identity) -> Self {
        let mut fixture = Self::new();
        fixture.learn_record(who, 0);
        fixture.up(who);
        fixture
    }

    fn status(&self, who: &Identity) -> Option<Status> {
        self.view.member(who.id).map(|member| member.status)
    }
}

#[test]
fn member_is_listed_once_its_record_is_known() {
    let b = identity(2, "B", 1);
    let mut fixture = Fixture::new();
    assert!(fixture.up(&b).is_empty());
    assert_eq!(fixture.learn_record(&b, 0), ["Joined 2"]);
    assert!(fixture.refresh(&b).is_empty(), "nothing changed since");
    assert_eq!(fixture.learn_record(&b, 1), ["Updated 2"]);
}

#[test]
fn dead_member_has_status_left_if_it_announced_its_leave_and_failed_otherwise() {
    let b = identity(2, "B", 1);
    let mut fixture = Fixture::with_member(&b);
    assert_eq!(fixture.down(&b), ["Failed 2"]);

    let mut fixture = Fixture::with_member(&b);
    assert_eq!(fixture.learn_intent(&b, Intent::Leaving), ["Leaving 2"]);
    assert_eq!(fixture.learn_intent(&b, Intent::Left), ["Left 2"]);
    assert!(fixture.down(&b).is_empty());

    let mut fixture = Fixture::with_member(&b);
    fixture.learn_intent(&b, Intent::Leaving);
    assert_eq!(fixture.down(&b), ["Left 2"], "its last message was lost");
}

#[test]
fn force_leave_affects_only_dead_members() {
    let b = identity(2, "B", 1);
    let mut fixture = Fixture::with_member(&b);
    assert!(fixture.learn_intent(&b, Intent::Forced).is_empty());
    assert_eq!(fixture.down(&b), ["Left 2"]);
    assert_eq!(fixture.learn_intent(&b, Intent::Forgotten), ["Reaped 2"]);
    assert_eq!(fixture.status(&b), None);
}

#[test]
fn restarted_member_is_listed_once_its_new_record_is_known() {
    let old = identity(2, "B", 1);
    let new = identity(2, "B", 2);
    let mut fixture = Fixture::with_member(&old);
    fixture.learn_intent(&old, Intent::Left);
    fixture.down(&old);
    assert!(fixture.up(&new).is_empty());
    assert_eq!(fixture.status(&old), Some(Status::Left));
    assert_eq!(fixture.learn_record(&new, 0), ["Joined 2"]);
}

#[test]
fn restart_without_a_detected_failure_is_an_update_event() {
    let old = identity(2, "B", 1);
    let new = Identity::new(
        Uuid::from_u128(2),
        "B",
        "127.0.0.77:8301".parse().unwrap(),
        2,
    );
    let mut fixture = Fixture::with_member(&old);
    fixture.view.renamed(&new);
    assert!(fixture.refresh(&new).is_empty());
    assert_eq!(fixture.learn_record(&new, 0), ["Updated 2"]);
    assert_eq!(fixture.view.member(new.id).unwrap().addr, new.addr);
}

#[test]
fn member_keeps_its_name_against_a_newcomer_until_it_fails() {
    let first = identity(2, "B", 1);
    let second = identity(3, "b", 1);
    let mut fixture = Fixture::with_member(&first);
    fixture.learn_record(&second, 0);
    assert!(fixture.up(&second).is_empty());
    assert_eq!(fixture.down(&first), ["Failed 2", "Reaped 2", "Joined 3"]);
    assert!(
        fixture.up(&first).is_empty(),
        "the other member has the name now"
    );
    assert_eq!(fixture.view.by_name("B").unwrap().id, second.id);
    assert_eq!(fixture.view.list().len(), 1);
}

#[test]
fn dead_member_learnt_from_another_node_is_listed_with_its_time_since_death() {
    let b = identity(2, "B", 1);
    let mut fixture = Fixture::new();
    fixture.view.learn_down(&b, Duration::from_secs(60), NOW);
    assert_eq!(fixture.learn_record(&b, 0), ["Failed 2"]);
    assert_eq!(
        fixture.view.down_for(b.id, NOW + Duration::from_secs(1)),
        Duration::from_secs(61)
    );
    let expired = fixture.view.expired(Duration::from_secs(60), NOW);
    assert_eq!(expired, std::slice::from_ref(&b));
    fixture.view.forget(b.id);
    assert_eq!(fixture.refresh(&b), ["Reaped 2"]);
}

fn entry(who: &Identity, state: State) -> Entry {
    Entry {
        member: foca::Member::new(who.clone(), 0, state),
        down_for: Duration::ZERO,
        intent: None,
        record: None,
    }
}

#[test]
fn names_collide_only_if_both_members_are_alive_at_different_addresses() {
    let a = identity(1, "A", 1);
    let b = identity(2, "B", 1);
    let newcomer = identity(3, "C", 1);
    let other_b = identity(4, "b", 1);
    let mut fixture = Fixture::with_member(&a);
    fixture.learn_record(&b, 0);
    fixture.up(&b);
    let ours = |name: &str| fixture.view.living_named(name);
    let check = |theirs: &[Entry]| collision(ours, &newcomer, theirs);
    assert_eq!(check(&[entry(&newcomer, State::Alive)]), None);
    let reason = check(&[entry(&other_b, State::Suspect)])
        .unwrap()
        .to_string();
    assert!(reason.contains(&b.id.to_string()) && reason.contains("127.0.0.2:8301"));
    assert_eq!(check(&[entry(&other_b, State::Down)]), None);
    assert_eq!(check(&[entry(&b, State::Alive)]), None, "the same node");
    let left = Entry {
        intent: Some((1, Intent::Left)),
        ..entry(&other_b, State::Alive)
    };
    assert_eq!(check(&[left]), None);
    let replacement = Identity::new(Uuid::from_u128(5), "B", b.addr, 1);
    assert_eq!(collision(ours, &replacement, &[]), None);
}
