//! The kubectl plugin without the operator, for machines that do not run Linux.

use std::process::ExitCode;

fn main() -> ExitCode {
    operator_kubectl::program::main(std::env::args_os().collect())
}
