//! Finds, reads and parses configuration files.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::keys::{self, Finding};
use super::layer::Layer;
use super::places::{self, Places};
use super::{Error, entries};
use agent_env::text_file;
use agent_types::document::{self, Position, TreeError};
use serde::Deserialize as _;

/// The language of a configuration file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// JSON.
    Json,
    /// HCL, version 1.
    Hcl,
}

impl Format {
    fn of(path: &Path) -> Option<Format> {
        match path.extension()?.to_ascii_lowercase().to_str()? {
            "json" => Some(Format::Json),
            "hcl" => Some(Format::Hcl),
            _ => None,
        }
    }
}

impl std::str::FromStr for Format {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "json" => Ok(Format::Json),
            "hcl" => Ok(Format::Hcl),
            _ => Err(format!("-config-format must be json or hcl, not {text:?}")),
        }
    }
}

/// A configuration file that has been read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceFile {
    /// The name used in messages, which is the file's path.
    pub name: String,
    /// The file's format.
    pub format: Format,
    /// The file's content.
    pub text: String,
}

/// Reads files and directories in the given order. A directory expands to its `.json` and `.hcl` files in lexical order.
///
/// `format` overrides the file extensions; files named on the command line then need no extension.
///
/// # Errors
/// [`Error::Text`] and [`Error::UnknownFormat`].
pub fn read(paths: &[PathBuf], format: Option<Format>) -> Result<Vec<SourceFile>, Error> {
    let mut files = Vec::new();
    for path in paths {
        let failed = |source| text_file::Error::Read {
            path: path.clone(),
            source,
        };
        if !fs::metadata(path).map_err(failed)?.is_dir() {
            files.push(read_file(path, format)?);
            continue;
        }
        let mut entries = fs::read_dir(path)
            .map_err(failed)?
            .map(|entry| Ok(entry?.path()))
            .collect::<io::Result<Vec<_>>>()
            .map_err(failed)?;
        entries.sort();
        // Skip subdirectories and other files, such as Kubernetes' `..data`.
        entries.retain(|entry| {
            let is_known = format.is_some() || Format::of(entry).is_some();
            // Keep a broken symlink in the list, so that reading it fails. Skipping it would be unsafe: its target may be the
            // file that enables ACLs.
            is_known && !is_leftover(entry) && (entry.is_file() || !entry.exists())
        });
        for entry in entries {
            files.push(read_file(&entry, format)?);
        }
    }
    Ok(files)
}

/// Extensions that editors and package managers add to the name of a backup copy.
const COPIES: [&str; 9] = [
    "bak",
    "dpkg-dist",
    "dpkg-new",
    "dpkg-old",
    "old",
    "orig",
    "rpmnew",
    "rpmsave",
    "save",
];

/// Whether this is a backup or temporary file of an editor, a package manager or macOS: `a.hcl~`, `.a.hcl.swp`, `#a.hcl#`,
/// `.#a.hcl`, `a.hcl.bak`, `._a.hcl`.
fn is_leftover(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let stem = Path::new(path.file_stem().unwrap_or_default());
    let ending = path.extension().unwrap_or_default().to_string_lossy();
    let is_renamed = COPIES.contains(&&*ending) && Format::of(stem).is_some();
    is_renamed
        || name.ends_with(['~', '#'])
        || name.ends_with(".swp")
        || name.starts_with("._")
        || name.starts_with(".#")
}

fn read_file(path: &Path, format: Option<Format>) -> Result<SourceFile, Error> {
    let format = format.or_else(|| Format::of(path));
    let format = format.ok_or_else(|| Error::UnknownFormat {
        path: path.to_owned(),
    })?;
    Ok(SourceFile {
        name: path.display().to_string(),
        format,
        text: text_file::read(path)?,
    })
}

/// Parses one file. Returns its settings.
pub fn parse_single(file: &SourceFile) -> Result<Layer, Error> {
    let (layer, _) = parse(file, &mut Places::default())?;
    Ok(layer)
}

/// Parses a file, and records the positions of its keys in `places`. Returns its settings, and the findings to report to the
/// user.
pub(super) fn parse(
    file: &SourceFile,
    places: &mut Places,
) -> Result<(Layer, Vec<Finding>), Error> {
    let error = |e: TreeError| Error::File {
        file: file.name.clone(),
        place: e.at.unwrap_or(Position { line: 1, column: 1 }).to_string(),
        message: e.to_string(),
    };
    let mut root = match file.format {
        Format::Json => document::parse_json(&file.text),
        Format::Hcl => document::parse(&file.text),
    }
    .map_err(error)?;

    document::remove_repetitions(&mut root);
    let found = keys::apply(&mut root).map_err(error)?;
    let audit = super::audit::extract(&mut root, &file.name).map_err(error)?;
    let config_entries = entries::extract(&mut root).map_err(error)?;

    let mut layer = Layer::deserialize(&root).map_err(|first| {
        let mut others = keys::unknown(&root, "");
        let own = others.iter().position(|(at, _)| Some(*at) == first.at);
        // Suggest a correction from the key table if possible. The table does not cover the keys inside services, checks and
        // watches, so use the deserializer's suggestion for those.
        let meant = match own {
            Some(index) => keys::suggestion(&others.remove(index).1),
            None => first.suggestion(),
        };
        with_unknown_keys(error(first), meant, &others)
    })?;

    layer.audit = audit;
    layer.config_entries = config_entries;
    places::mark_definitions(&mut layer, &file.name, &root);
    places.add(&file.name, &root);
    Ok((layer, found))
}

/// Extends a file error with a "did you mean" suggestion and the file's other unknown keys, so that all can be corrected at once.
fn with_unknown_keys(mut error: Error, meant: Option<&str>, keys: &[(Position, String)]) -> Error {
    /// Maximum number of unknown keys to list. The limit matters for a file that belongs to another program, where every key is
    /// unknown.
    const NAMED_MAX: usize = 20;
    if let Error::File { file, message, .. } = &mut error {
        let question = |meant: Option<&str>| meant.map(|key| format!("; did you mean {key}?"));
        message.extend(question(meant));
        for (at, key) in keys.iter().take(NAMED_MAX) {
            message.push_str(&format!("\n{file}:{at}: invalid config key {key}"));
            message.extend(question(keys::suggestion(key)));
        }
    }
    error
}
