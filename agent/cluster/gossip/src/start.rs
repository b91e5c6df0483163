//! Starts gossip: binds the sockets, reads the snapshot and spawns the driver.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use tokio::sync::mpsc;

use super::admission::GuardedSocket;
use super::affiliation::{MEMBER_OF, is_server};
use super::driver::{Command, Driver, Parts};
use super::encryption::{EncryptedSocket, Sealer};
use super::snapshot::{self, Snapshot, Writer};
use super::{Gossip, Settings, Shared, StartError, codec, sync};
use agent_env::{Datagrams, Env, Listener, Shortage, write_atomic};

/// Maximum number of commands queued for the driver. It handles a command within microseconds, so a longer queue would only hide
/// a bug.
const QUEUE: usize = 256;
/// Attempts to find a port that is free for both TCP and UDP, if any port will do.
const BIND_TRIES: u32 = 16;

/// Binds the sockets, reads the snapshot, stores the new generation and spawns the tasks on the current runtime. The
/// node knows no other member until [`Gossip::join`] or [`Gossip::rejoin`].
///
/// # Errors
/// The settings are invalid, or a socket, the snapshot or the keyring cannot be opened. No task is left running.
pub async fn start(env: Env, settings: Settings) -> Result<Gossip, StartError> {
    start_through(env, settings, |links| links).await
}

/// The socket and channels that connect a driver to the network.
pub(crate) struct Links {
    pub(crate) socket: Arc<dyn Datagrams>,
    /// Takes the requests that arrive on streams.
    pub(crate) requests: mpsc::Sender<Command>,
    /// Maximum number of streams that are served at the same time.
    pub(crate) streams_max: usize,
}

/// As [`start`], with the links that `relay` returns.
pub(crate) async fn start_through(
    env: Env,
    mut settings: Settings,
    relay: impl FnOnce(Links) -> Links,
) -> Result<Gossip, StartError> {
    check_settings(&settings)?;
    let path = settings.snapshot.clone();
    let in_snapshot = |source| StartError::Snapshot {
        path: path.clone(),
        source,
    };
    let sealer = Sealer::of(&env, &settings)?;
    if let (Some(sealer), Some(encryption)) = (&sealer, &settings.encryption) {
        sealer.warn_about_ignored_key(encryption);
    } else {
        // Neither the settings nor a keyring file have a key.
        settings.encryption = None;
    }

    let (listener, socket, bound) = bind(&env, settings.bind).await?;
    settings.bind = bound;
    if settings.advertise.port() == 0 {
        settings.advertise.set_port(bound.port());
    }

    let (snapshot, may_rejoin) = open_snapshot(&env, &settings).map_err(in_snapshot)?;
    // Only clients take their cluster from the snapshot. A server's cluster is that of its Raft data.
    if let Some(cluster) = snapshot.cluster
        && !is_server(&settings.tags)
    {
        settings.tags.insert(MEMBER_OF, cluster.to_string());
    }

    let settings = Arc::new(settings);
    let identity = settings.identity(snapshot.generation);
    let local = settings.member(identity.generation);
    let shared = Arc::new(Shared::new(local, settings.clone(), sealer.clone()));
    let socket: Arc<dyn Datagrams> = match &sealer {
        Some(sealer) if sealer.requires_encryption() => socket,
        _ => Arc::new(GuardedSocket {
            socket,
            shared: Arc::clone(&shared),
        }),
    };
    let socket = match sealer {
        None => socket,
        Some(sealer) => {
            let shared = Arc::clone(&shared);
            let on_rejected = Box::new(move |from, error| shared.report_rejected(from, error));
            Arc::new(EncryptedSocket {
                socket,
                sealer,
                on_rejected,
            })
        }
    };

    let (commands, commands_out) = mpsc::channel(QUEUE);
    let (requests_in, requests) = mpsc::channel(QUEUE);
    let links = relay(Links {
        socket,
        requests: requests_in.clone(),
        streams_max: sync::STREAMS_MAX,
    });
    let served = sync::serve(listener, links.requests, shared.clone(), links.streams_max);
    let driver = Driver::new(Parts {
        writer: Writer::new(Arc::clone(&env.disk), &path),
        env: env.clone(),
        settings: Arc::clone(&settings),
        shared: Arc::clone(&shared),
        identity,
        socket: links.socket,
        snapshot,
        commands: commands_out,
        requests,
        requests_in,
        served: Box::pin(served),
    });
    agent_env::spawn(driver.run());

    Ok(Gossip {
        commands,
        local: shared.local.clone(),
        shared,
        env,
        settings,
        may_rejoin,
    })
}

impl Sealer {
    /// The encryption of a pool with these settings; `None` if it has none.
    pub(crate) fn of(env: &Env, settings: &Settings) -> Result<Option<Arc<Self>>, StartError> {
        let Some(encryption) = &settings.encryption else {
            return Ok(None);
        };
        let opened = Self::open(env, &settings.pool, encryption);
        Ok(opened?.map(Arc::new))
    }
}

fn check_settings(settings: &Settings) -> Result<(), StartError> {
    if settings.name.is_empty() || settings.name.len() > codec::NAME_MAX {
        return Err(StartError::Settings(
            "the node name must have 1 to 255 bytes",
        ));
    }
    if settings.pool.len() > codec::NAME_MAX {
        return Err(StartError::Settings(
            "the datacenter's name must have at most 255 bytes",
        ));
    }
    if settings.probe_timeout.is_zero() || settings.probe_timeout >= settings.probe_interval {
        return Err(StartError::Settings(
            "probe_timeout must be more than zero and less than probe_interval",
        ));
    }
    if settings.large_pool == 0 {
        return Err(StartError::Settings("large_pool must be more than zero"));
    }
    if settings.gossip_interval.is_zero() {
        return Err(StartError::Settings(
            "gossip_interval must be more than zero",
        ));
    }
    if !codec::tags_fit(&settings.tags) {
        return Err(StartError::Settings("the tags are too large"));
    }
    Ok(())
}

/// Binds TCP and UDP to the same port.
async fn bind(
    env: &Env,
    address: SocketAddr,
) -> Result<(Box<dyn Listener>, Arc<dyn Datagrams>, SocketAddr), StartError> {
    let failed = |source| StartError::Bind { address, source };
    let mut tries = 0;
    loop {
        let listener = env.net.listen(address).await.map_err(failed)?;
        let mut bound = listener.local_addr().map_err(failed)?;
        bound.set_ip(address.ip());
        match env.net.bind_udp(bound).await {
            Ok(socket) => return Ok((listener, socket, bound)),
            Err(_) if address.port() == 0 && tries < BIND_TRIES => tries += 1,
            Err(e) => return Err(failed(e)),
        }
    }
}

/// Reads the gossip snapshot, and rewrites it with a generation that this node has not used yet. Also returns whether the members
/// in it should be contacted.
fn open_snapshot(env: &Env, settings: &Settings) -> io::Result<(Snapshot, bool)> {
    let path = &settings.snapshot;
    env.disk
        .create_dir_all(path.parent().unwrap_or(Path::new(".")))?;
    let mut snapshot = snapshot::load(env, path)?;
    let now = env.clock.unix_ms();
    let may_rejoin = !snapshot.left || settings.rejoin_after_leave;
    if !may_rejoin {
        snapshot.members.clear();
        if !snapshot.servers.is_empty() {
            snapshot.former_servers = std::mem::take(&mut snapshot.servers);
        }
    }
    snapshot.forget_dead_members(settings.reconnect_timeout);
    snapshot.generation = now.max(snapshot.generation.saturating_add(1));
    snapshot.left = false;
    snapshot.id = Some(settings.id);
    snapshot.address = Some(settings.advertise);
    match write_atomic(&*env.disk, path, &snapshot.encode()) {
        // A full disk is not fatal: the driver reports it, and writes the snapshot once there is space.
        Err(error) if Shortage::of(&error) != Some(Shortage::DiskSpace) => Err(error),
        _ => Ok((snapshot, may_rejoin)),
    }
}
