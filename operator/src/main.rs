//! Entry point: parses the command line, sets up logging and runs the sub-command.

use std::io::{IsTerminal as _, Write as _};
use std::process::ExitCode;

use agent_types::colour::Palette;
use clap::Parser;
use operator::cli::{Cli, Stalled, completions};
use operator_kubectl::program as plugin;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let given: Vec<_> = std::env::args_os().collect();
    if plugin::is_plugin(&given) {
        return plugin::main(given);
    }
    if let Some(text) = completions(&|name| std::env::var(name).ok()) {
        // Ignore write errors: the shell may close the pipe early.
        let _ = std::io::stdout().write_all(text.as_bytes());
        return ExitCode::SUCCESS;
    }

    let cli = Cli::parse_from(given);
    let configured = std::env::var("OPERATOR_LOG").ok();
    let filter = tracing_subscriber::EnvFilter::try_new(cli.log_filter(configured.as_deref()));
    let filter =
        filter.unwrap_or_else(|_| tracing_subscriber::EnvFilter::new(cli.log_filter(None)));
    let palette = Palette::select(std::io::stderr().is_terminal(), |name| {
        std::env::var(name).ok()
    });
    tracing_subscriber::fmt()
        .with_ansi(palette == Palette::Ansi)
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .init();

    let runtime = match tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
    {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("Error: cannot start: {error}");
            return ExitCode::FAILURE;
        }
    };

    match runtime.block_on(operator::cli::run(cli)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if error.is::<Stalled>() => ExitCode::from(2),
        Err(error) => {
            eprintln!("Error: {}", operator::cli::message(&error));
            ExitCode::FAILURE
        }
    }
}
