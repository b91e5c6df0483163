//! Reloads the configuration of a running agent.

use std::path::Path;
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use parking_lot::Mutex;

use super::Options;
use super::service_manager::ServiceManager;
use super::watches::Watches;
use agent_config::{self as config, Bootstrap, Config, Loaded, Machine};
use agent_dns as dns;
use agent_log::Log;
use agent_node::{Node, ReloadError};

/// Why a reload failed. The agent keeps its configuration.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error(transparent)]
    Load(#[from] config::Error),
    #[error(transparent)]
    Apply(#[from] ReloadError),
}

/// Reloads the configuration and applies the settings that need no restart. Cloning is cheap.
#[derive(Clone)]
pub(super) struct Reloader {
    inner: Arc<Inner>,
}

struct Inner {
    flags: Options,
    machine: Machine,
    log: Log,
    service_manager: ServiceManager,
    current: ArcSwap<Config>,
    pending_restart: ArcSwap<Vec<&'static str>>,
    /// Held during a reload: signals and requests arrive on several threads.
    reloading: Mutex<()>,
    /// The node that applies the settings, once it is started.
    node: OnceLock<Node>,
    /// The watches of the configuration, once the API is served.
    watches: OnceLock<Watches>,
    /// The DNS server, once it is served.
    dns: OnceLock<Arc<dns::Server>>,
}

/// Loads and validates the configuration that the command line describes.
pub(super) fn load(flags: &Options, machine: &Machine) -> Result<Loaded, config::Error> {
    let mut files = config::files::read(&flags.paths, flags.format)?;
    // A pipe can be read only once, so keep its content for later reloads.
    for file in files
        .iter_mut()
        .filter(|file| !Path::new(&file.name).is_file())
    {
        let mut piped = flags.piped.lock();
        let kept = piped.entry(file.name.clone()).or_default();
        if file.text.is_empty() {
            file.text.clone_from(kept);
        } else {
            kept.clone_from(&file.text);
        }
    }
    let mut loaded = config::load(&files, &flags.settings, machine)?;
    if let Some((name, value)) = &flags.permit {
        let found = std::env::var(name).ok();
        check_permit(&mut loaded, name, value, found.as_deref());
    }
    Ok(loaded)
}

/// Disables `-bootstrap` unless the environment variable `name` has the expected value. The kubelet restarts a container with its
/// original command line, but resolves its environment variables again. Changing the variable therefore revokes the permission to
/// bootstrap.
fn check_permit(loaded: &mut Loaded, name: &str, value: &str, found: Option<&str>) {
    if loaded.config.bootstrap == Bootstrap::Alone && found != Some(value) {
        loaded.config.bootstrap = Bootstrap::Never;
        loaded.warnings.push(format!(
            "-bootstrap is ignored: the environment variable {name} does not have the value of -bootstrap-permit"
        ));
    }
}

impl Reloader {
    pub(super) fn new(
        flags: Options,
        machine: Machine,
        log: Log,
        service_manager: ServiceManager,
        config: Config,
    ) -> Self {
        Self {
            inner: Arc::new(Inner {
                flags,
                machine,
                log,
                service_manager,
                current: ArcSwap::from_pointee(config),
                pending_restart: ArcSwap::default(),
                reloading: Mutex::default(),
                node: OnceLock::new(),
                watches: OnceLock::new(),
                dns: OnceLock::new(),
            }),
        }
    }

    /// Sets the node that applies reloaded settings.
    pub(super) fn attach(&self, node: Node) {
        // There is one node per process; a second call has no effect.
        let _ = self.inner.node.set(node);
    }

    /// Starts the configured watches and stores the handle that reloads use to update them.
    pub(super) fn attach_watches(&self, watches: Watches) {
        watches.apply(&self.current().watches);
        // Called only once, so ignore the error.
        let _ = self.inner.watches.set(watches);
    }

    /// Sets the DNS server that applies reloaded settings.
    pub(super) fn attach_dns(&self, dns: Arc<dns::Server>) {
        self.inner
            .dns
            .get_or_init(|| dns)
            .reload(&self.current().dns);
    }

    /// The current configuration.
    pub(super) fn current(&self) -> Arc<Config> {
        self.inner.current.load_full()
    }

    /// The changed settings that the last reload could not apply.
    pub(super) fn pending_restart(&self) -> Vec<&'static str> {
        self.inner.pending_restart.load().to_vec()
    }

    /// The command-line options that determine the configuration.
    pub(super) fn flags(&self) -> &Options {
        &self.inner.flags
    }

    /// The service manager of this process.
    pub(super) fn service_manager(&self) -> &ServiceManager {
        &self.inner.service_manager
    }

    /// Loads the configuration again and applies the settings that need no restart.
    ///
    /// # Errors
    /// The new configuration is invalid. The agent keeps the old one.
    pub(super) fn reload(&self) -> Result<(), Error> {
        let _guard = self.inner.reloading.lock();
        self.service_manager().reloading();
        let result = self.load_and_apply().inspect_err(|error| {
            tracing::error!(target: "agent", error = error.to_string(), "Failed to reload configs");
        });
        // Report readiness even after an error, because the agent keeps running with the old configuration.
        self.service_manager().ready();
        result
    }

    /// Runs [`Reloader::reload`] on a blocking thread, because it reads files. Errors are only logged.
    pub(super) async fn reload_in_background(&self) {
        let reloader = self.clone();
        let _ = agent_env::on_blocking_thread(move || reloader.reload().is_ok()).await;
    }

    fn load_and_apply(&self) -> Result<(), Error> {
        let Inner {
            flags,
            machine,
            log,
            service_manager: _,
            current,
            pending_restart,
            reloading: _,
            node,
            watches,
            dns,
        } = &*self.inner;

        // Reopen the log first, because logrotate needs this even if the configuration is invalid.
        if let Err(error) = log.reopen() {
            tracing::error!(target: "agent", %error, "Cannot reopen the log file, still writing to the old one");
        }

        let loaded = load(flags, machine)?;
        if let Some(node) = node.get() {
            node.reload(&loaded.config)?;
        }
        for warning in &loaded.warnings {
            tracing::warn!(target: "agent", "{warning}");
        }

        let old = self.current();
        let diff = Config::reloadable_diff(&old, &loaded.config);
        for key in &diff.restart {
            tracing::warn!(target: "agent", key, "The setting changed but needs a restart of the agent to take effect");
        }
        pending_restart.store(Arc::new(diff.restart));

        log.set_level(loaded.config.log.level);
        if let Some(watches) = watches.get() {
            watches.apply(&loaded.config.watches);
        }
        current.store(Arc::new(old.reloaded(&loaded.config)));
        if let Some(dns) = dns.get() {
            dns.reload(&self.current().dns);
        }
        tracing::info!(target: "agent", applied = diff.live.join(","), "Configuration reloaded");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use agent_cli::agent;

    fn bootstrap(line: &str, found: Option<&str>) -> (Bootstrap, usize) {
        let args: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
        let parsed = agent::parse(&args).unwrap_or_else(|_| panic!("valid flags: {line}"));
        let machine = Machine {
            hostname: "host".into(),
            private_ipv4: vec![[10, 0, 0, 1].into()],
            public_ipv6: Vec::new(),
            network: Default::default(),
            temporary_dir: "/tmp/x".into(),
        };
        let mut loaded = config::load(&[], &parsed.settings, &machine).expect("valid");
        let before = loaded.warnings.len();
        if let Some((name, value)) = &parsed.permit {
            check_permit(&mut loaded, name, value, found);
        }
        (loaded.config.bootstrap, loaded.warnings.len() - before)
    }

    #[test]
    fn bootstrap_flag_is_ignored_unless_the_permit_variable_has_the_expected_value() {
        let line = "-server -bootstrap -data-dir /d -bootstrap-permit PERMIT=4711";
        assert_eq!(bootstrap(line, Some("4711")), (Bootstrap::Alone, 0));
        assert_eq!(bootstrap(line, Some("4712")), (Bootstrap::Never, 1));
        assert_eq!(bootstrap(line, None), (Bootstrap::Never, 1));
    }

    #[test]
    fn bootstrap_permit_neither_enables_bootstrap_nor_is_required_for_it() {
        let line = "-server -bootstrap -data-dir /d";
        assert_eq!(bootstrap(line, None), (Bootstrap::Alone, 0));
        let line = "-server -data-dir /d -bootstrap-permit PERMIT=4711";
        assert_eq!(bootstrap(line, None), (Bootstrap::Never, 0));
    }
}
