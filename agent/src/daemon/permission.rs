//! The remedy when the operating system denies something that an agent needs for its start.

use std::io;

use super::{Error, StartError};
use crate::config::HttpAddress;
use crate::node;

/// What to do if `error` is a denied permission of a process with this user and group.
pub(crate) fn remedy(error: &Error, user: u32, group: u32) -> Option<String> {
    let first: &(dyn std::error::Error + 'static) = match error {
        Error::Io(error) => error,
        error => error,
    };
    let mut causes = std::iter::successors(Some(first), |cause| cause.source());
    let denied = causes.find_map(|cause| cause.downcast_ref::<io::Error>())?;
    if denied.kind() != io::ErrorKind::PermissionDenied {
        return None;
    }
    Some(match is_about_a_port(error) {
        true => {
            "A port below 1024 needs the capability CAP_NET_BIND_SERVICE: in the consul image, \
                 set CONSUL_ALLOW_PRIVILEGED_PORTS and omit --user."
                .to_owned()
        }
        false => format!(
            "The agent runs as user {user} and group {group}: give them access, \
             for example with `chown -R {user}:{group}` on the directory."
        ),
    })
}

fn is_about_a_port(error: &Error) -> bool {
    let Error::Start(error) = error else {
        return false;
    };
    match error {
        StartError::Http(error) | StartError::Grpc(error) => {
            matches!(error.address, HttpAddress::Tcp(_))
        }
        StartError::Dns(_) => true,
        StartError::Node(error) => matches!(
            error,
            node::StartError::Listen { .. }
                | node::StartError::Gossip(agent_gossip::StartError::Bind { .. })
        ),
    }
}

#[cfg(test)]
mod tests {
    use agent_env::text_file;

    use super::*;
    use crate::{config, dns};

    fn unreadable(kind: io::ErrorKind) -> Error {
        let (path, source) = ("a.json".into(), kind.into());
        config::Error::Text(text_file::Error::Read { path, source }).into()
    }

    #[test]
    fn a_denied_file_names_the_user_and_a_denied_port_the_capability() {
        let file = remedy(&unreadable(io::ErrorKind::PermissionDenied), 100, 1000);
        assert!(file.unwrap().contains("`chown -R 100:1000`"));
        let port = StartError::Dns(dns::BindError {
            address: ([127, 0, 0, 1], 53).into(),
            transport: "TCP",
            source: io::ErrorKind::PermissionDenied.into(),
        });
        let port = remedy(&port.into(), 100, 1000);
        assert!(port.unwrap().contains("CAP_NET_BIND_SERVICE"));
        assert_eq!(remedy(&unreadable(io::ErrorKind::NotFound), 0, 0), None);
    }
}
