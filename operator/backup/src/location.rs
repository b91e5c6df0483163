//! Location of a snapshot, for the agent's command line and for users. Pure.

use operator_api::crd::{Destination, PvcDestination, S3Destination, ServerSideEncryption};

/// Mount path of the volume in the Job's pod.
pub const MOUNT: &str = "/backup";

/// A file in a destination, or the whole destination.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Location {
    /// The volume or bucket.
    pub destination: Destination,
    /// Name of the file. Empty for the whole destination.
    pub file: String,
}

fn joined(parts: &[&str]) -> String {
    let parts = parts.iter().copied().filter(|part| !part.is_empty());
    parts.collect::<Vec<_>>().join("/")
}

impl Location {
    /// Whether this is the whole destination.
    pub fn is_whole(&self) -> bool {
        self.file.is_empty()
    }

    /// Location for users: `pvc://CLAIM/PATH/FILE` or `s3://BUCKET/PREFIX/FILE`.
    pub fn location(&self) -> String {
        let file = &self.file;
        match (&self.destination.pvc, &self.destination.s3) {
            (Some(PvcDestination { claim_name, path }), _) => {
                format!("pvc://{}/{file}", joined(&[claim_name, path]))
            }
            (None, Some(s3)) => format!("s3://{}/{file}", joined(&[&s3.bucket, &s3.prefix])),
            (None, None) => file.clone(),
        }
    }

    /// Argument for the agent in the Job's pod. That of a whole destination ends in `/`.
    pub fn argument(&self) -> String {
        match &self.destination.pvc {
            Some(claim) => format!("{}/{}", joined(&[MOUNT, &claim.path]), self.file),
            None => self.location(),
        }
    }
}

/// Whether both destinations are the same directory, or the same bucket and prefix. Credentials are ignored.
pub(crate) fn is_same_place(a: &Destination, b: &Destination) -> bool {
    match (&a.s3, &b.s3) {
        (Some(a), Some(b)) => {
            (&a.endpoint, &a.bucket, &a.prefix) == (&b.endpoint, &b.bucket, &b.prefix)
        }
        _ => a == b,
    }
}

/// Flags of the agent for a destination.
pub fn flags(destination: &Destination) -> Vec<String> {
    let Some(s3) = &destination.s3 else {
        return Vec::new();
    };
    let mut flags = Vec::new();
    if let Some(endpoint) = &s3.endpoint {
        flags.push(format!("-aws-s3-endpoint={endpoint}"));
    }
    if let Some(region) = &s3.region {
        flags.push(format!("-aws-s3-region={region}"));
    }
    if let Some(style) = s3.path_style {
        flags.push(format!("-aws-s3-path-style={style}"));
    }
    flags
}

/// Flags of `snapshot save` for server-side encryption. A restore needs none, because S3 decrypts automatically.
pub(crate) fn encryption_flags(s3: &S3Destination) -> impl Iterator<Item = String> {
    let algorithm = s3.server_side_encryption.map(|algorithm| match algorithm {
        ServerSideEncryption::Aes256 => "-aws-s3-server-side-encryption".to_owned(),
        ServerSideEncryption::Kms => "-aws-s3-enable-kms".to_owned(),
    });
    let key = s3
        .kms_key_id
        .as_ref()
        .map(|key| format!("-aws-s3-kms-key={key}"));
    algorithm.into_iter().chain(key)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn file_in(destination: Value) -> Location {
        Location {
            destination: from_value(destination).unwrap(),
            file: "a.snap".into(),
        }
    }

    #[test]
    fn destinations_that_differ_only_in_credentials_count_as_the_same_location() {
        let bucket = |bucket: &str, secret: Option<&str>| {
            file_in(json!({"s3": {"bucket": bucket, "credentialsSecret": secret}})).destination
        };
        let keys = bucket("b", Some("keys"));
        assert!(is_same_place(&keys, &bucket("b", None)));
        assert!(!is_same_place(&keys, &bucket("c", Some("keys"))));
        assert!(!is_same_place(&keys, &Destination::default()));
    }

    #[test]
    fn location_is_formatted_as_a_url_for_users_and_as_an_argument_for_the_agent() {
        let claim = |path: &str| file_in(json!({"pvc": {"claimName": "keep", "path": path}}));
        assert_eq!(claim("").location(), "pvc://keep/a.snap");
        assert_eq!(claim("x/y").location(), "pvc://keep/x/y/a.snap");
        assert_eq!(claim("").argument(), "/backup/a.snap");
        assert_eq!(claim("x/y").argument(), "/backup/x/y/a.snap");
        let bucket = |prefix: &str| {
            let s3 = json!({"bucket": "b", "prefix": prefix, "endpoint": "http://minio:9000", "pathStyle": true});
            file_in(json!({"s3": s3}))
        };
        assert_eq!(bucket("").location(), "s3://b/a.snap");
        assert_eq!(bucket("p/q").argument(), "s3://b/p/q/a.snap");
        assert_eq!(
            flags(&bucket("").destination),
            [
                "-aws-s3-endpoint=http://minio:9000",
                "-aws-s3-path-style=true"
            ]
        );
    }
}
