//! Stores the newest user events that are addressed to this agent, for `/v1/event/list`. Also has the filters that select an
//! event's recipients.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

use agent_acl::{Filtered, Permissions, Resource};
use agent_filter::pattern;
use agent_gossip::UserEvent;
pub use agent_types::event::index_of;

/// Maximum number of stored events. Same as in Consul.
pub const EVENTS_MAX: usize = 256;
/// Maximum size of an event in Serf's encoding, in bytes. Serf's default.
pub const SIZE_MAX: usize = 512;
/// Length of the prefix that Consul adds to event names in Serf.
const SERF_PREFIX: usize = "consul:event:".len();

/// Why a user event is invalid. The messages are Consul's or Serf's.
#[derive(Debug, thiserror::Error)]
pub enum InvalidEvent {
    /// The event has no name.
    #[error("User event missing name")]
    NoName,
    /// The event has a tag filter, but no service filter.
    #[error("Cannot provide tag filter without service filter")]
    TagWithoutService,
    /// A filter is not a valid regular expression.
    #[error("Invalid {filter} filter: {error}")]
    Filter {
        /// `node`, `service` or `tag`.
        filter: &'static str,
        /// The parser's error.
        error: regex_lite::Error,
    },
    /// The name and the content exceed [`SIZE_MAX`].
    #[error("user event exceeds configured limit of {SIZE_MAX} bytes before encoding")]
    TooLarge,
    /// The event exceeds [`SIZE_MAX`] in Serf's encoding.
    #[error("encoded user event exceeds configured limit of {SIZE_MAX} bytes after encoding")]
    TooLargeEncoded,
}

/// Filters that select nodes: regular expressions, empty for all nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Filters<'a> {
    /// Matches the node name.
    pub node: &'a str,
    /// Matches the id of one of the node's services.
    pub service: &'a str,
    /// Matches a tag of that service.
    pub tag: &'a str,
}

impl<'a> Filters<'a> {
    /// The filters of an event.
    pub fn of(event: &'a UserEvent) -> Self {
        Self {
            node: &event.node,
            service: &event.service,
            tag: &event.tag,
        }
    }

    /// Checks that the filters are valid.
    ///
    /// # Errors
    /// The first problem, with Consul's error message.
    pub fn check(self) -> Result<(), InvalidEvent> {
        if !self.tag.is_empty() && self.service.is_empty() {
            return Err(InvalidEvent::TagWithoutService);
        }
        for (filter, text) in [
            ("node", self.node),
            ("service", self.service),
            ("tag", self.tag),
        ] {
            pattern(text).map_err(|error| InvalidEvent::Filter { filter, error })?;
        }
        Ok(())
    }

    /// Whether a node with this name and these services (ids with tags) is selected. Invalid filters select no node.
    pub fn matches<'s>(
        self,
        node: &str,
        services: impl IntoIterator<Item = (&'s str, &'s [String])>,
    ) -> bool {
        let matches =
            |filter: &str, text: &str| pattern(filter).is_ok_and(|regex| regex.is_match(text));
        let has_tag =
            |tags: &[String]| self.tag.is_empty() || tags.iter().any(|tag| matches(self.tag, tag));
        let has_service = || {
            services
                .into_iter()
                .any(|(id, tags)| matches(self.service, id) && has_tag(tags))
        };
        (self.node.is_empty() || matches(self.node, node))
            && (self.service.is_empty() || has_service())
    }
}

/// Checks that an event is valid and not too large.
///
/// # Errors
/// The problem, with Consul's or Serf's error message.
pub fn check(event: &UserEvent) -> Result<(), InvalidEvent> {
    if event.name.is_empty() {
        return Err(InvalidEvent::NoName);
    }
    Filters::of(event).check()?;
    let inner = inner_size(event);
    let name = SERF_PREFIX + event.name.len();
    if name + inner > SIZE_MAX {
        return Err(InvalidEvent::TooLarge);
    }
    // Serf's encoding has a type byte, then a map with the Lamport time (assumed to be of maximum size), the name, Consul's
    // payload, and a flag.
    if 1 + 1 + 6 + 9 + 5 + text_size(name) + 8 + text_size(inner) + 4 > SIZE_MAX {
        return Err(InvalidEvent::TooLargeEncoded);
    }
    Ok(())
}

/// Size of the MessagePack map that Consul passes to Serf. Events have the same size limit as in Consul.
fn inner_size(event: &UserEvent) -> usize {
    let optional = |key: usize, len: usize| match len {
        0 => 0,
        len => 1 + key + text_size(len),
    };
    let id = 3 + text_size(36);
    let filters = [&event.node, &event.service, &event.tag].map(|text| optional(2, text.len()));
    let filters: usize = filters.iter().sum();
    1 + id + 2 + text_size(event.name.len()) + optional(1, event.payload.len()) + filters + 3
}

/// Size of a MessagePack string with this length.
fn text_size(len: usize) -> usize {
    if len < 32 { 1 + len } else { 3 + len }
}

/// The newest events that are addressed to an agent, in the order in which it received them.
#[derive(Debug)]
pub struct Events {
    events: Mutex<VecDeque<Arc<UserEvent>>>,
    count: watch::Sender<u64>,
}

impl Default for Events {
    fn default() -> Self {
        Self {
            events: Mutex::default(),
            count: watch::Sender::new(0),
        }
    }
}

impl Events {
    /// Adds an event that is addressed to this agent.
    pub fn push(&self, event: Arc<UserEvent>) {
        tracing::debug!(target: "agent", "new event: event_name={} event_id={}", event.name, event.id);
        let mut events = self.events.lock();
        if events.len() == EVENTS_MAX {
            events.pop_front();
        }
        events.push_back(event);
        drop(events);
        self.count.send_modify(|count| *count += 1);
    }

    /// The events that the caller may read, oldest first. `name` selects those with that name.
    pub fn list(&self, name: Option<&str>, permissions: &Permissions) -> Filtered<Arc<UserEvent>> {
        let mut events: Vec<_> = self.events.lock().iter().cloned().collect();
        events.retain(|event| name.is_none_or(|name| event.name == name));
        permissions.filter(events, |event| (Resource::Event, &event.name))
    }

    /// Notifies of new events. The value is the number of events so far.
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.count.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filters<'a>(node: &'a str, service: &'a str, tag: &'a str) -> Filters<'a> {
        Filters { node, service, tag }
    }

    #[test]
    fn filters_select_nodes_by_name_service_and_tag() {
        let tags = ["v1".to_owned(), "eu".to_owned()];
        let services = [("web-1", &tags[..]), ("db", &[][..])];
        let is_match = |node, service, tag| filters(node, service, tag).matches("n1", services);
        assert!(is_match("", "", ""));
        assert!(is_match("^n", "", "") && !is_match("^x", "", ""));
        assert!(is_match("", "web", "") && !is_match("", "^web$", ""));
        assert!(is_match("", "web", "^v[0-9]$") && !is_match("", "db", "v1"));
        assert!(!is_match("n1", "web", "us"));
        assert!(!is_match("(", "", ""), "an invalid filter selects no node");
    }

    #[test]
    fn invalid_filters_are_refused() {
        let wrong =
            |node, service, tag| filters(node, service, tag).check().unwrap_err().to_string();
        assert_eq!(
            wrong("", "", "x"),
            "Cannot provide tag filter without service filter"
        );
        assert!(wrong("(", "", "").starts_with("Invalid node filter: "));
        assert!(wrong("", "(", "").starts_with("Invalid service filter: "));
        assert!(wrong("", "x", "(").starts_with("Invalid tag filter: "));
        let large = wrong("((a{99}){99}){9}", "", "");
        assert!(large.contains("size limit"), "{large}");
    }

    #[test]
    fn events_have_serfs_size_limit() {
        let event = |payload: usize| UserEvent {
            name: "deploy".into(),
            payload: vec![0; payload].into(),
            ..UserEvent::default()
        };
        assert_eq!(
            check(&UserEvent::default()).unwrap_err().to_string(),
            "User event missing name"
        );
        check(&event(300)).unwrap();
        let largest = (0..600).filter(|len| check(&event(*len)).is_ok()).max();
        assert!(matches!(largest, Some(380..=430)), "{largest:?}");
        let too_large = check(&event(500)).unwrap_err().to_string();
        assert!(too_large.contains("before encoding"));
    }

    #[test]
    fn event_index_matches_the_index_that_consul_clients_compute() {
        let id = "b54fe110-7af5-cafc-d1fb-afc8ba432b1c".parse().unwrap();
        assert_eq!(index_of(id), 0xb54f_e110_7af5_cafc ^ 0xd1fb_afc8_ba43_2b1c);
    }

    #[test]
    fn only_the_newest_events_are_stored() {
        let events = Events::default();
        let mut watch = events.watch();
        for number in 0..EVENTS_MAX as u64 + 2 {
            events.push(Arc::new(UserEvent {
                ltime: number,
                ..UserEvent::default()
            }));
        }
        let events = events.list(None, &Permissions::unrestricted()).rows;
        assert_eq!((events.len(), events[0].ltime), (EVENTS_MAX, 2));
        assert!(watch.has_changed().unwrap());
        assert_eq!(*watch.borrow_and_update(), EVENTS_MAX as u64 + 2);
    }
}
