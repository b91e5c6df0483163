//! Issues the certificates that the planner asks for.

use std::error::Error;
use std::time::Duration;

use agent_client::tls::issue::{self, Authority, Names, Pair};
use operator_plan::security::Issuer;

/// Generates keys with the operating system's random numbers.
pub struct OsIssuer;

impl Issuer for OsIssuer {
    fn authority(&self, asked: &Authority, _now: i64) -> Result<Pair, Box<dyn Error>> {
        Ok(issue::authority(asked)?)
    }

    fn certificate(
        &self,
        signer: &Pair,
        names: &Names,
        lifetime: Duration,
        _now: i64,
    ) -> Result<Pair, Box<dyn Error>> {
        Ok(issue::certificate(signer, names, lifetime)?)
    }
}
