//! Rotation of the log file, and syslog. Pure.

use std::time::Duration;

use super::Error;
use super::build::{HOUR, within};
use super::layer::{Layer, Number};
use agent_types::duration::GoDuration;

/// Rotation of the log file. Keys `log_rotate_*`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogRotation {
    /// Size at which the file is rotated, in bytes; 0 means no size limit. Key `log_rotate_bytes`. Default 0.
    pub max_bytes: u64,
    /// Age at which the file is rotated. Key `log_rotate_duration`. Default 24h if another rotation key is set, otherwise none.
    ///
    /// Consul's default is always 24h. Without any rotation key, this agent leaves rotation to logrotate
    /// (`docs/operate/configuration.md`).
    pub interval: Option<Duration>,
    /// Number of old files to keep; 0 keeps all, and a negative number keeps none. Key `log_rotate_max_files`. Default 0.
    pub max_files: i64,
}

pub(super) fn check_rotation(layer: &Layer) -> Result<LogRotation, Error> {
    let bytes = layer.log_rotate_bytes;
    let files = layer.log_rotate_max_files;
    let is_rotated = bytes.is_some() || files.is_some() || layer.log_rotate_duration.is_some();
    let interval = match layer.log_rotate_duration {
        Some(GoDuration(interval)) if !interval.is_zero() => Some(interval),
        _ => is_rotated.then_some(HOUR * 24),
    };
    Ok(LogRotation {
        max_bytes: within("log_rotate_bytes", bytes, 0, 0, i64::MAX)?,
        interval,
        max_files: files.map_or(0, |Number(files)| files),
    })
}

/// The number of the syslog facility (RFC 5424, section 6.2.1), if syslog is enabled.
pub(super) fn syslog_facility(layer: &Layer, warnings: &mut Vec<String>) -> Option<u8> {
    const LOCAL0: u8 = 16;
    const SYSTEM: &str = "KERN USER MAIL DAEMON AUTH SYSLOG LPR NEWS UUCP CRON AUTHPRIV FTP";
    const LOCAL: &str = "LOCAL0 LOCAL1 LOCAL2 LOCAL3 LOCAL4 LOCAL5 LOCAL6 LOCAL7";
    layer.enable_syslog.filter(|is_on| *is_on)?;
    let name = layer.syslog_facility.as_deref().unwrap_or("LOCAL0");
    let mut known = SYSTEM
        .split(' ')
        .zip(0..)
        .chain(LOCAL.split(' ').zip(LOCAL0..));
    let found = known.find(|(known, _)| known.eq_ignore_ascii_case(name));
    if found.is_none() {
        warnings.push(format!(
            "syslog_facility: {name:?} is unknown, so LOCAL0 is used: choose from {SYSTEM} {LOCAL}"
        ));
    }
    Some(found.map_or(LOCAL0, |(_, number)| number))
}

#[cfg(test)]
mod tests {
    use super::super::tests::load_with;
    use super::*;

    #[test]
    fn syslog_facility_falls_back_to_local0() {
        for (more, facility, warnings) in [
            (r#", "syslog_facility": "USER""#, None, 0),
            (r#", "enable_syslog": true"#, Some(16), 0),
            (
                r#", "enable_syslog": true, "syslog_facility": "daemon""#,
                Some(3),
                0,
            ),
            (
                r#", "enable_syslog": true, "syslog_facility": "LOCAL8""#,
                Some(16),
                1,
            ),
        ] {
            let loaded = load_with(more).unwrap();
            assert_eq!(
                (loaded.config.log.syslog, loaded.warnings.len()),
                (facility, warnings),
                "{more}"
            );
        }
    }

    #[test]
    fn file_is_rotated_daily_if_any_rotation_key_is_set() {
        let rotation = |more| load_with(more).unwrap().config.log.rotation;
        assert_eq!(rotation(r#", "log_file": "/l""#), LogRotation::default());
        for (more, hours, max_files) in [
            (r#", "log_rotate_bytes": 5"#, 24, 0),
            (r#", "log_rotate_max_files": -1"#, 24, -1),
            (r#", "log_rotate_duration": "0s""#, 24, 0),
            (r#", "log_rotate_duration": "2h""#, 2, 0),
        ] {
            let rotation = rotation(more);
            assert_eq!(rotation.interval, Some(HOUR * hours), "{more}");
            assert_eq!(rotation.max_files, max_files, "{more}");
        }
    }
}
