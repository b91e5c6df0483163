//! `agent connect ca`: the certificate authority (CA) of the service mesh.

use clap::{Args, Subcommand};
use serde::Serialize as _;
use serde_json::Value;
use serde_json::ser::PrettyFormatter;

use crate::api::{ApiFlags, ServerFlags};
use crate::help::Example as _;
use crate::ignored::{self, Rule};
use crate::{CommandResult, Failure, Io, Line, flags};
use agent_client::api;

#[derive(Subcommand)]
#[command(defer = true)]
pub(crate) enum Command {
    /// Prints the CA configuration
    #[command(example = "connect ca get-config > ca.json")]
    GetConfig(GetFlags),
    /// Replaces the root certificate and its private key
    #[command(example = "connect ca rotate")]
    Rotate(RotateFlags),
    /// Changes the CA configuration
    #[command(example = "connect ca set-config -config-file=ca.json")]
    SetConfig(SetFlags),
}

/// Runs the command.
pub(super) async fn run(command: Command, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    match command {
        Command::GetConfig(flags) => get_config(flags, io).await,
        Command::Rotate(flags) => rotate(flags, io).await,
        Command::SetConfig(flags) => set_config(flags, line, io).await,
    }
}

/// Prints the CA configuration as JSON.
#[derive(Args)]
pub(crate) struct GetFlags {
    #[command(flatten)]
    api: ApiFlags,
    #[command(flatten)]
    server: ServerFlags,
}

async fn get_config(flags: GetFlags, io: &mut Io<'_>) -> CommandResult {
    let client = flags.api.client(io)?;
    let request = api::connect::ca_configuration().params(flags.server.params());
    let prefix = "Error querying CA configuration";
    let config = client
        .send(&request)
        .await
        .map_err(Failure::because(prefix))?;
    let mut text = Vec::new();
    let formatter = PrettyFormatter::with_indent(b"\t");
    let mut serializer = serde_json::Serializer::with_formatter(&mut text, formatter);
    config
        .serialize(&mut serializer)
        .map_err(Failure::because("Error formatting CA configuration"))?;
    text.push(b'\n');
    io.out.write_all(&text)?;
    Ok(0)
}

/// Changes the CA configuration. A new private key rotates the root certificate; the old root stays trusted until the
/// certificates that it signed have expired.
#[derive(Args)]
pub(crate) struct SetFlags {
    #[command(flatten)]
    api: ApiFlags,
    #[command(flatten)]
    server: ServerFlags,
    /// JSON file with the configuration
    #[arg(long, default_value = "")]
    config_file: String,
    /// Allow a new root that the old root has not cross-signed; connections to proxies that do not have the new root yet
    /// fail
    #[arg(long)]
    force_without_cross_signing: Option<bool>,
}

async fn set_config(flags: SetFlags, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    ignored::check(line, &[Rule::STALE_WRITE], io)?;
    if flags.config_file.is_empty() {
        let text = "The -config-file flag is required";
        return Err(Failure::Message(text.into()));
    }
    let client = flags.api.client(io)?;
    let text = agent_env::text_file::read(&flags.config_file)
        .map_err(Failure::because("Error reading config file"))?;
    let unreadable = format!("Error parsing config file {}", flags.config_file);
    let mut config: Value = serde_json::from_str(&text).map_err(Failure::because(&unreadable))?;
    let Some(fields) = config.as_object_mut() else {
        return Err(Failure::Message(format!(
            "{unreadable}: expected an object with Provider and Config"
        )));
    };

    let forced = flags::on(flags.force_without_cross_signing);
    fields.retain(|key, _| {
        let key = key.replace('_', "");
        !key.eq_ignore_ascii_case("forcewithoutcrosssigning")
    });
    fields.insert("ForceWithoutCrossSigning".to_owned(), forced.into());

    let request = api::connect::set_ca_configuration(&config).params(flags.server.params());
    let response = client.execute(&request).await;
    io.warn_of(&response.map_err(Failure::because("Error setting CA configuration"))?);
    writeln!(io.out, "Configuration updated!")?;
    Ok(0)
}

/// Gives the CA a new private key, and therefore a new self-signed root certificate. The old root cross-signs the new one, and
/// stays trusted until the certificates that it signed have expired. Other settings are kept. The key is stored as PrivateKey, so
/// a later set-config without PrivateKey rotates the root again.
#[derive(Args)]
pub(crate) struct RotateFlags {
    #[command(flatten)]
    api: ApiFlags,
    /// Also replace a root certificate that was supplied as RootCert, or that cannot cross-sign the new one
    #[arg(long)]
    force: Option<bool>,
}

async fn rotate(flags: RotateFlags, io: &mut Io<'_>) -> CommandResult {
    let client = flags.api.client(io)?;
    let current = client.send(&api::connect::ca_configuration()).await;
    let current = current.map_err(Failure::because("Error querying CA configuration"))?;
    let mut settings = current["Config"].as_object().cloned().unwrap_or_default();
    let supplied = settings.remove("RootCert").filter(|root| root != "");
    if supplied.is_some() && !flags::on(flags.force) {
        return Err(Failure::Message(
            "The CA uses a user-provided root certificate (RootCert). Set a new RootCert and PrivateKey with 'agent connect ca set-config', or add -force for a self-signed root.".to_owned(),
        ));
    }

    // `PrivateKeyBits` may be a number or a numeric string.
    let bits = settings
        .get("PrivateKeyBits")
        .map(Value::to_string)
        .unwrap_or_default();
    let algorithm = match bits.trim_matches('"') {
        "384" => &rcgen::PKCS_ECDSA_P384_SHA384,
        _ => &rcgen::PKCS_ECDSA_P256_SHA256,
    };
    let key = rcgen::KeyPair::generate_for(algorithm);
    let key = key.map_err(Failure::because("Error generating a key"))?;
    settings.insert("PrivateKey".to_owned(), key.serialize_pem().into());

    let body = serde_json::json!({
        "Provider": current["Provider"],
        "Config": settings,
        "ForceWithoutCrossSigning": flags::on(flags.force),
    });
    let request =
        api::connect::set_ca_configuration(&body).param("cas", &current["ModifyIndex"].to_string());
    let response = client.execute(&request).await;
    let response = response.map_err(Failure::because("Error setting CA configuration"))?;
    if response.body.trim_ascii() == b"false" {
        let text = "The CA configuration was changed at the same time: run the command again";
        return Err(Failure::Message(text.to_owned()));
    }
    writeln!(io.out, "The service mesh has a new root certificate.")?;
    Ok(0)
}
