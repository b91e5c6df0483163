//! Makes one datacenter's data equal to another's, as `agent migrate -prune` does.

use std::sync::Arc;

use crate::{Error, Observer};
use agent_client::Client;
use agent_config::Config;
use agent_env::{OsRandom, Random};
use agent_migrate::{CatalogScope, Kind, Migration, Options, ReadOnly, Side, Target, failed_count};

/// Discards the progress of a migration.
struct Quiet;

impl agent_migrate::Observer for Quiet {
    fn progress(&self, _: Kind, _: usize, _: usize) {}

    fn note(&self, _: &str) {}
}

/// Copies the datacenter of `config`. Returns the number of objects that could not be copied.
pub(crate) async fn mirror(
    from: Client,
    to: Client,
    config: &Config,
    observer: &mut dyn Observer,
) -> Result<usize, Error> {
    let random: Arc<dyn Random> = Arc::new(OsRandom);
    let from = ReadOnly::new(from, Side::Old, Arc::clone(&random));
    let mut migration = Migration::new(from, Target::new(to, random), options(config), &Quiet);
    migration.plan().await?;

    let result = migration.copy().await?;
    observer.copied(&result);
    Ok(failed_count(&result))
}

fn options(config: &Config) -> Options {
    let mut kinds = Kind::ALL.to_vec();
    if config.is_secondary() {
        // Skip replicated objects in a secondary datacenter: writing them would go to the primary, which may have newer versions.
        let replicated = [
            Kind::Policies,
            Kind::Roles,
            Kind::ConfigEntries,
            Kind::Intentions,
        ];
        kinds.retain(|kind| !replicated.contains(kind));
        if !config.acl.enable_token_replication {
            kinds = vec![Kind::Queries, Kind::Nodes, Kind::Keys];
        }
    }

    Options {
        kinds,
        prefix: String::new(),
        scope: CatalogScope::External,
        follows: false,
        prunes: true,
        only_local_tokens: config.is_secondary(),
        is_preview: false,
    }
}
