//! Runs a check once.

mod connect;
mod docker;
mod h2;
mod http;
mod script;
#[cfg(test)]
mod tests;

use std::io;
use std::time::Duration;

use http_body_util::BodyExt as _;
use hyper::body::Incoming;

use super::output::Output;
use agent_config::service_definition::{CheckDefinition, Kind};
use agent_env::Env;
use agent_state::CheckStatus;
use agent_tls::CheckTls;
use connect::TlsSettings;

/// Status and output of a run.
type Outcome = (CheckStatus, String);

/// Runs a check with its timeout. `output_max` is the agent's limit on the output size, in bytes.
pub(super) async fn run(
    env: &Env,
    definition: &CheckDefinition,
    agent: Option<&CheckTls>,
    output_max: usize,
) -> Outcome {
    let timeout = definition.timeout();
    let max = definition.output_max.unwrap_or(output_max);
    let secure = |check| TlsSettings { check, agent };
    let probe = async {
        match &definition.kind {
            Kind::Http(check) => http::run(env, check, secure(&check.tls), max).await,
            Kind::Tcp { address, tls } => {
                connect::tcp(env, address, tls.as_ref().map(secure)).await
            }
            Kind::Udp { address } => connect::udp(env, address, timeout).await,
            Kind::Grpc { address, tls } => h2::grpc(env, address, tls.as_ref().map(secure)).await,
            Kind::H2ping { address, tls } => h2::ping(env, address, tls.as_ref().map(secure)).await,
            Kind::Script { args } => script::run(args, max, timeout).await,
            Kind::Docker { container, args } => docker::run(env, container, args, max).await,
            Kind::OsService { name } => script::os_service(name).await,
            Kind::Ttl(_) | Kind::Alias { .. } | Kind::Maintenance => {
                critical("the agent does not run this kind of check")
            }
        }
    };

    let limit = match definition.kind {
        // A script check enforces the timeout itself, so that its partial output is not lost.
        Kind::Script { .. } => Duration::MAX,
        _ => timeout,
    };
    match tokio::time::timeout(limit, probe).await {
        Ok((status, output)) => (status, without_credentials(output, &definition.kind)),
        Err(_) => critical(format!(
            "Timed out after {}",
            agent_types::duration::print(timeout)
        )),
    }
}

/// Hides the credentials and the query of a connection string that was given instead of `HOST:PORT`, such as `redis://:password@host:6379`.
fn without_credentials(output: String, kind: &Kind) -> String {
    let (Kind::Tcp { address, .. }
    | Kind::Udp { address }
    | Kind::Grpc { address, .. }
    | Kind::H2ping { address, .. }) = kind
    else {
        return output;
    };
    // Hide the credentials first, because a password may contain `?`.
    let (credentials, rest) = address.split_at(address.rfind('@').map_or(0, |at| at + 1));
    let output = match credentials {
        "" => output,
        credentials => output.replace(credentials, "<hidden>@"),
    };
    agent_types::hide_query(&output, rest)
}

/// Reads a response's body to its end, and keeps at most `max` bytes.
async fn read_body(mut body: Incoming, max: usize) -> io::Result<Output> {
    let mut output = Output::new(max);
    while let Some(frame) = body.frame().await {
        if let Some(data) = frame.map_err(io::Error::other)?.data_ref() {
            output.push(data);
        }
    }
    Ok(output)
}

fn critical(output: impl Into<String>) -> Outcome {
    (CheckStatus::Critical, output.into())
}

fn passing(output: impl Into<String>) -> Outcome {
    (CheckStatus::Passing, output.into())
}

fn other(message: impl Into<String>) -> io::Error {
    io::Error::other(message.into())
}
