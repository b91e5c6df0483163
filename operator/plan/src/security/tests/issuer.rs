//! Real keys and certificates for the tests.

use std::error::Error;
use std::time::Duration;

use agent_client::tls::issue::{self, Authority, Names, Pair};

use crate::security::Issuer;

pub(in crate::security) struct TestIssuer;

impl Issuer for TestIssuer {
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
