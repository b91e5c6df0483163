//! How commands print their results and errors.

/// Formats an error with its causes, listing each cause once.
pub fn message(error: &anyhow::Error) -> String {
    agent_client::with_causes(&**error)
}

/// Prints to stdout. A closed pipe, as in `operator crd | head`, is not an error.
pub fn print(text: &str) -> anyhow::Result<()> {
    use std::io::Write;
    let mut out = std::io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(()),
        other => Ok(other?),
    }
}
