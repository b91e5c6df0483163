//! Extracts the rows from the answer to a query. Each function returns [`Error::UNEXPECTED_RESPONSE`] for the answer to another kind of query.

use std::sync::Arc;

use crate::Error;
use agent_state::{AclAnswer, Answer, CaRoots, ConfigEntry, PreparedQuery, ServiceHealth};

macro_rules! extractors {
    ($($name:ident: $variant:ident($rows:ty),)+) => {$(
        pub(crate) fn $name(answer: Answer) -> Result<$rows, Error> {
            match answer {
                Answer::$variant(rows) => Ok(rows),
                _ => Err(Error::UNEXPECTED_RESPONSE),
            }
        }
    )+};
}

extractors! {
    acl: Acl(AclAnswer),
    ca_roots: CaRoots(CaRoots),
    entries: Entries(Vec<Arc<ConfigEntry>>),
    prepared_query: PreparedQuery(Option<Arc<PreparedQuery>>),
    service_health: ServiceHealth(Vec<ServiceHealth>),
}
