//! The errors of a node as gRPC status codes, for the gRPC services and the streams of proxies.

use tonic::Status;

use super::Error;

/// The status for an error. After `ResourceExhausted`, dataplanes move to another server.
impl From<Error> for Status {
    fn from(error: Error) -> Self {
        let text = error.to_string();
        match error {
            Error::Denied(_) if error.is_unknown_token() => Self::unauthenticated(text),
            Error::Denied(why) => Self::permission_denied(why),
            Error::RateExceeded
            | Error::CallRateExceeded
            | Error::CaUnavailable(agent_ca::Error::RateLimited) => Self::resource_exhausted(text),
            Error::NoLeader
            | Error::NoServers
            | Error::ShuttingDown
            | Error::NoRoom(_)
            | Error::Busy
            | Error::NoPath
            | Error::Unreachable
            | Error::ExpiredWrite
            | Error::LeaderRateExceeded => Self::unavailable(text),
            Error::Refused(_)
            | Error::BelongsToPrimary(_)
            | Error::QuotaExceeded { .. }
            | Error::AclDisabled
            | Error::CaUnavailable(_) => Self::failed_precondition(text),
            Error::Unknown(_)
            | Error::NoSuchMember(_)
            | Error::NoSuchPeer(_)
            | Error::NoTransferTarget => Self::unknown(text),
        }
    }
}
