//! `agent acl policy`.

use clap::{Args, Subcommand};
use serde_json::{Map, Value, json};

use super::super::help::Example as _;
use super::super::verb::{self, Uses as _};
use super::super::{CommandResult, Failure, Io, Line, escape, flags};
use super::id::Kind;
use super::resource::{CommonFlags, Resource};
use super::{Call, Lines, content, datacenters, text};
use agent_client::api;

const POLICY: Resource = Resource {
    name: "policy",
    kind: api::acl::Kind::Policy,
    pretty,
};

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Creates a policy
    #[command(example = "acl policy create -name=app -rules=@app.hcl")]
    #[command(uses = "name description rules valid-datacenter format meta")]
    Create(Flags),
    /// Deletes a policy
    #[command(example = "acl policy delete -name=app")]
    #[command(uses = "id name")]
    Delete(Flags),
    /// Lists all policies
    #[command(example = "acl policy list -format=json")]
    #[command(uses = "format meta")]
    List(Flags),
    /// Prints a policy
    #[command(example = "acl policy read -name=app")]
    #[command(uses = "id name format meta")]
    Read(Flags),
    /// Updates a policy
    #[command(example = "acl policy update -name=app -rules=@app.hcl")]
    #[command(uses = "id name description rules valid-datacenter no-merge format meta")]
    Update(Flags),
}

/// The flags of all sub-commands.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    common: CommonFlags,
    /// ID of the policy, or a unique prefix of it
    #[arg(long, default_value = "")]
    id: String,
    /// Name of the policy
    #[arg(long, default_value = "")]
    name: String,
    /// Description
    #[arg(long)]
    description: Option<String>,
    /// Rules in HCL or JSON; `@FILE` reads a file, and `-` standard input
    #[arg(long)]
    rules: Option<String>,
    /// Datacenter in which the policy is valid; may be repeated [default: all]
    #[arg(long)]
    valid_datacenter: Vec<String>,
    /// Replace the policy instead of merging the given fields into it
    #[arg(long)]
    no_merge: Option<bool>,
}

impl Flags {
    async fn id(&self, call: &Call<'_>) -> Result<String, Failure> {
        call.id_of(Kind::Policy, &self.id, &self.name).await
    }

    fn add_to(&self, row: &mut Map<String, Value>, io: &mut Io<'_>) -> Result<(), Failure> {
        if !self.name.is_empty() {
            row.insert("Name".to_owned(), json!(self.name));
        }
        if let Some(description) = &self.description {
            row.insert("Description".to_owned(), json!(description));
        }
        if let Some(rules) = &self.rules {
            row.insert("Rules".to_owned(), json!(content(rules, io)?));
        }
        if !self.valid_datacenter.is_empty() {
            row.insert("Datacenters".to_owned(), json!(self.valid_datacenter));
        }
        Ok(())
    }
}

/// Runs the command.
pub(super) async fn run(command: Command, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    let refused = match command {
        Command::Delete(_) => "rules valid-datacenter",
        _ => "",
    };
    verb::check(line, refused, io)?;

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
    if flags.name.is_empty() {
        return Err(Failure::Usage("Missing required '-name' flag".into()));
    }

    let mut row = Map::new();
    flags.add_to(&mut row, io)?;
    POLICY.create(row, &call, &flags.common.format, io).await
}

async fn delete(flags: &Flags, io: &mut Io<'_>) -> CommandResult {
    let call = flags.common.call(io)?;
    let id = flags.id(&call).await?;
    POLICY.delete(&id, &call, io).await
}

async fn list(flags: &Flags, io: &mut Io<'_>) -> CommandResult {
    let call = flags.common.call(io)?;
    POLICY.list(listed, &call, &flags.common.format, io).await
}

async fn read(flags: &Flags, io: &mut Io<'_>) -> CommandResult {
    let call = flags.common.call(io)?;
    let id = flags.id(&call).await?;
    POLICY.read(&id, &call, &flags.common.format, io).await
}

async fn update(flags: &Flags, io: &mut Io<'_>) -> CommandResult {
    let call = flags.common.call(io)?;
    let id = flags.id(&call).await?;

    let mut row = if flags::on(flags.no_merge) {
        Map::new()
    } else {
        POLICY.current(&id, &call).await?
    };
    flags.add_to(&mut row, io)?;
    POLICY
        .update(&id, row, &call, &flags.common.format, io)
        .await
}

fn pretty(row: &Value, with_meta: bool) -> String {
    let mut lines = Lines::new(14);
    lines.line("ID", text(row, "ID"));
    lines.line("Name", text(row, "Name"));
    lines.line("Description", text(row, "Description"));
    lines.line("Datacenters", &valid_datacenters(row));
    if with_meta {
        lines.meta(row);
    }
    lines.block("Rules", text(row, "Rules"));
    if !lines.text.ends_with('\n') {
        lines.text.push('\n');
    }
    lines.text
}

fn listed(row: &Value, with_meta: bool) -> String {
    let mut lines = Lines::new(14);
    lines.line("ID", text(row, "ID"));
    lines.line("Description", text(row, "Description"));
    lines.line("Datacenters", &valid_datacenters(row));
    if with_meta {
        lines.meta(row);
    }
    let inside = lines.text.lines().map(|line| format!("   {line}\n"));
    let name = escape::line(text(row, "Name"));
    format!("{name}:\n{}", inside.collect::<String>())
}

/// The datacenters in which a policy is valid; empty for all.
fn valid_datacenters(row: &Value) -> String {
    match datacenters(row).as_str() {
        "all" => String::new(),
        names => names.to_owned(),
    }
}
