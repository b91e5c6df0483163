use super::*;

struct Host(tempfile::TempDir);

impl Host {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    /// Creates a host on which this agent, after the takeover, has deregistered `old` and `again` and registered `new`.
    fn swapped() -> Self {
        let host = Self::new();
        for name in ["again", "kept", "old"] {
            host.register_in_consul(name);
            host.set_time(&format!("services/{name}"), 1);
        }
        host.swap();
        host.write("before-takeover/local.snapshot", &json!(""));
        host.remove("registrations/services/again");
        host.remove("registrations/services/old");
        host.write(
            "registrations/services/new",
            &json!({"Definition": {"name": "new"}}),
        );
        host
    }

    fn swapped_without_baseline() -> Self {
        let host = Self::swapped();
        host.remove(&format!("{REGISTRATIONS}/{}", merge::BASELINE));
        host.set_time(REGISTRATIONS, 2);
        host
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, content: &Value) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), content.to_string()).unwrap();
    }

    fn read(&self, name: &str) -> Value {
        serde_json::from_slice(&fs::read(self.path(name)).unwrap()).unwrap()
    }

    fn remove(&self, name: &str) {
        fs::remove_file(self.path(name)).unwrap();
    }

    fn set_time(&self, name: &str, seconds: u64) {
        let file = fs::File::open(self.path(name)).unwrap();
        file.set_modified(UNIX_EPOCH + Duration::from_secs(seconds))
            .unwrap();
    }

    fn register_in_consul(&self, name: &str) {
        self.write(
            &format!("services/{name}"),
            &json!({"Service": {"ID": name, "Service": name}}),
        );
    }

    fn store(&self) -> io::Result<()> {
        let found = Registrations::read(self.0.path()).unwrap();
        found.store(&Env::real(), self.0.path(), &[], &[])
    }

    fn swap(&self) -> Vec<String> {
        self.store().unwrap();
        self.services(REGISTRATIONS)
    }

    fn services(&self, directory: &str) -> Vec<String> {
        let found = files(&self.path(directory).join(SERVICES), "Definition").unwrap();
        found
            .values()
            .map(|file| text(&file["Definition"], "name").to_owned())
            .collect()
    }
}

#[test]
fn repeated_takeover_applies_only_what_consul_has_changed() {
    for host in [Host::swapped(), Host::swapped_without_baseline()] {
        host.register_in_consul("again");
        let obstacle = host.path("registrations/services/again.tmp");
        fs::create_dir(&obstacle).unwrap();
        host.store().unwrap_err();
        fs::remove_dir(obstacle).unwrap();
        assert_eq!(host.swap(), ["again", "kept", "new"]);

        host.remove("services/kept");
        assert_eq!(host.swap(), ["again", "new"]);
        fs::remove_dir_all(host.path(SERVICES)).unwrap();
        assert_eq!(host.swap(), ["again", "new"]);
        assert_eq!(
            host.services("registrations.before-merge-1"),
            ["kept", "new"]
        );
    }
}

#[test]
fn takeover_after_an_undo_uses_consuls_services_if_no_baseline_was_stored() {
    let host = Host::swapped_without_baseline();
    write_back(&Env::real(), host.0.path()).unwrap();
    host.remove("before-takeover/local.snapshot");
    for path in files(&host.path(SERVICES), "Service").unwrap().keys() {
        fs::remove_file(path).unwrap();
    }
    host.register_in_consul("later");
    assert_eq!(host.swap(), ["later"]);
}

#[test]
fn repeated_takeover_keeps_the_latest_ttl_update() {
    let host = Host::new();
    let own = "registrations/checks/state/c";
    let passing = |expires: u64| json!({"CheckID": "c", "Status": "passing", "Expires": expires});
    host.write("checks/state/c", &passing(9));
    host.swap();
    host.write(own, &result("c", "critical", "", 5));
    host.swap();
    assert_eq!(host.read(own)["Status"], "critical");
    host.write("checks/state/c", &passing(10));
    host.swap();
    assert_eq!(host.read(own)["Status"], "passing");
}

#[test]
fn sidecar_without_check_files_gets_the_default_checks() {
    let host = Host::new();
    let sidecar = json!({"Service": "web-sidecar-proxy", "Address": "127.0.0.2", "Port": 21000});
    host.write(
        "services/1",
        &json!({"Service": sidecar, "LocallyRegisteredAsSidecar": true}),
    );
    host.swap();
    let [listening, alias] = [1, 2].map(|number| {
        host.read(&format!(
            "registrations/checks/service%3aweb-sidecar-proxy%3a{number}"
        ))
    });
    assert_eq!(listening["Definition"]["tcp"], "127.0.0.2:21000");
    assert_eq!(alias["Definition"]["aliasservice"], "web");
}

#[test]
fn converted_alias_check_takes_its_result_from_the_catalog() {
    let host = Host::new();
    host.write(
        "checks/c",
        &json!({"Check": {"CheckID": "c", "Name": "c"}, "ChkType": {"AliasNode": "other"}}),
    );
    host.swap();
    assert_eq!(
        host.read("registrations/checks/state/c")["IsInCatalog"],
        true
    );
}

#[test]
fn named_ports_are_kept_and_unknown_fields_are_listed() {
    let ports = json!([{"Name": "http", "Port": 80, "Default": true}]);
    let file = json!({"Service": {"Service": "web", "Port": 0, "Ports": ports, "New": 1, "Unset": {"Mode": ""}, "CreateIndex": 3}});
    let web = service(&file).unwrap().1.to_service().unwrap().service;
    assert_eq!((web.port, web.ports().len()), (80, 1));
    let host = Host::new();
    host.write("services/web", &file);
    assert_eq!(
        Registrations::read(host.0.path()).unwrap().left_out(),
        ["the field New of the service \"web\""]
    );
}

#[test]
fn files_written_for_consul_have_no_empty_fields() {
    let proxy =
        json!({"Mode": "", "TransparentProxy": {"DialedDirectly": false}, "Config": {"a": 0}});
    let (_, file) =
        service_for_consul(&json!({"Definition": {"name": "web", "proxy": proxy}})).unwrap();
    assert_eq!(file["Service"]["proxy"], json!({"Config": {"a": 0}}));
    let check = json!({"name": "c", "ttl": "1h", "tcpusetls": false, "failuresbeforewarning": 0});
    let (_, file) = check_for_consul(&json!({"Definition": check})).unwrap();
    assert_eq!(file["ChkType"], json!({"name": "c", "ttl": "1h"}));
}

#[test]
fn damaged_check_file_stops_only_the_first_conversion() {
    let host = Host::new();
    host.register_in_consul("web");
    fs::create_dir(host.path(CHECKS)).unwrap();
    fs::write(host.path("checks/up"), "{").unwrap();
    let refused = Registrations::read(host.0.path());
    assert!(matches!(refused, Err(Error::DamagedCheck(..))));

    host.remove("checks/up");
    assert_eq!(host.swap(), ["web"]);
    fs::write(host.path("checks/up"), "{").unwrap();
    assert_eq!(host.swap(), ["web"]);
}
