//! Writes the file of `-report`, which Kubernetes Jobs pass. [`job_report`] has its format.

use std::fs;
use std::path::Path;

use crate::{CommandResult, Failure};
use agent_backup::job_report;

/// Writes the report of a command that succeeded.
pub(crate) fn write(file: Option<&Path>, text: &str) -> Result<(), Failure> {
    let Some(file) = file else {
        return Ok(());
    };
    let failed = format!("Error writing the report to {}", file.display());
    fs::write(file, text).map_err(Failure::because(&failed))
}

/// Writes the error of a command, if it has failed.
pub(crate) fn write_failure(file: Option<&Path>, result: &CommandResult) {
    if let Err(Failure::Message(text) | Failure::Usage(text)) = result {
        // Ignore errors: the message is also in the log.
        let _ = write(file, &job_report::failure(text));
    }
}

/// Writes the error of a restore that cannot have changed the cluster.
pub(crate) fn write_unchanged(file: Option<&Path>, failure: &Failure) {
    let text = match failure {
        Failure::Message(text) | Failure::Usage(text) => text.clone(),
        Failure::Output(error) => format!("cannot write the output: {error}"),
    };
    // Ignore errors: the message is also in the log.
    let _ = write(file, &job_report::unchanged(&text));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_failure_replaces_the_report() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        write(Some(file.path()), "{}").expect("written");

        write_failure(Some(file.path()), &Ok(0));
        assert_eq!(fs::read_to_string(&file).expect("a report"), "{}");

        write_failure(Some(file.path()), &Err(Failure::Message("denied".into())));
        assert_eq!(fs::read_to_string(&file).expect("a report"), "denied");
    }
}
