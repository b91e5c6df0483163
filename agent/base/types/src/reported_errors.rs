use std::collections::BTreeSet;
use std::net::IpAddr;

use parking_lot::Mutex;

/// Maximum number of remembered errors. Further errors are not logged, because so many distinct errors indicate abuse.
const REPORTED_MAX: usize = 64;

/// The errors that were already logged for each remote address, so that a host cannot flood the log by repeating an error.
#[derive(Debug, Default)]
pub struct ReportedErrors(Mutex<BTreeSet<(IpAddr, String)>>);

impl ReportedErrors {
    /// Records an error for a remote address. Returns whether the error is new and should be logged.
    pub fn is_new(&self, from: IpAddr, error: &str) -> bool {
        let mut reported = self.0.lock();
        reported.len() < REPORTED_MAX && reported.insert((from, error.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_is_reported_once_per_address_up_to_a_limit() {
        let reported = ReportedErrors::default();
        let address = |n| IpAddr::from([127, 0, 0, n]);
        assert!(reported.is_new(address(1), "version 3"));
        assert!(!reported.is_new(address(1), "version 3"));
        assert!(reported.is_new(address(1), "version 4"));
        assert!(reported.is_new(address(2), "version 3"));
        let more = (0..=255).filter(|n| reported.is_new(address(*n), "version 5"));
        assert_eq!(more.count(), REPORTED_MAX - 3);
    }
}
