//! Keys in the files that Amazon's command line writes: `~/.aws/credentials` and `~/.aws/config`.

use std::collections::BTreeMap;
use std::io::ErrorKind;

use rusty_s3::Credentials;

use super::credentials;
use crate::Variables;
use agent_env::text_file;

/// Settings with which a profile gets its credentials elsewhere.
const UNSUPPORTED: [&str; 4] = [
    "role_arn",
    "credential_process",
    "sso_session",
    "sso_start_url",
];

/// Why a profile cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot read {variable}: {source}")]
    Read {
        variable: &'static str,
        source: Box<text_file::Error>,
    },
    #[error("there is no profile {0:?}: correct AWS_PROFILE")]
    NotFound(String),
    #[error(
        "the AWS profile {name:?} has {setting}, which is not supported: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or select another profile with AWS_PROFILE"
    )]
    Unsupported { name: String, setting: &'static str },
    #[error("the AWS profile {0:?} needs both aws_access_key_id and aws_secret_access_key")]
    HalfKeys(String),
}

/// The name and the keys of the selected profile. `None` if it has none.
pub(super) fn keys(env: Variables<'_>) -> Result<Option<(String, Credentials)>, Error> {
    let chosen = env("AWS_PROFILE");
    let name = chosen.as_deref().unwrap_or("default");
    let in_config = match name {
        "default" => ["default".to_owned(), "profile default".to_owned()].to_vec(),
        name => vec![format!("profile {name}")],
    };

    let mut profile: Option<BTreeMap<String, String>> = None;
    // Read `credentials` last, so that it takes precedence over `config`.
    for (variable, file, sections) in [
        ("AWS_CONFIG_FILE", "config", in_config),
        (
            "AWS_SHARED_CREDENTIALS_FILE",
            "credentials",
            vec![name.to_owned()],
        ),
    ] {
        let Some(path) = env(variable).or_else(|| Some(format!("{}/.aws/{file}", env("HOME")?)))
        else {
            continue;
        };
        let text = match text_file::read(&path) {
            Ok(text) => text,
            // The system user that runs a service often has no home directory, or no permission to read it.
            Err(text_file::Error::Read { source, .. })
                if source.kind() == ErrorKind::NotFound || env(variable).is_none() =>
            {
                continue;
            }
            Err(error) => {
                return Err(Error::Read {
                    variable,
                    source: Box::new(error),
                });
            }
        };
        for settings in sections.iter().filter_map(|wanted| section(&text, wanted)) {
            profile.get_or_insert_default().extend(settings);
        }
    }

    let Some(mut profile) = profile else {
        return match chosen {
            Some(name) => Err(Error::NotFound(name)),
            None => Ok(None),
        };
    };
    // Ignoring these settings would use a different identity than the user has chosen.
    if let Some(setting) = UNSUPPORTED.iter().find(|name| profile.contains_key(**name)) {
        return Err(Error::Unsupported {
            name: name.to_owned(),
            setting,
        });
    }

    match (
        profile.remove("aws_access_key_id"),
        profile.remove("aws_secret_access_key"),
    ) {
        (Some(key), Some(secret)) => Ok(Some((
            name.to_owned(),
            credentials(key, secret, profile.remove("aws_session_token")),
        ))),
        (None, None) => Ok(None),
        _ => Err(Error::HalfKeys(name.to_owned())),
    }
}

/// The settings in a section of an INI file. `None` if there is no such section.
fn section(text: &str, wanted: &str) -> Option<BTreeMap<String, String>> {
    let mut settings = None;
    let mut is_inside = false;
    for line in text
        .lines()
        .map(str::trim)
        .filter(|line| !line.starts_with(['#', ';']))
    {
        if let Some((name, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            is_inside = name.split_whitespace().eq(wanted.split(' '));
            if is_inside {
                settings.get_or_insert_with(BTreeMap::new);
            }
        } else if is_inside
            && let Some(settings) = &mut settings
            && let Some((key, value)) = line.split_once('=')
        {
            // None of the values that are used contains a space, so anything after a space is a comment.
            if let Some(value) = value.split_whitespace().next() {
                settings.insert(key.trim().to_ascii_lowercase(), value.to_owned());
            }
        }
    }
    settings
}
