//! Issues the certificates that the planner asks for.

use std::error::Error;
use std::num::TryFromIntError;
use std::time::{Duration, SystemTime};

use agent_client::tls::issue::{self, Authority, Names, Pair};
use operator_plan::security::Issuer;

/// Generates keys with the operating system's random numbers.
pub struct OsIssuer;

impl Issuer for OsIssuer {
    fn authority(&self, asked: &Authority, now: i64) -> Result<Pair, Box<dyn Error>> {
        Ok(issue::authority_at(asked, system_time(now)?)?)
    }

    fn certificate(
        &self,
        signer: &Pair,
        names: &Names,
        lifetime: Duration,
        now: i64,
    ) -> Result<Pair, Box<dyn Error>> {
        Ok(issue::certificate_at(
            signer,
            names,
            lifetime,
            system_time(now)?,
        )?)
    }
}

fn system_time(seconds: i64) -> Result<SystemTime, TryFromIntError> {
    Ok(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds.try_into()?))
}
