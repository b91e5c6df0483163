//! Embeds the web UI in the binary: `ui/index.html` and everything in `ui/assets/`.

use std::fmt::Write as _;
use std::io::Write as _;
use std::path::Path;
use std::{fs, io};

use flate2::Compression;
use flate2::write::GzEncoder;

fn main() {
    // Cargo watches everything inside a directory.
    for path in ["../ui/index.html", "../ui/assets"] {
        println!("cargo::rerun-if-changed={path}");
    }
    let out = std::env::var("OUT_DIR").unwrap_or_default();
    let packed = pack(Path::new("../ui"), Path::new(&out));
    packed.expect("agent/api/ui has an index.html and a directory assets");
}

/// Writes `web_interface.rs` to the directory `to`: a list of each file's name and gzipped content, sorted by name.
///
/// The output is reproducible: it does not depend on file timestamps or directory order.
fn pack(from: &Path, to: &Path) -> io::Result<()> {
    let mut names = vec!["index.html".to_owned()];
    list(from, "assets", &mut names)?;
    names.sort();
    let mut table = String::from("&[\n");
    for (number, name) in names.iter().enumerate() {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        encoder.write_all(&fs::read(from.join(name))?)?;
        let packed = format!("web_interface_{number}.gz");
        fs::write(to.join(&packed), encoder.finish()?)?;
        let path = format!("concat!(env!(\"OUT_DIR\"), \"/{packed}\")");
        // Writing to a string cannot fail.
        let _ = writeln!(table, "    ({name:?}, include_bytes!({path})),");
    }
    table.push_str("]\n");
    fs::write(to.join("web_interface.rs"), table)
}

/// Recursively lists the files in a directory, as paths relative to `root`. Hidden files, such as editor files, are skipped.
fn list(root: &Path, folder: &str, names: &mut Vec<String>) -> io::Result<()> {
    for entry in fs::read_dir(root.join(folder))? {
        let entry = entry?;
        let name = entry.file_name();
        let name = name.to_string_lossy();
        if name.starts_with('.') {
            continue;
        }
        let path = format!("{folder}/{name}");
        if entry.file_type()?.is_dir() {
            list(root, &path, names)?
        } else {
            names.push(path)
        }
    }
    Ok(())
}
