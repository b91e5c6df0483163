//! `agent login` and `agent logout`: ACL tokens from auth methods.

mod sidecar;

use clap::Args;
use serde_json::{Map, Value, json};

use super::super::api::{ApiFlags, ServerFlags};
use super::super::ignored::{self, Rule};
use super::super::{CommandResult, Failure, Io, Line, flags};
use super::{Call, oidc_login, text};
use agent_client::api;
use agent_recipes::token_sink;

/// Exchanges a bearer token for an ACL token, using an auth method. With -type=oidc, the login
/// takes place in a browser instead.
#[derive(Args)]
pub(crate) struct LoginFlags {
    #[command(flatten)]
    api: ApiFlags,
    #[command(flatten)]
    server: ServerFlags,
    /// Name of the auth method
    #[arg(long, default_value = "")]
    method: String,
    /// Type of the auth method: kubernetes, jwt or oidc; only required for oidc
    #[arg(long = "type", default_value = "")]
    kind: String,
    /// File with the bearer token: a Kubernetes service account token or a JWT
    #[arg(long, default_value = "")]
    bearer_token_file: String,
    /// Type oidc: address on which to wait for the browser; http://ADDRESS/oidc/callback must be in AllowedRedirectURIs
    #[arg(long, default_value = "localhost:8550")]
    oidc_callback_listen_addr: String,
    /// File to write the secret ID of the ACL token to
    #[arg(long, default_value = "")]
    token_sink_file: String,
    /// Metadata for the token's description: KEY=VALUE; may be repeated
    #[arg(long)]
    meta: Vec<String>,
    /// Keep running: replace the token in the file after half of its lifetime or if it is deleted, and log out on SIGTERM
    #[arg(long)]
    renew: Option<bool>,
}

/// Runs the command.
pub(crate) async fn login(flags: LoginFlags, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    let rules = [
        Rule::STALE_WRITE,
        Rule::without("-oidc-callback-listen-addr", "-type=oidc"),
    ];
    ignored::check(line, &rules, io)?;

    let is_oidc = flags.kind == "oidc";
    for (value, flag) in [
        (&flags.method, "-method"),
        (&flags.token_sink_file, "-token-sink-file"),
        (&flags.bearer_token_file, "-bearer-token-file"),
    ] {
        let is_needed = !(is_oidc && flag == "-bearer-token-file");
        if is_needed && value.is_empty() {
            return Err(Failure::Usage(format!("Missing required '{flag}' flag")));
        }
        if !is_needed && !value.is_empty() {
            let text = format!("Cannot use '{flag}' flag with '-type=oidc'");
            return Err(Failure::Usage(text));
        }
    }

    let mut meta = Map::new();
    for pair in &flags.meta {
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        meta.insert(key.to_owned(), json!(value));
    }

    if flags::on(flags.renew) {
        if is_oidc {
            let text =
                "Cannot use '-renew' flag with '-type=oidc', because each login needs a browser";
            return Err(Failure::Usage(text.to_owned()));
        }
        return sidecar::run(&flags, meta, io).await;
    }

    let call = Call::new(&flags.api, &flags.server, io)?;
    let token = if is_oidc {
        let place = (&*flags.method, &*flags.oidc_callback_listen_addr);
        oidc_login::login(&call, place, meta, io).await?
    } else {
        exchange(&flags, meta, &call).await?
    };
    token_sink::write(&flags.token_sink_file, text(&token, "SecretID"))
        .map_err(Failure::because("Error writing token to file sink"))?;
    Ok(0)
}

/// Exchanges the bearer token in a file for an ACL token.
async fn exchange(
    flags: &LoginFlags,
    meta: Map<String, Value>,
    call: &Call<'_>,
) -> Result<Value, Failure> {
    let bearer = agent_env::text_file::read(&flags.bearer_token_file);
    let bearer = bearer.map_err(Failure::because("Error reading bearer token file"))?;
    // Strip quotes, because `jq .token` prints the token with them.
    let bearer = bearer.trim().trim_matches('"');
    if bearer.is_empty() {
        let text = format!("No bearer token found in {}", flags.bearer_token_file);
        return Err(Failure::Message(text));
    }
    let request = api::acl::login(&flags.method, bearer, meta);
    call.send(request, "Error logging in").await
}

/// Deletes the ACL token of this request, which `agent login` created.
#[derive(Args)]
pub(crate) struct LogoutFlags {
    #[command(flatten)]
    api: ApiFlags,
    #[command(flatten)]
    server: ServerFlags,
}

/// Runs the command.
pub(crate) async fn logout(flags: LogoutFlags, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    ignored::check(line, &[Rule::STALE_WRITE], io)?;
    let call = Call::new(&flags.api, &flags.server, io)?;
    call.send(api::acl::logout(), "Error destroying token")
        .await?;
    Ok(0)
}
