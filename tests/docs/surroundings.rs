//! Sets up the environment of pages that need more than an empty directory.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use tests::binary;

use crate::ROOT;

/// Variables for `make demo`, for a run in which the binaries are already built and the output is not a terminal.
pub(crate) const MAKE_FLAGS: &str = "CARGO=true DEMO_WAIT=1";

/// Prepares the working directory and the programs in `bin` for a page.
pub(crate) fn prepare(page: &str, bin: &Path, work: &Path) {
    match page {
        "docs/start/tutorial.md" => built_checkout(bin, work),
        "docs/start/three-machines.md" => three_machines(bin),
        _ => {}
    }
}

/// Links the parts of a checkout that `make demo` reads into `work`.
fn built_checkout(bin: &Path, work: &Path) {
    for name in ["Makefile", "crds", "operator"] {
        symlink(Path::new(ROOT).join(name), work.join(name)).expect("a new link");
    }
    fs::create_dir(work.join("target")).expect("a new directory");
    symlink(bin, work.join("target/debug")).expect("a new link");

    // The real script would look for a toolchain in the page's empty home directory.
    fs::create_dir_all(work.join("tests/scripts")).expect("a new directory");
    symlink("/bin/true", work.join("tests/scripts/setup")).expect("a new link");
}

/// Creates machines with the addresses 10.0.0.1 to 10.0.0.3. They are removed with the PID namespace of the page.
fn three_machines(bin: &Path) {
    let scripts = Path::new(ROOT).join("tests/docs/machines");
    for name in ["ssh", "scp"] {
        symlink(scripts.join(name), bin.join(name)).expect("a new link");
    }

    let mut create = Command::new(scripts.join("create"));
    let status = create
        .arg(bin.join("machines"))
        .arg(binary("agent"))
        .status();
    assert!(status.expect("the script runs").success(), "{create:?}");
}
