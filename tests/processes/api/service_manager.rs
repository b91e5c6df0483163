//! An agent under a service manager: what it says about itself, and the watches in its files.

use std::fs;
use std::os::unix::net::UnixDatagram;

use tests::{Cluster, DEADLINE, Signal};

#[test]
fn agent_reports_its_state_and_runs_its_watches_until_it_ends() {
    let mut cluster = Cluster::new();
    let folder = cluster.folder().to_owned();
    let socket = UnixDatagram::bind(folder.join("notify")).expect("a free name");
    socket.set_read_timeout(Some(DEADLINE)).expect("a socket");
    let message = || {
        let mut buffer = [0; 256];
        let size = socket.recv(&mut buffer).expect("a message");
        String::from_utf8_lossy(&buffer[..size]).into_owned()
    };
    let file = folder.join("agent.hcl");
    let write = |key: &str| {
        let text = format!("watches {{ type = \"key\" key = \"{key}\" args = [\"cat\"] }}");
        fs::write(&file, text).expect("written");
    };
    write("one");
    let a = &mut cluster["A"];
    let variable = format!("NOTIFY_SOCKET={}", folder.join("notify").display());
    a.start_through(&["env", &variable]);
    let file_flag = format!("-config-file={}", file.display());
    let flags = ["-server", "-bootstrap", "-log-level=debug", &file_flag];
    a.start(&flags);
    assert_eq!(message(), "READY=1");
    a.wait_for_line("watch handler output: kind=key output=\"null");
    let mark = a.mark();
    a.cli(&["kv", "put", "one", "first"]).success();
    a.wait_for_line_after(mark, "watch handler output: kind=key output=\"{");
    write("two");
    let mark = a.mark();
    a.signal(Signal::HUP);
    assert!(message().starts_with("RELOADING=1\nMONOTONIC_USEC="));
    assert_eq!(message(), "READY=1");
    a.wait_for_line_after(mark, "watch handler output: kind=key output=\"null");
    a.signal(Signal::TERM);
    assert_eq!(message(), "STOPPING=1");
    a.wait_for_exit();
}
