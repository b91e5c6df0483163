//! A container image contains one binary and the libraries that it links, and no other executable.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::Command;

use tests::binary;

const DEPLOY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy");

/// Collects every file under `folder`, as its path relative to `below`.
fn files(folder: &Path, below: &Path, found: &mut BTreeSet<String>) {
    for entry in fs::read_dir(folder).expect("a folder") {
        let path = entry.expect("an entry").path();
        // A symlink counts as a file, even if it points to a directory.
        if path.is_dir() && !path.is_symlink() {
            files(&path, below, found);
        } else {
            let path = path.strip_prefix(below).expect("it is below");
            found.insert(path.display().to_string());
        }
    }
}

/// Whether a file is allowed in the image of this binary. An image with only such files has no shell and no package manager.
fn is_allowed(file: &str, program: &str) -> bool {
    let name = file.rsplit('/').next().unwrap_or(file);
    let is_library = file.contains("lib") && (name.ends_with(".so") || name.contains(".so."));
    let is_text = ["etc/nsswitch.conf", "etc/ssl/certs/ca-certificates.crt"].contains(&file)
        || file.starts_with("usr/share/doc/")
        || file.starts_with("usr/share/common-licenses/");
    let is_link = file == "bin" || (program == "agent" && file == "usr/bin/consul");
    is_link || file == format!("usr/bin/{program}") || is_library || is_text
}

/// Creates the build context of an image, and returns its files.
fn context(program: &str, folder: &Path, more: &[&str]) -> BTreeSet<String> {
    // Like a conda environment, this directory has its own libgcc, which the image's loader would not find.
    let conda = tempfile::tempdir().expect("room");
    let script = r#"cp "$(cc -print-file-name=libgcc_s.so.1)" "$0" && umask 077 &&
        export LD_LIBRARY_PATH="$0" && exec "$@""#;
    let output = Command::new("sh")
        .args(["-c", script])
        .arg(conda.path())
        .arg(format!("{DEPLOY}/image-context"))
        .arg(binary(program))
        .arg(folder)
        .args(more)
        .output()
        .expect("bash, strip and ldd are there");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stderr}");
    let mode = fs::metadata(folder.join("usr/bin")).expect("exists").mode();
    assert_eq!(mode & 0o777, 0o755, "whatever the umask is");
    let copied = folder.join(conda.path().strip_prefix("/").expect("an absolute path"));
    assert!(!copied.exists(), "a library is from LD_LIBRARY_PATH");
    let mut found = BTreeSet::new();
    files(folder, folder, &mut found);
    found
}

#[test]
#[ignore = "make test-all"]
fn an_image_contains_only_its_own_binary() {
    for program in ["agent", "operator"] {
        let folder = tempfile::tempdir().expect("room");
        let image = folder.path().join("image");
        let found = context(program, &image, &[]);
        assert!(found.contains(&format!("usr/bin/{program}")), "{found:?}");
        // The binary is available under both paths that a pod or `kubectl exec` may use.
        assert!(image.join("bin").join(program).is_file(), "{found:?}");
        let licences = image.join("usr/share/doc/consulcluster/THIRD-PARTY");
        let licences = fs::read_to_string(licences).expect("a file");
        assert!(licences.contains("\nopenraft ") && licences.contains("Apache License"));
        // The image has no ld.so.cache, so the loader only searches its default directories.
        let folder_of = |name| found.iter().find_map(|file| file.strip_suffix(name));
        assert!(folder_of("libc.so.6").is_some(), "{found:?}");
        assert_eq!(folder_of("libgcc_s.so.1"), folder_of("libc.so.6"));
        let extra = found.iter().filter(|file| !is_allowed(file, program));
        assert_eq!(extra.collect::<Vec<_>>(), Vec::<&String>::new());
    }
    for file in [
        "bin/sh",
        "usr/bin/sh",
        "bin/busybox",
        "usr/bin/apt-get",
        "lib/apk/db/installed",
    ] {
        assert!(!is_allowed(file, "agent"), "{file}");
    }
}

/// The debug image keeps the shell of its base image, so nothing in the context may replace a directory or link of that base.
#[test]
#[ignore = "make test-all"]
fn an_image_with_a_base_adds_only_the_binary() {
    let folder = tempfile::tempdir().expect("room");
    let found = context("agent", &folder.path().join("image"), &["program-only"]);
    let expected = [
        "usr/bin/agent",
        "usr/bin/consul",
        "usr/share/doc/consulcluster/LICENSE",
        "usr/share/doc/consulcluster/THIRD-PARTY",
    ];
    assert_eq!(found, BTreeSet::from(expected.map(str::to_owned)));
}

/// The base image is empty, the build neither runs nor fetches anything, and the binary does not run as root.
#[test]
fn images_have_no_base_and_do_not_run_as_root() {
    for program in ["agent", "operator"] {
        let text = fs::read_to_string(format!("{DEPLOY}/{program}.Dockerfile")).expect("a file");
        let lines = text.lines().filter(|line| !line.starts_with('#'));
        let start = format!("ENTRYPOINT [\"/usr/bin/{program}\"]");
        assert_eq!(
            lines.collect::<Vec<_>>(),
            [
                "ARG BASE=scratch",
                "FROM ${BASE}",
                "COPY . /",
                "USER 65532:65532",
                &start
            ]
        );
    }
}
