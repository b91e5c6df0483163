//! The flags and configuration files of `agent snapshot agent`, which use the same names as Consul's snapshot agent.

use std::path::PathBuf;

use clap::Args;
use serde_json::Value;

use crate::api::{ApiFlags, ServerFlags};
use crate::document_file::DocumentFile;
use crate::snapshot::{EncryptionFlags, S3_HELP, S3Flags, ServerEncryptionFlags};
use crate::{Failure, Io, flags};
use agent_backup::s3::{Retries, S3};
use agent_backup::{Destination, Policy, Storage};
use agent_types::duration::GoDuration;

/// Each key of the block `snapshot_agent`, and the equivalent flag.
const KEYS: [(&str, &str); 29] = [
    ("http_addr", "http-addr"),
    ("token", "token"),
    ("token_file", "token-file"),
    ("datacenter", "datacenter"),
    ("ca_file", "ca-file"),
    ("ca_path", "ca-path"),
    ("cert_file", "client-cert"),
    ("key_file", "client-key"),
    ("tls_server_name", "tls-server-name"),
    ("snapshot.interval", "interval"),
    ("snapshot.retain", "retain"),
    ("snapshot.stale", "stale"),
    ("snapshot.service", "service"),
    ("snapshot.deregister_after", "deregister-after"),
    ("snapshot.lock_key", "lock-key"),
    ("snapshot.max_failures", "max-failures"),
    ("encryption.recipients", "recipient"),
    ("encryption.disabled", "no-encryption"),
    ("local_storage.path", "local-path"),
    ("aws_storage.access_key_id", "aws-access-key-id"),
    ("aws_storage.secret_access_key", "aws-secret-access-key"),
    ("aws_storage.s3_bucket", "aws-s3-bucket"),
    ("aws_storage.s3_key_prefix", "aws-s3-key-prefix"),
    ("aws_storage.s3_region", "aws-s3-region"),
    ("aws_storage.s3_endpoint", "aws-s3-endpoint"),
    ("aws_storage.s3_force_path_style", "aws-s3-force-path-style"),
    (
        "aws_storage.s3_server_side_encryption",
        "aws-s3-server-side-encryption",
    ),
    ("aws_storage.s3_enable_kms", "aws-s3-enable-kms"),
    ("aws_storage.s3_kms_key", "aws-s3-kms-key"),
];

/// Key prefixes that belong to the snapshot agent, used to detect keys outside the block `snapshot_agent`.
const BLOCKS: [&str; 5] = [
    "snapshot",
    "encryption.",
    "local_storage",
    "aws_storage",
    "backup_destinations",
];

/// The keys that name a destination.
const DESTINATIONS: [&str; 2] = ["local_storage.path", "aws_storage.s3_bucket"];

/// Consul keys that have no effect here and are safe to ignore.
const IGNORED: [&str; 3] = ["log.", "license_path", "snapshot.local_scratch_path"];

/// Saves a snapshot at an interval, to a directory or to S3, and deletes old ones. It needs -recipient or -no-encryption. An
/// unchanged state is not saved again. If several such processes run, only the one that holds a lock saves. A failure shows as a
/// critical check of the service consul-snapshot.
#[derive(Args)]
#[command(after_help = S3_HELP.split_once(". ").map(|(_, credentials)| credentials))]
pub(crate) struct Settings {
    #[command(flatten)]
    pub(super) api: ApiFlags,
    #[command(flatten)]
    pub(super) server: ServerFlags,
    /// File of HCL or JSON with a block snapshot_agent; may be repeated. Flags take precedence
    #[arg(long)]
    config_file: Vec<PathBuf>,
    /// Directory of configuration files, whose names end in .hcl or .json; may be repeated
    #[arg(long)]
    config_dir: Vec<PathBuf>,
    /// Time between two snapshots; 0 saves one and exits, without lock and service
    #[arg(long, default_value = "1h")]
    pub(super) interval: GoDuration,
    /// Number of snapshots to keep; 0 keeps all
    #[arg(long, default_value_t = 30)]
    retain: usize,
    /// Key of the lock
    #[arg(long, default_value = "consul-snapshot/lock")]
    pub(super) lock_key: String,
    /// Number of failures in a row after which the lock is given up
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    pub(super) max_failures: u32,
    /// Name of the service that is registered
    #[arg(long, default_value = "consul-snapshot")]
    pub(super) service: String,
    /// Time after which the service of a process that has died is deregistered; 0 for never
    #[arg(long, default_value = "72h")]
    pub(super) deregister_after: GoDuration,
    /// Directory for the snapshots [default: the current one]
    #[arg(long)]
    local_path: Option<String>,
    /// Bucket for the snapshots, instead of a directory
    #[arg(long)]
    aws_s3_bucket: Option<String>,
    /// Prefix of the snapshots' keys in the bucket
    #[arg(long, default_value = "consul-snapshot")]
    aws_s3_key_prefix: String,
    /// Same as -aws-s3-path-style
    #[arg(long)]
    aws_s3_force_path_style: Option<bool>,
    /// Access key [environment: AWS_ACCESS_KEY_ID]
    #[arg(long)]
    aws_access_key_id: Option<String>,
    /// Secret access key [environment: AWS_SECRET_ACCESS_KEY]
    #[arg(long)]
    aws_secret_access_key: Option<String>,
    #[command(flatten)]
    s3: S3Flags,
    #[command(flatten)]
    pub(super) encryption: EncryptionFlags,
    #[command(flatten)]
    server_encryption: ServerEncryptionFlags,
}

impl Settings {
    /// Adds the settings of the files that the flags name. `args` are the flags as they were given.
    pub(super) fn with_files(self, args: &[String], io: &mut Io<'_>) -> Result<Self, Failure> {
        let mut files = Vec::new();
        for directory in &self.config_dir {
            let failed = format!("Error reading {}", directory.display());
            let entries = std::fs::read_dir(directory).map_err(Failure::because(&failed))?;
            let mut paths: Vec<_> = entries.flatten().map(|entry| entry.path()).collect();
            paths.retain(|path| {
                path.extension()
                    .is_some_and(|end| end == "hcl" || end == "json")
            });
            paths.sort();
            files.extend(paths);
        }

        let mut all = Vec::new();
        let mut has_block = false;
        let mut other_file = None;
        let mut destinations = 0;
        let mut has_list = false;
        for path in files.iter().chain(&self.config_file) {
            let file = DocumentFile::read(
                &path.to_string_lossy(),
                "Error reading the configuration",
                io,
            )?;
            let mut values = Vec::new();
            flatten("", &file.to_json(), &mut values);
            for (key, value) in values {
                let is_unset = ["", "false"].contains(&value.as_str());
                // The agent's own configuration may be in the same directory or file.
                let Some(mut name) = key.strip_prefix("snapshot_agent.") else {
                    if is_unset {
                        continue;
                    }
                    if BLOCKS.iter().any(|block| key.starts_with(*block)) {
                        let place = file.place(&key);
                        return Err(Failure::Message(format!(
                            "{place}: {key} is outside the block snapshot_agent: move it there"
                        )));
                    }
                    other_file = Some(path);
                    continue;
                };
                has_block = true;
                if let Some(rest) = name.strip_prefix("backup_destinations.") {
                    (name, has_list) = (rest, true);
                }
                destinations += usize::from(DESTINATIONS.contains(&name) && !value.is_empty());
                if has_list && destinations > 1 {
                    return Err(Failure::Message(format!(
                        "{}: backup_destinations has several destinations: run a snapshot agent for each, with its own lock_key",
                        path.display()
                    )));
                }
                match KEYS.iter().find(|(known, _)| *known == name) {
                    Some((_, flag)) => all.push(format!("-{flag}={value}")),
                    None if is_unset => {}
                    None if IGNORED.iter().any(|known| name.starts_with(known)) => {
                        io.warn(format!("{}: {key} has no effect", path.display()));
                    }
                    None => {
                        let place = file.place(&key);
                        return Err(Failure::Message(format!(
                            "{place}: {key} is not supported: remove it. 'agent snapshot agent -help' lists the settings"
                        )));
                    }
                }
            }
        }

        if let Some(path) = other_file {
            let text = format!(
                "{}: settings outside the block snapshot_agent have no effect here",
                path.display()
            );
            if !has_block {
                return Err(Failure::Message(format!(
                    "{text}, and no configuration file has a snapshot_agent block"
                )));
            }
            io.warn(text);
        }

        all.retain(|flag| !flag.ends_with('=') || flag.matches('=').count() > 1);
        let mut settings: Self = flags::parse(&[&all, args].concat())?;
        // The flags replace the files' choice as a whole. Otherwise a former recipient in a file could still read new snapshots.
        if self.encryption.read()?.is_some() {
            settings.encryption = self.encryption;
        }
        if settings.aws_s3_bucket.is_some()
            && settings.local_path.as_ref().is_some_and(|path| path != ".")
        {
            return Err(Failure::Usage(
                "Give -local-path or -aws-s3-bucket, not both".into(),
            ));
        }

        let for_s3 = [
            &settings.s3.aws_s3_endpoint,
            &settings.s3.aws_s3_region,
            &settings.aws_access_key_id,
        ];
        match settings.aws_s3_bucket.as_deref() {
            // Reject an empty bucket name, because the key prefix would then be taken for the bucket in URLs.
            Some("") => {
                return Err(Failure::Usage(
                    "-aws-s3-bucket is empty: name a bucket".into(),
                ));
            }
            Some(bucket) if bucket.contains('/') => {
                return Err(Failure::Usage(format!(
                    "{bucket} is not a bucket name: give only the name in -aws-s3-bucket (s3_bucket), and the path in -aws-s3-key-prefix (s3_key_prefix)"
                )));
            }
            None if for_s3.iter().any(|value| value.is_some()) => {
                return Err(Failure::Usage(
                    "The S3 settings need -aws-s3-bucket: name a bucket, or remove them to save to a local directory".into(),
                ));
            }
            _ => {}
        }

        let forced = settings
            .aws_s3_force_path_style
            .filter(|is_forced| *is_forced);
        settings.s3.aws_s3_path_style = settings.s3.aws_s3_path_style.or(forced);
        Ok(settings)
    }

    /// Creates the storage, without sending a request.
    pub(super) fn storage(&self, io: &Io<'_>) -> Result<Storage, Failure> {
        let policy = Policy {
            retain: self.retain,
            interval: self.interval.0,
            lock_key: self.lock_key.clone(),
            service: self.service.clone(),
            encryption: self.encryption.read()?,
        };
        Ok(Storage::new(self.destination(io)?, policy))
    }

    fn destination(&self, io: &Io<'_>) -> Result<Destination, Failure> {
        let encryption = self.server_encryption.read()?;
        let Some(bucket) = &self.aws_s3_bucket else {
            if encryption.is_some() {
                return Err(Failure::Usage(
                    "Server-side encryption does not apply to a directory: set -aws-s3-bucket"
                        .into(),
                ));
            }
            let path = self.local_path.as_deref().unwrap_or(".");
            return Ok(Destination::Directory(path.into()));
        };

        let env = |name: &str| match name {
            "AWS_ACCESS_KEY_ID" => self.aws_access_key_id.clone().or_else(|| (io.env)(name)),
            "AWS_SECRET_ACCESS_KEY" => self
                .aws_secret_access_key
                .clone()
                .or_else(|| (io.env)(name)),
            // `AWS_S3_ENDPOINT` is the name that Consul's snapshot agent uses.
            "AWS_ENDPOINT_URL_S3" => [name, "AWS_ENDPOINT_URL", "AWS_S3_ENDPOINT"]
                .into_iter()
                .find_map(|name| agent_cloud::variable(io.env, name)),
            _ => (io.env)(name),
        };
        let failed = "Error opening the storage";
        let mut s3 = S3::new(bucket, &self.s3.settings(), &env, Retries::COMMAND)
            .map_err(Failure::because(failed))?;
        s3.encryption = encryption;
        Destination::in_bucket(s3, &self.aws_s3_key_prefix).map_err(Failure::because(failed))
    }
}

/// Flattens the values below `path` into pairs of key path and value. An HCL block is a list of one object.
fn flatten(path: &str, value: &Value, into: &mut Vec<(String, String)>) {
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                flatten(
                    format!("{path}.{name}").trim_start_matches('.'),
                    value,
                    into,
                );
            }
        }
        Value::Array(blocks) => blocks.iter().for_each(|block| flatten(path, block, into)),
        Value::Null => {}
        Value::String(text) => into.push((path.to_owned(), text.clone())),
        other => into.push((path.to_owned(), other.to_string())),
    }
}
