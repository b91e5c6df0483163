//! Configuration helpers for the tests of this and other crates.

use super::{Error, FlagSettings, Format, Loaded, Machine, SourceFile, load};

pub(super) fn machine() -> Machine {
    Machine {
        hostname: "host".into(),
        private_ipv4: vec!["10.0.0.1".parse().expect("valid")],
        public_ipv6: Vec::new(),
        network: Default::default(),
        temporary_dir: "/tmp/dev".into(),
    }
}

pub(super) fn file(name: &str, text: &str) -> SourceFile {
    SourceFile {
        name: name.into(),
        format: if name.ends_with(".json") {
            Format::Json
        } else {
            Format::Hcl
        },
        text: text.into(),
    }
}

/// Loads a file, for a machine without interfaces.
pub fn load_text(name: &str, text: &str) -> Result<Loaded, Error> {
    load(&[file(name, text)], &FlagSettings::default(), &machine())
}
