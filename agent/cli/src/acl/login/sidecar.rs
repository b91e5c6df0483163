//! `agent login -renew`: runs the [renewal](token_renewal) with the connection flags and the output of the command.

use std::fs;
use std::time::Duration;

use hyper::StatusCode;
use serde_json::{Map, Value};

use super::{Call, LoginFlags, exchange, text};
use crate::{CommandResult, Failure, Io};
use agent_client::api::{self, Request};
use agent_client::{Client, Error};
use agent_recipes::child_process::StopSignals;
use agent_recipes::token_renewal::{self, Logins, Token};
use agent_recipes::token_sink;

/// Timeout of a request. It covers an election, and leaves time for the logout within the grace period of a pod.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(10);

struct Sidecar<'a, 'io> {
    flags: &'a LoginFlags,
    meta: Map<String, Value>,
    io: &'a mut Io<'io>,
}

/// Runs until SIGTERM or SIGINT.
pub(super) async fn run(
    flags: &LoginFlags,
    meta: Map<String, Value>,
    io: &mut Io<'_>,
) -> CommandResult {
    let sink = &flags.token_sink_file;
    if fs::symlink_metadata(sink).is_ok_and(|found| !found.is_file()) {
        return Err(Failure::Message(format!(
            "-renew replaces {sink}, which is not a regular file: set -token-sink-file to a file in a writable directory"
        )));
    }
    // Report wrong connection flags at once, because no retry can help.
    flags.api.client_without_token(io)?;

    let mut signals =
        StopSignals::listen().map_err(Failure::because("Error listening for signals"))?;
    let inherited = token_sink::read(sink);
    let mut sidecar = Sidecar { flags, meta, io };
    token_renewal::run(&mut sidecar, inherited, signals.next())
        .await
        .map_err(Failure::Message)?;

    // A reader must not take the dead token for that of the next run. The file is missing if no login has succeeded.
    let _ = fs::remove_file(sink);
    Ok(0)
}

impl Sidecar<'_, '_> {
    /// A new client, so that renewed certificates and CA bundles take effect. It ignores `CONSUL_HTTP_TOKEN_FILE`, which may name
    /// the sink file.
    fn client(&mut self) -> Result<Client, String> {
        let client = self.flags.api.client_without_token(self.io);
        Ok(client
            .map_err(Failure::into_text)?
            .with_timeout(REQUEST_TIME_MAX))
    }

    /// Sends a request that needs no permission, and returns whether its token was accepted. Errors start with `failed`.
    async fn send_as(
        &mut self,
        secret: &str,
        request: Request<Value>,
        failed: &str,
    ) -> Result<bool, String> {
        let explain = |error: Error| format!("{failed}: {error}");
        let client = self.client()?.with_token(secret).map_err(explain)?;
        let request = request.params(self.flags.server.params());
        match client.execute(&request).await {
            Ok(_) => Ok(true),
            Err(Error::Status { status, .. }) if status == StatusCode::FORBIDDEN => Ok(false),
            Err(error) => Err(explain(error)),
        }
    }
}

impl Logins for Sidecar<'_, '_> {
    async fn log_in(&mut self) -> Result<Token, String> {
        let flags = self.flags;
        let call = Call {
            client: self.client()?,
            params: flags.server.params(),
        };
        let response = exchange(flags, self.meta.clone(), &call)
            .await
            .map_err(Failure::into_text)?;

        let token = Token::from_response(&response);
        let sink = &flags.token_sink_file;
        if let Err(error) = token_sink::replace(sink, &token.secret) {
            // Each retry would otherwise leave an unused token. The write error is the one to report.
            let _ = self.log_out(&token.secret).await;
            return Err(format!("Error writing token to {sink}: {error}"));
        }

        let accessor = text(&response, "AccessorID");
        self.log(&format!(
            "Wrote the token with accessor ID {accessor} to {sink}"
        ));
        Ok(token)
    }

    async fn is_valid(&mut self, secret: &str) -> Result<bool, String> {
        self.send_as(secret, api::acl::token_self(), "Error reading token")
            .await
    }

    async fn log_out(&mut self, secret: &str) -> Result<(), String> {
        self.send_as(secret, api::acl::logout(), "Error destroying token")
            .await
            .map(drop)
    }

    fn log(&mut self, text: &str) {
        self.io.warn(text);
    }
}
