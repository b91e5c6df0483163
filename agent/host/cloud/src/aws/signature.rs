//! Signature Version 4 for a POST without a query, which is all that EC2 and ECS need. Pure.

use data_encoding::HEXLOWER;
use jiff::Timestamp;
use ring::{digest, hmac};
use rusty_s3::Credentials;
use url::{Position, Url};

use crate::transport::Headers;

/// What a signature is valid for.
pub(super) struct Scope<'a> {
    pub(super) service: &'a str,
    pub(super) region: &'a str,
    pub(super) time: Timestamp,
}

/// Returns `headers` together with the signature headers. Header names must be in lower case.
pub(super) fn sign_post(
    keys: &Credentials,
    scope: &Scope<'_>,
    url: &Url,
    headers: Headers<'_>,
    body: &str,
) -> Vec<(&'static str, String)> {
    let time = scope.time.strftime("%Y%m%dT%H%M%SZ").to_string();
    let date = scope.time.strftime("%Y%m%d").to_string();
    let mut headers = headers.to_vec();
    headers.push((
        "host",
        url[Position::BeforeHost..Position::AfterPort].to_owned(),
    ));
    headers.push(("x-amz-date", time.clone()));
    headers.extend(
        keys.token()
            .map(|token| ("x-amz-security-token", token.to_owned())),
    );
    headers.sort();

    let names = headers
        .iter()
        .map(|(name, _)| *name)
        .collect::<Vec<_>>()
        .join(";");
    let lines: String = headers
        .iter()
        .map(|(name, value)| format!("{name}:{value}\n"))
        .collect();
    // All services but S3 escape the escaped path again.
    let path = agent_client::escape_path(url.path());
    let request = format!("POST\n{path}\n\n{lines}\n{names}\n{}", sha256(body));
    let parts = [date.as_str(), scope.region, scope.service, "aws4_request"];
    let scope = parts.join("/");
    let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", sha256(&request));

    let mac = |key: Vec<u8>, text: &str| {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), text.as_bytes())
            .as_ref()
            .to_vec()
    };
    let key = parts
        .into_iter()
        .fold(format!("AWS4{}", keys.secret()).into_bytes(), mac);
    let id = keys.key();
    let signature = HEXLOWER.encode(&mac(key, &text));
    headers.push((
        "authorization",
        format!(
            "AWS4-HMAC-SHA256 Credential={id}/{scope}, SignedHeaders={names}, Signature={signature}"
        ),
    ));
    headers
}

fn sha256(text: &str) -> String {
    HEXLOWER.encode(digest::digest(&digest::SHA256, text.as_bytes()).as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected values were computed with Amazon's crate aws-sigv4 1.7.2.
    #[test]
    fn signatures_match_amazons_library() {
        let keys = Credentials::new_with_token("AKID", "secret", "session");
        let time = Timestamp::from_second(1_700_000_000).unwrap();
        let scope = Scope {
            service: "ec2",
            region: "eu-west-1",
            time,
        };
        let headers = [
            ("x-amz-target", "T".to_owned()),
            ("content-type", crate::api::FORM.to_owned()),
        ];
        for (url, signature) in [
            (
                "https://ec2.eu-west-1.amazonaws.com",
                "e225b380532cd4aa58591ad502e75da54f65c611eb00218f113bbd16e54984bf",
            ),
            (
                "http://127.0.0.1:4566/a%20b/",
                "ca7880dd1fe64c8e34f8acb62f2a26f9b6045faa689753cd070b1ba3659aba5f",
            ),
        ] {
            let signed = sign_post(
                &keys,
                &scope,
                &url.parse().unwrap(),
                &headers,
                "Action=DescribeInstances",
            );
            let wanted = format!(
                "AWS4-HMAC-SHA256 Credential=AKID/20231114/eu-west-1/ec2/aws4_request, \
                 SignedHeaders=content-type;host;x-amz-date;x-amz-security-token;x-amz-target, Signature={signature}"
            );
            assert_eq!(signed.last(), Some(&("authorization", wanted)));
        }
    }
}
