use std::fs;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use crate::testing::{bodies, parse, search, search_at};
use agent_testing::{ScriptedAnswer, ScriptedServer};

const BY_TAG: &str =
    "provider=azure subscription_id=sub tag_name=role tag_value=server endpoint=http://MOCK";
const MOCKS: [(&str, &str); 2] = [
    ("AZURE_AUTHORITY_HOST", "http://MOCK/"),
    ("AZURE_POD_IDENTITY_AUTHORITY_HOST", "http://MOCK"),
];
const TOKEN: ScriptedAnswer = (200, r#"{"access_token": "bearer-secret"}"#);
const INTERFACES: &str = r#"{"nextLink": null, "value": [
    {"tags": {"Role": "server"}, "properties": {"ipConfigurations": [
        {"properties": {"privateIPAddress": "10.0.0.1"}}, {"properties": {}}, {"properties": {"privateIPAddress": "fd00::1"}}]}},
    {"tags": {"role": "Server"}, "properties": {"ipConfigurations": [{"properties": {"privateIPAddress": "10.0.0.2"}}]}},
    {"tags": null, "properties": {"ipConfigurations": [{"properties": {"privateIPAddress": "10.0.0.3"}}]}},
    {"tags": {"role": "server"}}]}"#;

#[tokio::test]
async fn tagged_interfaces_are_found_with_a_client_secret() {
    let entry = format!("{BY_TAG} tenant_id=t secret_access_key=\"a+b=\"");
    let variables = [
        MOCKS[0],
        ("ARM_CLIENT_ID", "c"),
        ("AZURE_CLIENT_ID", "other"),
        ("ARM_TENANT_ID", "other"),
    ];
    let (found, mock) = search(&entry, &variables, &[TOKEN, (429, ""), (200, INTERFACES)]).await;
    assert_eq!(found.unwrap(), ["10.0.0.1", "fd00::1"]);
    let list = "GET /subscriptions/sub/providers/Microsoft.Network/networkInterfaces?api-version=2022-01-01";
    assert_eq!(mock.lines(), ["POST /t/oauth2/v2.0/token", list, list]);
    let scope = format!(
        "http%3A%2F%2F{}%2F.default",
        mock.address.replace(':', "%3A")
    );
    assert_eq!(
        bodies(&mock)[0],
        format!("grant_type=client_credentials&client_id=c&scope={scope}&client_secret=a%2Bb%3D")
    );
    assert!(
        mock.requests()[2]
            .headers
            .contains("authorization: bearer bearer-secret\r\n")
    );
}

#[tokio::test]
async fn scale_set_is_found_with_a_managed_identity_despite_transient_metadata_errors() {
    let entry =
        "provider=azure resource_group=\"a/b\" vm_scale_set=set client_id=c endpoint=http://MOCK";
    let variables = [MOCKS[1], ("ARM_SUBSCRIPTION_ID", "sub")];
    let (found, mock) = search(
        entry,
        &variables,
        &[(404, ""), (410, ""), TOKEN, (200, INTERFACES)],
    )
    .await;
    assert_eq!(
        found.unwrap(),
        ["10.0.0.1", "10.0.0.2", "10.0.0.3", "fd00::1"]
    );
    let requests = mock.requests();
    let resource = format!("http%3A%2F%2F{}%2F", mock.address.replace(':', "%3A"));
    assert_eq!(
        requests[2].line,
        format!(
            "GET /metadata/identity/oauth2/token?api-version=2018-02-01&resource={resource}&client_id=c"
        )
    );
    assert!(requests[2].headers.contains("metadata: true\r\n"));
    let list = "GET /subscriptions/sub/resourceGroups/a%2Fb/providers/Microsoft.Compute/virtualMachineScaleSets/set\
        /networkInterfaces?api-version=2018-10-01";
    assert_eq!(requests[3].line, list);
}

#[tokio::test]
async fn workload_identity_sends_its_token_and_never_shows_it() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "hidden\n").unwrap();
    let variables = [
        MOCKS[0],
        ("AZURE_FEDERATED_TOKEN_FILE", file.path().to_str().unwrap()),
        ("AZURE_TENANT_ID", "t"),
        ("AZURE_CLIENT_ID", "c"),
    ];
    let refused =
        r#"{"error": "invalid_client", "error_description": "AADSTS700211: hidden\r\nTrace"}"#;
    let (found, mock) = search(BY_TAG, &variables, &[(401, refused)]).await;
    assert!(
        found
            .unwrap_err()
            .ends_with("answered 401 invalid_client: AADSTS700211: ... Trace")
    );
    let body = bodies(&mock).remove(0);
    assert!(
        body.contains("client-assertion-type%3Ajwt-bearer&")
            && body.ends_with("&client_assertion=hidden"),
        "{body}"
    );
}

#[tokio::test]
async fn next_page_is_followed_only_on_the_same_server() {
    let other = ScriptedServer::start(&[]).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let link = |to: &str| format!(r#"{{"value": [], "nextLink": "http://{to}/page2"}}"#);
    let answers = [
        TOKEN.1.to_owned(),
        link(&address),
        INTERFACES.to_owned(),
        TOKEN.1.to_owned(),
        link(&other.address),
    ];
    // A hand-written server, because the responses must contain the server's own address.
    tokio::spawn(async move {
        for body in answers {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.push(stream.read_u8().await.unwrap());
            }
            let response = format!(
                "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            );
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    });
    assert_eq!(
        search_at(&address, BY_TAG, &MOCKS).await.unwrap(),
        ["10.0.0.1", "fd00::1"]
    );
    let error = search_at(&address, BY_TAG, &MOCKS).await.unwrap_err();
    assert!(
        error.contains("links to another server for its next page"),
        "{error}"
    );
    assert_eq!(other.lines(), [""; 0]);
}

#[tokio::test]
async fn retry_after_is_respected() {
    let began = tokio::time::Instant::now();
    // The mock asks for one second.
    let (found, _) = search(BY_TAG, &MOCKS, &[TOKEN, (429, ""), (200, INTERFACES)]).await;
    assert!(found.is_ok() && began.elapsed() >= Duration::from_secs(1));
}

#[test]
fn argument_errors_suggest_a_fix() {
    for (arguments, wanted) in [
        ("tenant_id=t", "set either tag_name and tag_value, or"),
        (
            "tag_name=a tag_value=b resource_group=c vm_scale_set=d",
            "set either",
        ),
        ("vm_scale_set=d", "set both resource_group and vm_scale_set"),
        (
            "tag_name=a tag_value=b endpoint=http://192.0.2.1",
            "use https",
        ),
    ] {
        let error = parse(&format!("provider=azure {arguments}"))
            .err()
            .expect(arguments);
        assert!(error.contains(wanted), "{error}");
    }
}
