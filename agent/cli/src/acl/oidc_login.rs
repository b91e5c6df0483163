//! `agent login -type=oidc`: the user logs in with a browser, and the provider then redirects the browser to a callback URL that
//! this command serves.

use std::time::Duration;

use serde_json::{Map, Value};
use tokio::net::TcpListener;

use super::super::{Failure, Io};
use super::{Call, text};
use agent_client::api;
use agent_env::{OsRandom, Random as _};
use agent_recipes::oidc_callback::{Authorization, Callback, PATH, answer, callback, state_of};

/// Timeout for the whole login. The servers discard a pending login after this time.
const LOGIN_TIME_MAX: Duration = Duration::from_secs(600);

/// Logs in with an auth method of type `oidc`, and returns the ACL token.
pub(super) async fn login(
    call: &Call<'_>,
    (method, listen): (&str, &str),
    meta: Map<String, Value>,
    io: &mut Io<'_>,
) -> Result<Value, Failure> {
    let wrong = format!("Error listening on -oidc-callback-listen-addr {listen:?}");
    let listener = TcpListener::bind(listen).await;
    let listener = listener.map_err(Failure::because(&wrong))?;
    let port = listener.local_addr().map_err(Failure::because(&wrong))?;
    let host = listen.rsplit_once(':').map_or(listen, |(host, _)| host);
    let redirect_uri = format!("http://{host}:{}{PATH}", port.port());

    let nonce = OsRandom.uuid().to_string();
    let start = api::acl::oidc_auth_url(method, &redirect_uri, &nonce, meta);
    let failed = "Error starting the login";
    let started = call.send(start, failed).await?;
    let page = text(&started, "AuthURL");
    let state = state_of(page)
        .ok_or_else(|| Failure::Message(format!("{failed}: {page:?} has no state")))?;

    io.warn(format!(
        "Complete the login via your OIDC provider. Open this address in a browser on this computer:\n\n    {page}\n"
    ));
    let waiting = tokio::time::timeout(LOGIN_TIME_MAX, callback(&listener, &state));
    let Callback {
        mut stream,
        authorization,
    } = match waiting.await {
        Ok(callback) => callback.map_err(Failure::because(&wrong))?,
        Err(_) => {
            let text = "Error logging in: the login was not completed within 10 minutes";
            return Err(Failure::Message(text.to_owned()));
        }
    };

    let token = match authorization {
        Authorization::Refused(why) => Err(Failure::Message(format!("Error logging in: {why}"))),
        Authorization::Code(code) => {
            let request = api::acl::oidc_callback(method, &state, &code, &nonce);
            call.send(request, "Error logging in").await
        }
    };

    let said = match &token {
        Ok(_) => "You are logged in. You can close this page and go back to the terminal.",
        Err(_) => "The login failed. See the terminal for details.",
    };
    // Ignore errors: the browser may have been closed, and the terminal shows the result too.
    let _ = answer(&mut stream, "200 OK", said).await;
    token
}
