//! Rotation of the log file. Pure.

use std::time::Duration;

use super::Error;
use super::build::{HOUR, within};
use super::layer::{Layer, Number};
use agent_types::duration::GoDuration;

/// Rotation of the log file. Keys `log_rotate_*`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogRotation {
    /// Size from which the file is rotated, in bytes; 0 means any size. Key `log_rotate_bytes`. Default 0.
    pub max_bytes: u64,
    /// Age from which the file is rotated. Key `log_rotate_duration`. Default 24h if another key of rotation is set,
    /// otherwise none.
    ///
    /// Consul's default is always 24h. Here a file without these keys is left to logrotate (`docs/operate/configuration.md`).
    pub interval: Option<Duration>,
    /// Number of old files that are kept; 0 means all, less means none. Key `log_rotate_max_files`. Default 0.
    pub max_files: i64,
}

pub(super) fn check_rotation(layer: &Layer) -> Result<LogRotation, Error> {
    let (bytes, files) = (layer.log_rotate_bytes, layer.log_rotate_max_files);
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

#[cfg(test)]
mod tests {
    use super::super::tests::load_with;
    use super::*;

    #[test]
    fn file_is_rotated_daily_if_any_key_of_rotation_is_set() {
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
