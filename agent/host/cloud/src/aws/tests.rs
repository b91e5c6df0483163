use std::fs;

use super::*;
use crate::testing::{bodies, parse, search};

const EC2: &str = "provider=aws tag_key=role tag_value=\"a&b c\" endpoint=http://MOCK";
const KEYS: &str = "region=eu-west-1 access_key_id=AKID secret_access_key=hidden";
const METADATA: (&str, &str) = (instance::ENDPOINT, "http://MOCK");
const ROLE: &str = r#"{"Code": "Success", "AccessKeyId": "ROLE", "SecretAccessKey": "s", "Token": "role-token", "Expiration": "2999-01-01T00:00:00Z"}"#;

const FIRST: &str = r#"<?xml version="1.0"?><DescribeInstancesResponse xmlns="http://ec2.amazonaws.com/doc/2016-11-15/">
    <reservationSet><item><groupSet/><instancesSet>
      <item><privateIpAddress>10.0.0.1</privateIpAddress><ipAddress>192.0.2.1</ipAddress>
        <networkInterfaceSet><item><privateIpAddress>10.9.9.9</privateIpAddress>
          <ipv6AddressesSet><item><ipv6Address>2001:db8::1</ipv6Address></item></ipv6AddressesSet></item></networkInterfaceSet></item>
      <item><privateIpAddress>10.0.0.2</privateIpAddress></item>
    </instancesSet></item></reservationSet><nextToken>a+b&amp;=</nextToken></DescribeInstancesResponse>"#;
const LAST: &str = "<DescribeInstancesResponse><reservationSet><item><instancesSet><item>\
    <privateIpAddress>10.0.0.3</privateIpAddress></item></instancesSet></item></reservationSet></DescribeInstancesResponse>";

#[tokio::test]
async fn instances_of_all_pages_are_found_despite_throttling() {
    let busy =
        "<Response><Errors><Error><Code>RequestLimitExceeded</Code></Error></Errors></Response>";
    for (address_type, wanted) in [
        ("private_v4", &["10.0.0.1", "10.0.0.2", "10.0.0.3"][..]),
        ("public_v4", &["192.0.2.1"]),
        ("public_v6", &["2001:db8::1"]),
    ] {
        let entry = format!("{EC2} {KEYS} addr_type={address_type}");
        let (found, mock) = search(
            &entry,
            &[],
            &[(200, FIRST), (400, busy), (0, ""), (200, LAST)],
        )
        .await;
        assert_eq!(found.unwrap(), wanted);
        let form = "Action=DescribeInstances&Version=2016-11-15&Filter.1.Name=tag%3Arole&Filter.1.Value.1=a%26b+c\
            &Filter.2.Name=instance-state-name&Filter.2.Value.1=running&MaxResults=500";
        let bodies = bodies(&mock);
        assert_eq!(bodies[0], form);
        assert_eq!(bodies[3], format!("{form}&NextToken=a%2Bb%26%3D"));
        assert!(
            mock.requests()[0]
                .headers
                .contains("credential=akid/20231114/eu-west-1/ec2/aws4_request")
        );
    }
}

#[tokio::test]
async fn region_and_role_are_read_from_imdsv1_and_imdsv2() {
    for (token, has_header) in [
        ((200, "session"), true),
        ((404, ""), false),
        ((0, ""), false),
    ] {
        let answers = [
            token,
            (200, r#"{"region": "us-west-2"}"#),
            token,
            (200, "consul\n"),
            (200, ROLE),
            (200, LAST),
        ];
        let (found, mock) = search(EC2, &[METADATA, ("AWS_REGION", "other")], &answers).await;
        assert_eq!(found.unwrap(), ["10.0.0.3"]);
        let wanted = [
            "PUT /latest/api/token",
            "GET /latest/dynamic/instance-identity/document",
            "PUT /latest/api/token",
            "GET /latest/meta-data/iam/security-credentials/",
            "GET /latest/meta-data/iam/security-credentials/consul",
            "POST /",
        ];
        assert_eq!(mock.lines(), wanted);
        let requests = mock.requests();
        assert_eq!(
            requests[4]
                .headers
                .contains("x-aws-ec2-metadata-token: session\r\n"),
            has_header
        );
        for part in [
            "credential=role/20231114/us-west-2/ec2/",
            "x-amz-security-token: role-token\r\n",
        ] {
            assert!(requests[5].headers.contains(part), "{part}");
        }
    }
}

#[tokio::test]
async fn environment_variables_can_disable_the_instance_metadata() {
    let disabled = (instance::DISABLED, "true");
    let (found, mock) = search(EC2, &[METADATA, disabled], &[]).await;
    assert!(
        found
            .unwrap_err()
            .starts_with("the region is unknown, set region=REGION")
    );
    assert_eq!(mock.lines(), [""; 0]);
    let (found, mock) = search(EC2, &[METADATA, disabled, ("AWS_REGION", "eu-west-1")], &[]).await;
    assert!(
        found
            .unwrap_err()
            .starts_with("AWS_ACCESS_KEY_ID is not set")
    );
    assert_eq!(mock.lines(), [""; 0]);
    let (found, mock) = search(
        EC2,
        &[METADATA, ("AWS_EC2_METADATA_V1_DISABLED", "true")],
        &[(403, "")],
    )
    .await;
    assert!(found.unwrap_err().ends_with("answered 403"));
    assert_eq!(mock.lines(), ["PUT /latest/api/token"]);
}

#[tokio::test]
async fn profile_takes_precedence_over_the_instance_role() {
    let home = tempfile::tempdir().unwrap();
    fs::create_dir(home.path().join(".aws")).unwrap();
    let config = "[default]\naws_access_key_id = CONFIG\n[profile  chained]\nrole_arn = arn\naws_access_key_id=a\naws_secret_access_key=b";
    fs::write(home.path().join(".aws/config"), config).unwrap();
    let keys = "; keys\n[default]\r\naws_access_key_id = FIRST # comment\r\naws_secret_access_key=s\n[b]\nAWS_ACCESS_KEY_ID=SECOND\naws_secret_access_key=s";
    fs::write(home.path().join(".aws/credentials"), keys).unwrap();
    for (profile, wanted) in [
        ("default", "credential=first/"),
        ("b", "credential=second/"),
        ("chained", "has role_arn, which is not supported"),
        ("none", "there is no profile \"none\""),
    ] {
        let variables = [
            METADATA,
            ("HOME", home.path().to_str().unwrap()),
            ("AWS_PROFILE", profile),
        ];
        let (found, mock) = search(&format!("{EC2} region=r"), &variables, &[(200, LAST)]).await;
        let text = found.map_or_else(|error| error, |_| mock.requests()[0].headers.clone());
        assert!(text.contains(wanted), "{profile}: {text}");
    }
}

#[tokio::test]
async fn ecs_discovery_searches_all_clusters_in_the_region_of_the_agents_own_task() {
    let tasks = r#"{"tasks": [
        {"desiredStatus": "RUNNING", "tags": [{"key": "role", "value": "server"}],
         "attachments": [{"details": [{"name": "subnetId", "value": "s"}, {"name": "privateIPv4Address", "value": "10.0.0.1"}]}]},
        {"desiredStatus": "STOPPED", "tags": [{"key": "role", "value": "server"}],
         "attachments": [{"details": [{"name": "privateIPv4Address", "value": "10.0.0.2"}]}]},
        {"desiredStatus": "RUNNING", "tags": [{"key": "role", "value": "client"}],
         "attachments": [{"details": [{"name": "privateIPv4Address", "value": "10.0.0.3"}]}]}]}"#;
    let many = serde_json::json!({"taskArns": vec!["t"; 101]})
        .to_string()
        .leak();
    let answers = [
        (200, r#"{"TaskARN": "arn:aws:ecs:us-east-2:1:task/c/0"}"#),
        (200, ROLE),
        (200, r#"{"clusterArns": ["empty"], "nextToken": "n"}"#),
        (400, r#"{"__type": "ThrottlingException"}"#),
        (200, r#"{"clusterArns": ["c"]}"#),
        (200, r#"{"taskArns": []}"#),
        (200, many),
        (200, r#"{"tasks": []}"#),
        (200, tasks),
    ];
    let variables = [
        ("ECS_CONTAINER_METADATA_URI_V4", "http://MOCK/v4/id"),
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://MOCK/role"),
        ("AWS_ENDPOINT_URL_ECS", "http://MOCK"),
    ];
    let entry = "provider=aws service=ecs ecs_family=consul tag_key=role tag_value=server";
    let (found, mock) = search(entry, &variables, &answers).await;
    assert_eq!(found.unwrap(), ["10.0.0.1"]);
    assert_eq!(mock.lines()[..2], ["GET /v4/id/task", "GET /role"]);
    let bodies = bodies(&mock);
    assert_eq!(bodies[4], r#"{"nextToken":"n"}"#);
    assert_eq!(
        bodies[6],
        r#"{"cluster":"c","desiredStatus":"RUNNING","family":"consul"}"#
    );
    assert_eq!(
        bodies[8],
        r#"{"cluster":"c","tasks":["t"],"include":["TAGS"]}"#
    );
    let headers = &mock.requests()[8].headers;
    assert!(
        headers.contains("/us-east-2/ecs/") && headers.contains("v20141113.describetasks\r\n"),
        "{headers}"
    );
}

#[tokio::test]
async fn api_errors_name_the_action_and_contain_no_secret() {
    let entry = format!("{EC2} {KEYS} session_token=hidden-too");
    let refused = "<Response><Errors><Error><Code>AuthFailure</Code><Message>Not hidden-too</Message></Error></Errors></Response>";
    let (found, mock) = search(&entry, &[], &[(401, refused)]).await;
    let wanted = format!(
        "ec2:DescribeInstances failed: http://{} answered 401 AuthFailure: Not ...",
        mock.address
    );
    assert_eq!(found, Err(wanted));
    for body in ["<html></html>", &FIRST[..300], ""] {
        let (found, _) = search(&entry, &[], &[(200, body)]).await;
        assert!(found.unwrap_err().ends_with("check the endpoint"), "{body}");
    }
}

#[test]
fn default_endpoints_follow_the_region() {
    for (is_dual, region, wanted) in [
        (false, "eu-west-1", "https://ec2.eu-west-1.amazonaws.com/"),
        (
            false,
            "cn-north-1",
            "https://ec2.cn-north-1.amazonaws.com.cn/",
        ),
        (true, "eu-west-1", "https://ec2.eu-west-1.api.aws/"),
    ] {
        let env = |name: &str| (name == "AWS_USE_DUALSTACK_ENDPOINT").then(|| is_dual.to_string());
        assert_eq!(endpoint(&env, "ec2", region).unwrap().as_str(), wanted);
    }
}

#[test]
fn argument_errors_suggest_a_fix_and_omit_values() {
    for (arguments, wanted) in [
        ("tag_value=hidden", "set tag_key and tag_value"),
        (
            "tag_kye=hidden",
            "unknown setting \"tag_kye\": the settings are region, tag_key",
        ),
        ("tag_key=k region=hidden.example/", "region must be a name"),
        (
            "tag_key=k endpoint=http://u:hidden@h",
            "endpoint cannot have a user",
        ),
        (
            "secret_access_key=a hidden tag_key=k",
            "setting number 3 has no valid name",
        ),
        ("secret_access_key=hidden= tag_key=k", "needs double quotes"),
    ] {
        let error = parse(&format!("provider=aws {arguments}"))
            .err()
            .expect(arguments);
        assert!(
            error.contains(wanted) && !error.contains("hidden"),
            "{error}"
        );
    }
}
