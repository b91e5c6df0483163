//! Embeds the source revision, and sets linker flags for release builds that reduce the memory use of an idle server
//! (`docs/internals/performance.md`).

use std::env::var;
use std::process::Command;

/// The first glibc version that supports packed relocations.
const PACKED_SINCE: (u32, u32) = (2, 36);

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    revision();
    let value = |key: &str| var(key).unwrap_or_default();
    let linux = value("CARGO_CFG_TARGET_OS") == "linux" && value("CARGO_CFG_TARGET_ENV") == "gnu";
    // Packed relocations shrink the relocation table from half a megabyte to 8 KB. Every process reads that table at startup,
    // because the executable is position-independent. An older glibc refuses a packed binary, so pack only if the target's glibc
    // version is known.
    if linux
        && value("PROFILE") == "release"
        && value("HOST") == value("TARGET")
        && c_library() >= PACKED_SINCE
    {
        println!("cargo::rustc-link-arg-bins=-Wl,-z,pack-relative-relocs");
    }
}

/// Sets `AGENT_REVISION` and `AGENT_BUILD_DATE` from git, unless they are set in the build environment. The date is the commit
/// date, so that builds are reproducible. Without git both stay unset.
fn revision() {
    let names = ["AGENT_REVISION", "AGENT_BUILD_DATE"];
    for name in names {
        println!("cargo::rerun-if-env-changed={name}");
    }
    if names.iter().all(|name| var(name).is_ok()) {
        return;
    }

    // The reflog of HEAD changes with every commit and checkout.
    if let Some(log) = git(&["rev-parse", "--git-path", "logs/HEAD"])
        && std::fs::exists(&log).unwrap_or(false)
    {
        println!("cargo::rerun-if-changed={log}");
    }

    let date = "--date=format-local:%Y-%m-%dT%H:%M:%SZ";
    let known = [
        ("AGENT_REVISION", git(&["rev-parse", "--short=8", "HEAD"])),
        (
            "AGENT_BUILD_DATE",
            git(&["show", "--no-patch", "--format=%cd", date, "HEAD"]),
        ),
    ];
    for (name, value) in known {
        if let (Err(_), Some(value)) = (var(name), value) {
            println!("cargo::rustc-env={name}={value}");
        }
    }
}

/// Runs git and returns its output, or `None` if git fails or is not installed.
fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git")
        .args(arguments)
        .env("TZ", "UTC")
        .output()
        .ok()?;
    let text = String::from_utf8(output.stdout).ok()?.trim().to_owned();
    (output.status.success() && !text.is_empty()).then_some(text)
}

/// The version of this machine's C library, which `getconf` prints as `glibc 2.36`.
fn c_library() -> (u32, u32) {
    let version = || {
        let output = Command::new("getconf").arg("GNU_LIBC_VERSION").output();
        let text = String::from_utf8(output.ok()?.stdout).ok()?;
        let (major, minor) = text.trim().strip_prefix("glibc ")?.split_once('.')?;
        Some((major.parse().ok()?, minor.parse().ok()?))
    };
    version().unwrap_or_default()
}
