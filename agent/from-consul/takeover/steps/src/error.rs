//! Why a step fails.

use std::fmt::Display;

use agent_data_dir::LockError;

/// Why a step has stopped. The messages are for users, and most of them name the remedy.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The host or the cluster is not in the state that the step needs.
    #[error("{0}")]
    Refused(String),
    /// A request, a file operation or another program has failed.
    #[error("{action}: {cause}")]
    Failed {
        /// What could not be done.
        action: String,
        /// The reason.
        cause: String,
    },
    /// Another process holds the data directory.
    #[error(transparent)]
    Lock(#[from] LockError),
    /// The data directory cannot be taken over or given back.
    #[error("Error: {0}")]
    Directory(#[from] agent_takeover::Error),
    /// This agent would not start with Consul's configuration.
    #[error(transparent)]
    Validate(#[from] agent_validate::Error),
    /// The writes of the new cluster cannot be copied to Consul.
    #[error("Error migrating: {0}")]
    Migrate(#[from] agent_migrate::Error),
    /// Another error, with the user's next step.
    #[error("{}.\nNext: {next}", error.to_string().trim_end_matches(['.', ' ']))]
    WithNext {
        /// The error.
        error: Box<Self>,
        /// The next step.
        next: String,
    },
}

impl Error {
    /// Returns a function that turns the cause of a failed action into an error.
    pub(crate) fn because<E: Display>(action: &str) -> impl FnOnce(E) -> Self {
        move |cause| Self::Failed {
            action: action.to_owned(),
            cause: cause.to_string(),
        }
    }
}

/// Refuses to continue unless a condition holds.
pub(crate) fn ensure(holds: bool, message: impl FnOnce() -> String) -> Result<(), Error> {
    if holds {
        Ok(())
    } else {
        Err(Error::Refused(message()))
    }
}

/// Returns a function that adds the user's next step to an error.
pub(crate) fn with_next(next: &str) -> impl FnOnce(Error) -> Error {
    move |error| Error::WithNext {
        error: Box::new(error),
        next: next.to_owned(),
    }
}
