//! HAProxy fills a `server-template` from SRV records.

use serde_json::json;
use tests::Process;

use crate::instances::Instances;
use crate::isolated;
use crate::page::Section;
use crate::secure::Secure;

#[test]
#[ignore = "make test-all"]
fn haproxy_tracks_a_hundred_instances_through_dns() {
    let mut secure = Secure::start();
    let section = Section::of("HAProxy");
    let token = section.token(&secure);
    secure.write("PUT", "/v1/agent/token/dns", &json!({"Token": token}));
    let mut instances = Instances::new(&[]);
    for number in 0..100 {
        instances.add(&secure, number);
    }

    let address = secure.cluster.block.socket(10, 8080);
    let config = format!(
        "global
    maxconn 100
defaults
    mode http
    timeout connect 1m
    timeout client 1m
    timeout server 1m
frontend web
    bind {address}
    default_backend web
{}",
        section.config("haproxy", &secure, &token)
    );
    let mut command = isolated("haproxy", secure.cluster.folder());
    command.args(["-db", "-f", &secure.write_file("haproxy.cfg", &config)]);
    let _haproxy = Process::start("haproxy", command);
    instances.wait_until_balanced_by(address);

    secure.kill_leader();
    for number in 0..10 {
        instances.fail(&secure, number);
        instances.add(&secure, 100 + number);
    }
    instances.wait_until_balanced_by(address);
}
