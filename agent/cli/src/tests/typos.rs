//! A mistyped command line is refused before the first request, and its ordinary neighbours work.

use super::*;

#[test]
fn mistyped_command_sends_no_request() {
    for (line, wanted) in [
        ("kv put k -cas", "move -cas forward"),
        ("kv put k --flags=1", "move -flags forward"),
        ("kv put k -aquire", "move -aquire forward"),
        (
            "event -name=deploy -node=web -tag=a -service",
            "flag needs an argument",
        ),
        ("event -name=deploy v2 -node=web", "move -node forward"),
        ("lock job -timeout=1s true", "move -timeout forward"),
        ("maint -enable -reason -service=web", "-reason has no value"),
        ("maint -enable -service=", "-service is empty"),
        ("exec -node= reboot", "-node is empty"),
        ("event -name=deploy -service=", "-service is empty"),
        (
            "acl token create -policy-name=p -expires-ttl=",
            "-expires-ttl is empty",
        ),
        (
            "acl binding-rule update -id=a -method=m",
            "-method has no effect",
        ),
        ("config history -purge -kind=mesh -name=", "-name is empty"),
        ("kv history -purge -recurse", "Missing KEY"),
        ("intention create -file", "at least one file"),
        ("intention create -file -meta=a=b -", "-meta has no effect"),
        ("services register -port=80 web.hcl", "-port has no effect"),
        ("snapshot agent -aws-s3-region=r", "need -aws-s3-bucket"),
    ] {
        let ran = ran(line, &[]);
        assert_eq!((ran.code, ran.sent.len()), (1, 0), "{line}");
        assert!(ran.err.contains(wanted), "{line}: {}", ran.err);
    }
}

#[test]
fn value_may_begin_with_a_dash() {
    for value in ["-1", "-1.5", "-----BEGIN", "-Xmx1g", "--data", "-v"] {
        let ran = ran(&format!("kv put k {value}"), &[(200, "true")]);
        assert_eq!((ran.code, ran.bodies), (0, vec![value.to_owned()]));
    }
    assert_eq!(ran("kv put -- k -cas", &[(200, "true")]).bodies, ["-cas"]);
    good("maint -enable -reason=-service", &[(200, "")]);
}

#[test]
fn request_for_tls_that_cannot_be_parsed_is_refused() {
    let ran = run_with("leave", "", &[("CONSUL_HTTP_SSL", "yes")], &[]);
    assert_eq!((ran.code, ran.sent.len()), (1, 0));
}
