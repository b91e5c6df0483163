//! The binary: see [`agent::cli`].

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    agent_http::PROCESS_ID.get_or_init(std::process::id);
    agent::cli::main(std::env::args_os())
}
