//! `agent acl auth-method`.

use clap::{Args, Subcommand};
use serde_json::{Map, Value, json};

use super::super::help::Example as _;
use super::super::verb::{self, Uses as _};
use super::super::{CommandResult, Failure, Io, Line, escape, flags};
use super::resource::{CommonFlags, Resource};
use super::{Lines, content, indented, text};
use agent_client::api;

const METHOD: Resource = Resource {
    name: "auth method",
    kind: api::acl::Kind::AuthMethod,
    pretty,
};

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Creates an auth method
    #[command(example = "acl auth-method create -name=ci -type=jwt -config=@jwt.json")]
    #[command(
        uses = "name type display-name description max-token-ttl token-locality \
        token-name-format config kubernetes-host kubernetes-ca-cert \
        kubernetes-service-account-jwt format meta"
    )]
    Create(Flags),
    /// Deletes an auth method, its binding rules and its tokens
    #[command(example = "acl auth-method delete -name=ci")]
    #[command(uses = "name")]
    Delete(Flags),
    /// Lists all auth methods
    #[command(example = "acl auth-method list -format=json")]
    #[command(uses = "format meta")]
    List(Flags),
    /// Prints an auth method
    #[command(example = "acl auth-method read -name=ci")]
    #[command(uses = "name format meta")]
    Read(Flags),
    /// Updates an auth method
    #[command(example = "acl auth-method update -name=ci -max-token-ttl=1h")]
    #[command(
        uses = "name type display-name description max-token-ttl token-locality \
        token-name-format config kubernetes-host kubernetes-ca-cert \
        kubernetes-service-account-jwt no-merge format meta"
    )]
    Update(Flags),
}

/// The flags of all sub-commands.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    common: CommonFlags,
    /// Name of the auth method
    #[arg(long, default_value = "")]
    name: String,
    /// Type: kubernetes, jwt or oidc
    #[arg(long = "type", default_value = "")]
    kind: String,
    /// Display name
    #[arg(long)]
    display_name: Option<String>,
    /// Description
    #[arg(long)]
    description: Option<String>,
    /// Maximum lifetime of the tokens that it issues, such as 24h
    #[arg(long)]
    max_token_ttl: Option<String>,
    /// Scope of the tokens that it issues: local (this datacenter) or global
    #[arg(long)]
    token_locality: Option<String>,
    /// Format of the names of issued tokens, such as '${auth_method_name}-${value.NAME}' [default: type and name of the auth
    /// method]
    #[arg(long)]
    token_name_format: Option<String>,
    /// Configuration in JSON; `@FILE` reads a file, and `-` standard input
    #[arg(long)]
    config: Option<String>,
    /// Type kubernetes: address of the Kubernetes API
    #[arg(long)]
    kubernetes_host: Option<String>,
    /// Type kubernetes: CA certificate of the Kubernetes API in PEM, or @FILE
    #[arg(long)]
    kubernetes_ca_cert: Option<String>,
    /// Type kubernetes: JWT of a service account that may create TokenReviews
    #[arg(long)]
    kubernetes_service_account_jwt: Option<String>,
    /// Replace the auth method instead of merging the given fields into it
    #[arg(long)]
    no_merge: Option<bool>,
}

impl Flags {
    fn required_name(&self) -> Result<&str, Failure> {
        if self.name.is_empty() {
            return Err(Failure::Usage("Missing required '-name' flag".into()));
        }
        Ok(&self.name)
    }

    fn add_to(&self, row: &mut Map<String, Value>, io: &mut Io<'_>) -> Result<(), Failure> {
        row.insert("Name".to_owned(), json!(self.name));
        let kind = Some(&self.kind).filter(|kind| !kind.is_empty());
        for (key, value) in [
            ("Type", kind),
            ("DisplayName", self.display_name.as_ref()),
            ("Description", self.description.as_ref()),
            ("MaxTokenTTL", self.max_token_ttl.as_ref()),
            ("TokenLocality", self.token_locality.as_ref()),
            ("TokenNameFormat", self.token_name_format.as_ref()),
        ] {
            if let Some(value) = value {
                row.insert(key.to_owned(), json!(value));
            }
        }
        if let Some(config) = &self.config {
            let config: Value = serde_json::from_str(&content(config, io)?).map_err(
                Failure::because("Error loading configuration from flag -config"),
            )?;
            row.insert("Config".to_owned(), config);
        }
        let mut config = match row.remove("Config") {
            Some(Value::Object(config)) => config,
            _ => Map::new(),
        };
        for (key, value) in [
            ("Host", &self.kubernetes_host),
            ("CACert", &self.kubernetes_ca_cert),
            ("ServiceAccountJWT", &self.kubernetes_service_account_jwt),
        ] {
            if let Some(value) = value {
                let text = content(value, io)?;
                // Trim the file's trailing newline, which is not part of a JWT or an address.
                let text = match key {
                    "CACert" => text.as_str(),
                    _ => text.trim(),
                };
                config.insert(key.to_owned(), json!(text));
            }
        }
        row.insert("Config".to_owned(), Value::Object(config));
        Ok(())
    }
}

/// Runs the command.
pub(super) async fn run(command: Command, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    verb::check(line, "", io)?;

    match command {
        Command::Create(flags) => create(&flags, io).await,
        Command::Delete(flags) => delete(&flags, io).await,
        Command::List(flags) => list(&flags, io).await,
        Command::Read(flags) => read(&flags, io).await,
        Command::Update(flags) => update(&flags, io).await,
    }
}

async fn create(flags: &Flags, io: &mut Io<'_>) -> CommandResult {
    let call = flags.common.call(io)?;
    flags.required_name()?;
    if flags.kind.is_empty() {
        return Err(Failure::Usage("Missing required '-type' flag".into()));
    }

    let mut row = Map::new();
    flags.add_to(&mut row, io)?;
    METHOD.create(row, &call, &flags.common.format, io).await
}

async fn delete(flags: &Flags, io: &mut Io<'_>) -> CommandResult {
    let call = flags.common.call(io)?;
    let name = flags.required_name()?;
    METHOD.delete(name, &call, io).await
}

async fn list(flags: &Flags, io: &mut Io<'_>) -> CommandResult {
    let call = flags.common.call(io)?;
    METHOD.list(listed, &call, &flags.common.format, io).await
}

async fn read(flags: &Flags, io: &mut Io<'_>) -> CommandResult {
    let call = flags.common.call(io)?;
    let name = flags.required_name()?;
    METHOD.read(name, &call, &flags.common.format, io).await
}

async fn update(flags: &Flags, io: &mut Io<'_>) -> CommandResult {
    let call = flags.common.call(io)?;
    let name = flags.required_name()?;

    let mut row = if flags::on(flags.no_merge) {
        Map::new()
    } else {
        METHOD.current(name, &call).await?
    };
    flags.add_to(&mut row, io)?;
    METHOD
        .update(name, row, &call, &flags.common.format, io)
        .await
}

fn head(row: &Value, with_meta: bool) -> Lines {
    let mut lines = Lines::new(15);
    lines.line("Type", text(row, "Type"));
    lines.line_if_set("DisplayName", text(row, "DisplayName"));
    lines.line("Description", text(row, "Description"));
    lines.line_if_set(
        "MaxTokenTTL",
        Some(text(row, "MaxTokenTTL"))
            .filter(|ttl| *ttl != "0s")
            .unwrap_or(""),
    );
    lines.line_if_set("TokenLocality", text(row, "TokenLocality"));
    lines.line_if_set("Token Names", text(row, "TokenNameFormat"));
    if with_meta {
        lines.meta(row);
    }
    lines
}

fn pretty(row: &Value, with_meta: bool) -> String {
    let mut name = Lines::new(15);
    name.line("Name", text(row, "Name"));
    let rest = head(row, with_meta).text;
    format!("{}{rest}Config:\n{}\n", name.text, indented(&row["Config"]))
}

fn listed(row: &Value, with_meta: bool) -> String {
    let lines = head(row, with_meta).text;
    let inside = lines.lines().map(|line| format!("   {line}\n"));
    let name = escape::line(text(row, "Name"));
    format!("{name}:\n{}", inside.collect::<String>())
}
