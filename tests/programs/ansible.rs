//! Ansible's modules create ACL objects, a service and a key. A second run finds that they already exist.

use crate::page::Section;
use crate::secure::Secure;
use crate::{installed, isolated, run};

const TASKS: &str = r#"  gather_facts: false
  tasks:
  - community.general.consul_policy: {name: web, rules: 'service "web" { policy = "read" }'}
  - community.general.consul_role: {name: web, policies: [{name: web}]}
  - community.general.consul_token: {accessor_id: 0b0e5c52-9d0c-4f6e-8a43-5f1c2d7e9a10, roles: [{name: web}]}
  - community.general.consul_agent_service: {name: web, id: web1, service_port: 80, tags: [a]}
  - community.general.consul_kv: {key: app/mode, value: live}
"#;

#[test]
#[ignore = "make test-all"]
fn playbook_rerun_after_a_leader_change_finds_the_objects_of_the_first_run() {
    let mut secure = Secure::start();
    let section = Section::of("Ansible");
    let playbook = section.config("yaml", &secure, &section.token(&secure)) + TASKS;
    let mut command = isolated(
        installed("ansible").join("bin/ansible-playbook"),
        secure.cluster.folder(),
    );
    command.arg(secure.write_file("playbook.yaml", &playbook));
    command.env("LC_ALL", "C.UTF-8");

    let first = run(&mut command).success();
    assert!(first.contains("changed=5"), "{first}");
    secure.kill_leader();
    secure.wait_for_passing("web", &["web1"]);
    let second = run(&mut command).success();
    // The modules always rewrite a role that links to a policy by name. They do the same against Consul.
    assert!(second.contains("changed=1"), "{second}");
}
