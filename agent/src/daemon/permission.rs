//! Suggests a remedy for permission errors at startup.

use agent_env::startup::permission_remedy;

use super::{Error, StartError};
use agent_config::HttpAddress;
use agent_node as node;

const PORT_REMEDY: &str = "A port below 1024 needs the capability CAP_NET_BIND_SERVICE: in the consul image, \
    set CONSUL_ALLOW_PRIVILEGED_PORTS and omit --user.";

/// Returns a suggested remedy if `error` is a permission error.
pub(crate) fn remedy(error: &Error) -> Option<String> {
    let file_remedy = match error {
        Error::Io(error) => permission_remedy(error),
        error => permission_remedy(error),
    }?;
    if is_about_a_port(error) {
        return Some(PORT_REMEDY.to_owned());
    }
    Some(file_remedy)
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
    use std::io;

    use agent_env::text_file;
    use rustix::process::{getegid, geteuid};

    use super::*;
    use agent_config as config;
    use agent_dns as dns;

    fn unreadable(kind: io::ErrorKind) -> Error {
        let path = "a.json".into();
        let source = kind.into();
        config::Error::Text(text_file::Error::Read { path, source }).into()
    }

    #[test]
    fn permission_error_suggests_chown_for_a_file_and_a_capability_for_a_port() {
        let file = remedy(&unreadable(io::ErrorKind::PermissionDenied));
        let chown = format!("`chown -R {}:{}`", geteuid().as_raw(), getegid().as_raw());
        assert!(file.unwrap().contains(&chown));
        let port = StartError::Dns(dns::BindError {
            address: ([127, 0, 0, 1], 53).into(),
            transport: "TCP",
            source: io::ErrorKind::PermissionDenied.into(),
        });
        let port = remedy(&port.into());
        assert!(port.unwrap().contains("CAP_NET_BIND_SERVICE"));
        assert_eq!(remedy(&unreadable(io::ErrorKind::NotFound)), None);
    }
}
