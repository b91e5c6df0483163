//! Which configuration files are read, and which variations of syntax are accepted.

use super::*;

#[test]
fn directories_are_read_in_lexical_order() {
    let dir = tempfile::tempdir().expect("a directory");
    for (name, text) in [
        ("b.hcl", "node_name = \"b\""),
        ("a.json", r#"{"node_name": "a", "data_dir": "/d"}"#),
        ("notes.txt", "not ours"),
    ] {
        std::fs::write(dir.path().join(name), text).expect("written");
    }
    std::fs::create_dir(dir.path().join("c.json")).expect("a subdirectory");
    let sources = files::read(&[dir.path().into()], None).expect("readable");
    assert_eq!(sources.len(), 2);
    let config = load(&sources, &FlagSettings::default(), &machine())
        .expect("valid")
        .config;
    assert_eq!(config.node_name, "b");
    let text = files::read(&[dir.path().join("notes.txt")], None).expect_err("unknown");
    assert!(
        text.to_string()
            .contains("notes.txt: configuration files end in .json or .hcl")
    );
    let sources = files::read(&[dir.path().join("notes.txt")], Some(Format::Hcl)).expect("forced");
    assert!(error(load(&sources, &FlagSettings::default(), &machine())).contains("notes.txt:1:9"));
    let missing = files::read(&[dir.path().join("none.json")], None).expect_err("missing");
    assert!(missing.to_string().starts_with("failed to read "));
}

#[test]
fn editor_backup_files_in_a_directory_are_skipped() {
    let dir = tempfile::tempdir().expect("a directory");
    let write =
        |name: &str, text: &str| std::fs::write(dir.path().join(name), text).expect("written");
    write("._b.hcl", "\0\u{5}\u{16}\u{7}\0");
    for name in [".#b.hcl", "b.hcl~", "#b.hcl#", ".b.hcl.swp", "b.hcl.bak"] {
        write(name, "node_name = \"old\"");
    }
    write("B.HCL", "node_name = \"b\"");
    write("c", "");
    for (format, wanted) in [(None, &["B.HCL"][..]), (Some(Format::Hcl), &["B.HCL", "c"])] {
        let read = files::read(&[dir.path().into()], format).expect("readable");
        let names: Vec<_> = read.iter().map(|file| file.name.rsplit_once('/')).collect();
        let names: Vec<_> = names.into_iter().flatten().map(|(_, name)| name).collect();
        assert_eq!(names, wanted);
    }
}

#[test]
fn integer_may_be_written_with_a_decimal_point() {
    let load = |text| load_text("a.json", text).expect("valid").config;
    let plain = load(
        r#"{"data_dir": "/d", "service": {"name": "a", "port": 80}, "ports": {"http": 8500, "dns": -1}}"#,
    );
    let pointed = load(
        r#"{"data_dir": "/d", "service": {"name": "a", "port": 80.0}, "ports": {"http": 8.5e3, "dns": -1.0}}"#,
    );
    assert_eq!(pointed, plain);
}

#[test]
fn invisible_whitespace_is_ignored() {
    let text = "# Server\ndata_dir = \"/d\"\nservice {\n  name = \"a\"\n  check {\n    ttl = \"1s\"\n    notes = <<END\nEND\n  }\n}\n";
    let plain = load_text("a.hcl", text).expect("valid").config;
    for text in [
        text.replace('\n', " \t\n"),
        text.replace("  ", "\u{a0}\u{a0}"),
        format!("\u{200b}{text}\u{feff}"),
    ] {
        assert_eq!(
            load_text("a.hcl", &text).expect("valid").config,
            plain,
            "{text:?}"
        );
    }
    let text = "\u{200b}{\"data_dir\":\u{a0}\"/d\"}\u{2028}\n";
    assert!(load_text("a.json", text).is_ok());
}

#[test]
fn a_broken_link_in_a_directory_is_an_error() {
    let folder = tempfile::tempdir().unwrap();
    for (name, is_skipped) in [(".#acl.hcl", true), ("notes", true), ("acl.hcl", false)] {
        std::os::unix::fs::symlink("gone", folder.path().join(name)).unwrap();
        let read = crate::files::read(&[folder.path().to_owned()], None);
        assert_eq!(read.is_ok(), is_skipped, "{name}");
    }
}
