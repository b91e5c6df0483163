//! The protocol of `agent exec`, which consists of a user event and KV entries.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Name of the event that starts a job.
pub const EVENT: &str = "_rexec";
/// Key of the job, below `PREFIX/SESSION/`.
pub const JOB: &str = "job";
/// Key with which a node confirms that it runs the job, below `PREFIX/SESSION/NODE/`.
pub const ACK: &str = "ack";
/// Prefix of the numbered entries with the command's output, below `PREFIX/SESSION/NODE/`.
pub const OUTPUT: &str = "out";
/// Key of the command's exit code, below `PREFIX/SESSION/NODE/`.
pub const EXIT: &str = "exit";

/// The command of a job, as JSON in the job's entry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Spec {
    /// Command line for a shell.
    pub command: String,
    /// Program and arguments, instead of `command`.
    #[serde(deserialize_with = "crate::go_json::null_is_default")]
    pub args: Vec<String>,
    /// Content of a script to run instead of `command` or `args`.
    #[serde(with = "base64")]
    pub script: Vec<u8>,
    /// Time without output after which the caller gives up on a node; in nanoseconds on the wire.
    #[serde(with = "nanoseconds")]
    pub wait: Duration,
}

mod base64 {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use serde::{Deserialize, Deserializer, Serializer, de::Error as _};

    pub(super) fn serialize<S: Serializer>(bytes: &[u8], to: S) -> Result<S::Ok, S::Error> {
        if bytes.is_empty() {
            to.serialize_none()
        } else {
            to.serialize_str(&STANDARD.encode(bytes))
        }
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<u8>, D::Error> {
        let text: Option<String> = Option::deserialize(from)?;
        let text = text.unwrap_or_default();
        STANDARD.decode(text).map_err(D::Error::custom)
    }
}

mod nanoseconds {
    use std::time::Duration;

    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(time: &Duration, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_u64(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
        u64::deserialize(from).map(Duration::from_nanos)
    }
}
