//! An application with Spring Cloud Consul registers itself, discovers instances, and reloads a property from a key.

use std::path::Path;
use std::process::Command;

use serde_json::json;
use tests::{Http, Process, Signal, eventually};

use crate::page::Section;
use crate::secure::Secure;
use crate::{equal, installed, isolated, run, source};

/// An isolated command of the JDK in the user's `PATH`, because the system's JDK may be too old.
fn jdk_tool(name: &str, home: &Path) -> Command {
    let mut command = isolated(name, home);
    command.env("PATH", std::env::var_os("PATH").expect("PATH is set"));
    command
}

#[test]
#[ignore = "make test-all"]
fn application_discovers_itself_and_reloads_its_configuration() {
    let libraries = installed("spring");
    let mut secure = Secure::start();
    let section = Section::of("Spring Cloud Consul");
    secure.write_file(
        "application.properties",
        &section.config("properties", &secure, &section.token(&secure)),
    );

    let address = secure.cluster.block.socket(41, 8080);
    let home = secure.cluster.folder();
    let import = "-importcert -noprompt -keystore trust -storepass public -file".split(' ');
    run(jdk_tool("keytool", home).args(import).arg(secure.ca_file())).success();
    run(jdk_tool("javac", home)
        .args(["--release", "25", "-d", ".", "-cp"])
        .arg(libraries.join("*"))
        .arg(source("spring/Shop.java")))
    .success();

    let mut java = jdk_tool("java", home);
    java.args([
        "-XX:TieredStopAtLevel=1",
        "-Djavax.net.ssl.trustStore=trust",
        "-Djavax.net.ssl.trustStorePassword=public",
    ]);
    java.args(["-cp", &format!(".:{}/*", libraries.display()), "shop.Shop"]);
    java.arg(format!("--server.address={}", address.ip()));
    secure.write("PUT", "/v1/kv/config/shop/greeting", &json!("first"));
    let application = Process::start("spring", java);
    application.wait_for_line("Started Shop");

    let follows = |secure: &Secure, greeting: &str| {
        secure.write("PUT", "/v1/kv/config/shop/greeting", &json!(greeting));
        eventually("the property and the instance", || {
            let reply = Http { address }
                .get("/")
                .map_err(|error| error.to_string())?;
            equal(reply.text(), format!("{greeting} 1"))
        });
        secure.wait_for_passing("shop", &["shop"]);
    };

    follows(&secure, "hello");
    secure.kill_leader();
    follows(&secure, "again");
    application.signal(Signal::TERM);
    eventually("the service is gone", || {
        equal(secure.get("/v1/catalog/service/shop")?, json!([]))
    });
}
