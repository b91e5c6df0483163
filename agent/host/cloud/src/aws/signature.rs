//! Signature Version 4 for the POST requests to EC2 and ECS. Pure.

use std::time::SystemTime;

use aws_sigv4::http_request::{self, SignableBody, SignableRequest, SigningError, SigningSettings};
use aws_sigv4::sign::v4::SigningParams;
use jiff::Timestamp;
use rusty_s3::Credentials;
use tracing::{Dispatch, dispatcher};
use url::Url;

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
) -> Result<Vec<(&'static str, String)>, SigningError> {
    let token = keys.token().map(str::to_owned);
    let keys =
        aws_credential_types::Credentials::new(keys.key(), keys.secret(), token, None, "agent");
    let identity = keys.into();
    let time = SystemTime::try_from(scope.time).expect("the system's clock gave this time");
    let parameters = SigningParams::builder()
        .identity(&identity)
        .name(scope.service)
        .region(scope.region)
        .time(time)
        .settings(SigningSettings::default())
        .build()
        .expect("all required parameters are set");

    let unsigned = headers.iter().map(|(name, value)| (*name, value.as_str()));
    let request = SignableRequest::new(
        "POST",
        url.as_str(),
        unsigned,
        SignableBody::Bytes(body.as_bytes()),
    )?;
    let sign = || http_request::sign(request, &parameters.into());
    // The library would log the access key ID at the level TRACE.
    let (instructions, _) = dispatcher::with_default(&Dispatch::none(), sign)?.into_parts();
    let (added, _) = instructions.into_parts();
    let added = added
        .iter()
        .map(|header| (header.name(), header.value().to_owned()));
    Ok(headers.iter().cloned().chain(added).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signature_covers_the_url_the_headers_and_the_session_token() {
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
            )
            .unwrap();
            let wanted = format!(
                "AWS4-HMAC-SHA256 Credential=AKID/20231114/eu-west-1/ec2/aws4_request, \
                 SignedHeaders=content-type;host;x-amz-date;x-amz-security-token;x-amz-target, Signature={signature}"
            );
            assert!(signed.contains(&("authorization", wanted)), "{signed:?}");
            assert!(signed.contains(&("x-amz-security-token", "session".to_owned())));
        }
    }
}
