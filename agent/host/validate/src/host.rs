//! Checks the paths, listeners, services and checks of a configuration.

use std::net::SocketAddr;
use std::path::PathBuf;

use agent_config::service_definition::{CheckDefinition, RawDefinition};
use agent_config::{Config, HttpAddress};
use agent_local as local;

/// Why an agent with a valid configuration would not start on this machine.
#[derive(Debug, thiserror::Error)]
pub enum HostError {
    /// The data directory, or one of its parents, is a file.
    #[error("data_dir: {} is not a directory", .0.display())]
    DataDirIsFile(PathBuf),
    /// The directory of a file or socket does not exist.
    #[error("{key}: the directory of {} does not exist", path.display())]
    MissingDirectory {
        /// The configuration key.
        key: &'static str,
        /// Path of the file.
        path: PathBuf,
    },
    /// A directory is in the place of a file or socket.
    #[error("{key}: {} is a directory", path.display())]
    FileIsDirectory {
        /// The configuration key.
        key: &'static str,
        /// Path of the file.
        path: PathBuf,
    },
    /// Two listeners have the same address.
    #[error(
        "ports.{key} on {address} conflicts with ports.{other_key} on {other_address}: change a port or an address"
    )]
    PortConflict {
        /// The first listener's key in `ports`.
        key: &'static str,
        /// The first listener's address.
        address: SocketAddr,
        /// The second listener's key in `ports`.
        other_key: &'static str,
        /// The second listener's address.
        other_address: SocketAddr,
    },
    /// A service or check would be refused.
    #[error(transparent)]
    Definition(#[from] local::Error),
}

pub(crate) fn check(config: &Config) -> Result<(), HostError> {
    let mut folders = config.data_dir.ancestors();
    if let Some(found) = folders.find(|path| path.exists())
        && !found.is_dir()
    {
        return Err(HostError::DataDirIsFile(found.to_owned()));
    }

    let files = [
        ("log_file", &config.log.file),
        ("pid_file", &config.pid_file),
    ];
    let files = files
        .into_iter()
        .filter_map(|(key, path)| Some((key, path.as_ref()?)));
    let addresses = config.http.iter().chain(&config.https);
    let sockets = addresses.filter_map(|address| match address {
        HttpAddress::Unix(path) => Some(("addresses", path)),
        HttpAddress::Tcp(_) => None,
    });

    for (key, path) in files.chain(sockets) {
        // If `log_file` is a directory, the agent chooses the file name.
        let is_folder = key == "log_file" && path.to_string_lossy().ends_with('/');
        let folder = if is_folder {
            Some(path.as_path())
        } else {
            path.parent()
        };
        // The directory need not exist yet if it is the data directory or one of its parents, because the agent creates those at
        // startup. The empty path, which means the current directory, counts as such a parent.
        if folder.is_some_and(|folder| !folder.is_dir() && !config.data_dir.starts_with(folder)) {
            return Err(HostError::MissingDirectory {
                key,
                path: path.clone(),
            });
        }
        if path.is_dir() && !is_folder {
            return Err(HostError::FileIsDirectory {
                key,
                path: path.clone(),
            });
        }
    }

    check_listeners(config)?;
    Ok(check_definitions(config)?)
}

/// Checks that no two listeners have the same TCP address.
fn check_listeners(config: &Config) -> Result<(), HostError> {
    let mut listeners = vec![("serf_lan", config.gossip_bind())];
    listeners.extend(config.server.then_some(("server", config.rpc_bind())));
    listeners.extend(config.wan_bind().map(|address| ("serf_wan", address)));
    listeners.extend(config.dns.addresses.iter().map(|address| ("dns", *address)));
    for (key, addresses) in [
        ("http", &config.http),
        ("https", &config.https),
        ("grpc", &config.grpc.addresses),
        ("grpc_tls", &config.grpc.tls_addresses),
    ] {
        for address in addresses {
            if let HttpAddress::Tcp(address) = address {
                listeners.push((key, *address));
            }
        }
    }

    while let Some((key, a)) = listeners.pop() {
        for &(other, b) in &listeners {
            let has_wildcard = a.ip().is_unspecified() || b.ip().is_unspecified();
            let overlaps = a.ip() == b.ip() || (has_wildcard && a.is_ipv4() == b.is_ipv4());
            if overlaps && a.port() == b.port() {
                return Err(HostError::PortConflict {
                    key,
                    address: a,
                    other_key: other,
                    other_address: b,
                });
            }
        }
    }
    Ok(())
}

/// Checks the settings on which services and checks depend.
fn check_definitions(config: &Config) -> Result<(), local::Error> {
    let mut ids = Vec::new();
    let mut checks = Vec::new();
    for raw in &config.services {
        for own in raw.services()? {
            ids.push(own.service.id);
            checks.extend(own.checks);
        }
    }

    for check in config.checks.iter().map(RawDefinition::to_check) {
        let check = check?;
        if !check.service_id.is_empty() && !ids.contains(&check.service_id) {
            return Err(local::Error::NoService(check.service_id));
        }
        checks.push(check);
    }

    let settings = &config.check_settings;
    let allowed = settings.enable_script_checks || settings.enable_local_script_checks;
    if !allowed && checks.iter().any(CheckDefinition::runs_program) {
        Err(local::Error::NoScriptsInFiles)
    } else {
        Ok(())
    }
}
