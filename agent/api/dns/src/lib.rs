//! DNS server: answers names of nodes and services from the state, and forwards other names to the recursors.
//!
//! `name` parses a question's name, `answer` builds the records, `size` truncates them to fit, and `cache` holds encoded answers;
//! all four are pure. hickory encodes the messages. This crate handles the sockets itself, so that an answer from local state is
//! sent without spawning a task, and so that a simulation can replace them.
//!
//! May use the group `api` and those below it: `node`, `from-consul`, `host`, `cluster`, `data`, `client`, `base`.

mod alias;
mod answer;
mod cache;
mod lookup;
mod name;
mod records;
mod recursor;
mod server;
mod size;

#[cfg(test)]
mod tests;

pub use server::Transport;
pub use server::{BindError, Bound, Server, Settings, bind};
