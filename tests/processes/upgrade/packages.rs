//! Tests of the release artifacts, as far as they can be checked without static binaries.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::Deserialize as _;
use serde_json::Value;
use tests::{run, source_path};

/// Name of the Debian package, its service, its user and its directories.
const NAME: &str = "consulcluster-agent";

/// Runs a command that must succeed, and returns what it prints.
fn output_of(command: &mut Command) -> String {
    let output = command.output().expect("the command exists");
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Builds the Debian package with `/bin/true` in place of the agent, whose size would only slow the test down.
fn package(folder: &Path) -> PathBuf {
    let mut build = Command::new(source_path("deploy/debian/build"));
    build.args(["/bin/true", "amd64"]);
    output_of(build.arg(source_path("LICENSE")).arg(folder));
    let mut files = fs::read_dir(folder).expect("a folder");
    let is_package = |path: &PathBuf| path.extension() == Some(OsStr::new("deb"));
    let found = files.find_map(|file| Some(file.ok()?.path()).filter(is_package));
    found.expect("a package")
}

#[test]
fn systemd_never_gives_up_restarting_the_agent() {
    let unit = fs::read_to_string(source_path("deploy/debian").join(format!("{NAME}.service")));
    let unit = unit.expect("the unit");
    let (general, service) = unit.split_once("[Service]").expect("a service");
    assert!(general.contains("\nStartLimitIntervalSec=0\n"));
    assert!(service.contains("\nRestart=on-failure\nRestartSec="));
}

#[test]
fn the_debian_package_protects_secrets_and_does_not_conflict_with_consuls_paths() {
    let folder = tempfile::tempdir().expect("room");
    let package = package(folder.path());
    let listing = output_of(Command::new("dpkg-deb").arg("--contents").arg(package));
    for (path, wanted) in [
        ("/usr/bin/agent", "-rwxr-xr-x"),
        (
            "/usr/lib/systemd/system/consulcluster-agent.service",
            "-rw-r--r--",
        ),
        ("/etc/consulcluster-agent/", "drwxr-x---"),
        ("/etc/consulcluster-agent/agent.hcl", "-rw-r-----"),
        ("/var/lib/consulcluster-agent/", "drwxr-x---"),
    ] {
        let end = format!(" .{path}");
        let line = listing.lines().find(|line| line.ends_with(&end));
        let mode = line.and_then(|line| line.split(' ').next());
        assert_eq!(mode, Some(wanted), "{path}: {listing}");
    }
    for name in ["/bin/consul", "/consul.service", "/etc/consul.d"] {
        assert!(!listing.contains(name), "{listing}");
    }
}

#[test]
fn the_debian_package_depends_on_what_its_service_and_its_binary_need() {
    let folder = tempfile::tempdir().expect("room");
    let mut field = Command::new("dpkg-deb");
    let depends = output_of(field.arg("--field").arg(package(folder.path())));
    assert!(depends.contains("procps, libc6 (>= 2."), "{depends}");
}

#[test]
fn publishing_reports_the_digests_of_images_and_chart() {
    let folder = tempfile::tempdir().expect("room");
    let digest = |digit: &str| format!("sha256:{}", digit.repeat(64));
    let manifest =
        serde_json::json!({"manifests": [{"digest": digest("0")}], "digest": digest("1")});
    let docker = format!(r#"[ "$6" != '{{{{json .Manifest}}}}' ] || echo '{manifest}'"#);
    let helm = format!(
        "echo 'Pushed: chart' >&2; echo 'Digest: {}' >&2",
        digest("2")
    );
    for (name, script) in [("docker", docker), ("helm", helm)] {
        let file = folder.path().join(name);
        fs::write(&file, format!("#!/bin/sh\n{script}\n")).expect("a new file");
        fs::set_permissions(&file, fs::Permissions::from_mode(0o755)).expect("our own file");
    }
    let path = std::env::var("PATH").expect("a PATH");
    let mut publish = Command::new(source_path("deploy/release/publish"));
    publish.env("PATH", format!("{}:{path}", folder.path().display()));
    publish.env("TAG", concat!("v", env!("CARGO_PKG_VERSION")));
    publish.env("REGISTRY", "registry.invalid/owner");
    let image = digest("1");
    let chart = digest("2");
    let expected = format!("agent={image}\noperator={image}\nconsul={image}\nchart={chart}\n");
    assert_eq!(output_of(publish.arg("index")), expected);
}

/// Runs dpkg on a system under `root`. Maintainer scripts call the stubs in `root/commands` instead of the machine's commands.
fn dpkg(root: &Path, action: &str, package: &OsStr) {
    let is_root = rustix::process::geteuid().is_root();
    let mut command = Command::new(if is_root { "dpkg" } else { "unshare" });
    if !is_root {
        command.args(["--user", "--map-root-user", "--", "dpkg"]);
    }
    let commands = root.join("commands");
    let path = format!("{}:/usr/sbin:/usr/bin:/sbin:/bin", commands.display());
    command.env("PATH", path).arg("--root").arg(root);
    command.args(["--force-script-chrootless", "--force-depends", action]);
    output_of(command.arg(package));
}

#[test]
fn the_debian_package_starts_nothing_and_deletes_no_data() {
    let folder = tempfile::tempdir().expect("room");
    let package = package(folder.path());
    let root = folder.path().join("root");
    for path in ["commands", "var/lib/dpkg/info", "var/lib/dpkg/updates"] {
        fs::create_dir_all(root.join(path)).expect("a new folder");
    }
    fs::write(root.join("var/lib/dpkg/status"), "").expect("a new file");
    let record = root.join("commands/record");
    let script = "#!/bin/sh\necho \"${0##*/} $*\" >>\"$DPKG_ROOT/calls\"\n";
    fs::write(&record, script).expect("a new file");
    fs::set_permissions(&record, fs::Permissions::from_mode(0o755)).expect("our own file");
    for name in ["adduser", "chown", "systemctl"] {
        symlink("record", root.join("commands").join(name)).expect("a new link");
    }

    dpkg(&root, "--install", package.as_os_str());
    let config = root.join("etc").join(NAME).join("agent.hcl");
    let data = root.join("var/lib").join(NAME).join("raft");
    // The service's start condition treats an empty file as no configuration.
    assert_eq!(fs::read(&config).expect("a file"), b"");
    fs::write(&config, "server = true").expect("written");
    fs::write(&data, "log").expect("written");

    for (action, package) in [
        ("--install", package.as_os_str()),
        ("--remove", OsStr::new(NAME)),
    ] {
        dpkg(&root, action, package);
        let kept = fs::read_to_string(&config).unwrap_or_default();
        assert_eq!(kept, "server = true", "{action}");
        assert!(data.exists(), "{action}");
    }
    dpkg(&root, "--purge", OsStr::new(NAME));
    assert!(!config.exists());
    assert!(data.exists(), "data may be the last copy");

    let calls = fs::read_to_string(root.join("calls")).expect("scripts have run");
    assert!(calls.contains("adduser "), "{calls}");
    let mut words = calls.split_whitespace();
    assert!(
        !words.any(|word| ["start", "restart", "enable"].contains(&word)),
        "{calls}"
    );
}

#[test]
fn the_service_file_passes_systemd_analyze_verify() {
    let folder = tempfile::tempdir().expect("room");
    let file = folder.path().join(format!("{NAME}.service"));
    let unit = fs::read_to_string(source_path("deploy/debian").join(format!("{NAME}.service")));
    // Use a binary that exists on every machine.
    let unit = unit.expect("a file").replace("/usr/bin/agent", "/bin/true");
    fs::write(&file, unit).expect("a new file");
    let verify = Command::new("systemd-analyze")
        .arg("verify")
        .arg(&file)
        .output();
    let output = verify.expect("systemd-analyze (Debian: systemd) runs");
    // `systemd-analyze` also reads the machine's units, and may report problems with them.
    let messages = String::from_utf8_lossy(&output.stderr);
    let mut ours = messages.lines().filter(|line| line.contains(NAME));
    assert_eq!(ours.next(), None, "{messages}");
    assert!(output.status.success(), "{messages}");
}

#[test]
fn the_example_configuration_is_valid_once_it_has_a_key_and_certificates() {
    let folder = tempfile::tempdir().expect("room");
    let path = folder.path().to_str().expect("text");
    let example = fs::read_to_string(source_path("deploy/debian/agent.hcl")).expect("a file");
    let example = example.replace("/etc/consulcluster-agent", path) + "bind_addr = \"127.0.0.1\"";
    let validate = |text: &str| {
        fs::write(folder.path().join("agent.hcl"), text).expect("room");
        run("agent", &["validate", path])
    };
    let refusal = validate(&example).failure();
    assert!(refusal.contains("encrypt"), "{refusal}");

    for words in ["tls ca create", "tls cert create -server"] {
        let mut command = Command::new(tests::binary("agent"));
        output_of(command.args(words.split(' ')).current_dir(path));
    }
    let key = run("agent", &["keygen"]).success();
    validate(&example.replace("OUTPUT OF agent keygen", key.trim())).success();
}

/// The tests of the manual run the recipe, so they also cover the example.
#[test]
fn the_example_configuration_has_the_settings_of_the_secure_recipe() {
    let read = |path| fs::read_to_string(source_path(path)).expect("a file");
    let settings = |text: &str| -> Vec<String> {
        let own = ["#", "retry_join", "encrypt", "addresses"];
        let lines = text.lines().filter(|line| !line.is_empty());
        let shared = lines.filter(|line| !own.iter().any(|start| line.starts_with(start)));
        shared.map(str::to_owned).collect()
    };
    let page = read("docs/start/three-machines.md");
    let (_, rest) = page.split_once("cat > agent.hcl <<END").expect("a recipe");
    let (recipe, _) = rest.split_once("\nEND").expect("an end");
    assert_eq!(settings(&read("deploy/debian/agent.hcl")), settings(recipe));
}

/// The same sources produce the same files, so that anyone can verify a release.
#[test]
#[ignore = "make test-all"]
fn archives_and_packages_are_reproducible() {
    let folder = tempfile::tempdir().expect("room");
    let programs = folder.path().join("programs");
    fs::create_dir(&programs).expect("a new folder");
    for program in ["agent", "operator"] {
        fs::copy("/bin/true", programs.join(program)).expect("a copy");
    }
    let build = |name: &str| {
        let to = folder.path().join(name);
        package(&to);
        output_of(Command::new(source_path("deploy/release/chart")).arg(&to));
        let mut archive = Command::new(source_path("deploy/release/archive"));
        archive
            .arg(&programs)
            .arg("arm64")
            .arg(source_path("LICENSE"));
        output_of(archive.arg(&to));
        let mut plugin = Command::new(source_path("deploy/release/plugin-archive"));
        plugin.args(["/bin/true", "arm64"]);
        output_of(plugin.arg(source_path("LICENSE")).arg(&to));
        let files = fs::read_dir(to).expect("a folder").map(|file| {
            let path = file.expect("an entry").path();
            let content = fs::read(&path).expect("a file");
            (path.file_name().map(OsStr::to_owned), content)
        });
        let mut files: Vec<_> = files.collect();
        files.sort();
        files
    };
    let first = build("first");
    let second = build("second");
    assert_eq!(first.len(), 4);
    for (file, other) in first.iter().zip(&second) {
        assert!(file == other, "{:?} differs", file.0);
    }
}

/// Client-side `kubectl apply` stores each object in an annotation, and annotations are limited to 256 KiB in total.
#[test]
fn the_manifest_is_small_enough_for_client_side_apply() {
    let text = fs::read_to_string(source_path("deploy/install.yaml")).expect("a manifest");
    let mut count = 0;
    for document in serde_yaml::Deserializer::from_str(&text) {
        let object = Value::deserialize(document).expect("an object");
        let name = &object["metadata"]["name"];
        let size = object.to_string().len();
        assert!(size < 250 * 1024, "{name} has {size} bytes");
        count += 1;
    }
    assert!(count > 10, "{count} objects");
}
