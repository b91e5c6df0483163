//! Keeps the watches of a local proxy running after its stream has ended, so that the proxy can restart while the servers are
//! unavailable.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::proxy::Proxy;
use agent_xds::Stream;

/// One background task for each disconnected local proxy, keyed by service ID.
pub(super) struct Standby {
    tasks: Mutex<BTreeMap<String, AbortOnDropHandle<()>>>,
    shutdown: CancellationToken,
}

impl Standby {
    pub(super) fn new(shutdown: CancellationToken) -> Self {
        Self {
            tasks: Mutex::default(),
            shutdown,
        }
    }

    /// Keeps building a proxy's configuration until the proxy is deregistered or its token is refused.
    pub(super) fn keep(&self, mut proxy: Proxy) {
        let is_kept = proxy.is_local() && proxy.is_configured();
        if !is_kept {
            return;
        }
        let Ok(runtime) = Handle::try_current() else {
            return;
        };
        let id = proxy.id().to_owned();
        let threads = proxy.node().env().threads.clone();
        let follow = async move {
            let mut unsent = Stream::default();
            while Box::pin(proxy.update(&mut unsent)).await.is_ok() {
                proxy.changed().await;
            }
        };
        let shutdown = self.shutdown.clone();
        let task = threads.pooled(async move {
            shutdown.run_until_cancelled(follow).await;
        });
        let mut tasks = self.tasks.lock();
        tasks.retain(|_, task| !task.is_finished());
        tasks.insert(id, AbortOnDropHandle::new(runtime.spawn(task)));
    }

    /// Stops a proxy's background task, once a new stream has subscribed to the same watches.
    pub(super) fn release(&self, id: &str) {
        self.tasks.lock().remove(id);
    }
}
