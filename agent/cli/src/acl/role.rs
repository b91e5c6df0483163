//! `agent acl role`.

use clap::{Args, Subcommand};
use serde_json::{Map, Value, json};

use super::super::help::Example as _;
use super::super::verb::{self, Uses as _};
use super::super::{CommandResult, Failure, Io, Line, flags};
use super::id::Kind;
use super::resource::{CommonFlags, Resource};
use super::{Call, GrantFlags, Lines, text};
use agent_client::api;

const ROLE: Resource = Resource {
    name: "role",
    kind: api::acl::Kind::Role,
    pretty,
};

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Creates a role
    #[command(example = "acl role create -name=deploy -policy-name=app")]
    #[command(
        uses = "name description policy-id policy-name service-identity node-identity \
        templated-policy templated-policy-file var format meta"
    )]
    Create(Flags),
    /// Deletes a role
    #[command(example = "acl role delete -name=deploy")]
    #[command(uses = "id name")]
    Delete(Flags),
    /// Lists all roles
    #[command(example = "acl role list -format=json")]
    #[command(uses = "format meta")]
    List(Flags),
    /// Prints a role
    #[command(example = "acl role read -name=deploy")]
    #[command(uses = "id name format meta")]
    Read(Flags),
    /// Updates a role
    #[command(example = "acl role update -name=deploy -service-identity=web")]
    #[command(
        uses = "id name description policy-id policy-name service-identity node-identity \
        templated-policy templated-policy-file var no-merge format meta"
    )]
    Update(Flags),
}

/// The flags of all sub-commands.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    common: CommonFlags,
    #[command(flatten)]
    grants: GrantFlags,
    /// ID of the role, or a unique prefix of it
    #[arg(long, default_value = "")]
    id: String,
    /// Name of the role
    #[arg(long, default_value = "")]
    name: String,
    /// Description
    #[arg(long)]
    description: Option<String>,
    /// Replace the policies and identities of the role instead of adding to them
    #[arg(long)]
    no_merge: Option<bool>,
}

impl Flags {
    async fn id(&self, call: &Call<'_>) -> Result<String, Failure> {
        call.id_of(Kind::Role, &self.id, &self.name).await
    }

    async fn add_to(
        &self,
        row: &mut Map<String, Value>,
        call: &Call<'_>,
        io: &mut Io<'_>,
    ) -> Result<(), Failure> {
        if !self.name.is_empty() {
            row.insert("Name".to_owned(), json!(self.name));
        }
        if let Some(description) = &self.description {
            row.insert("Description".to_owned(), json!(description));
        }
        self.grants.add_to(row, call, io).await
    }
}

/// Runs the command.
pub(super) async fn run(command: Command, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    let refused = match command {
        Command::Delete(_) => {
            "policy-id policy-name service-identity node-identity templated-policy \
             templated-policy-file var"
        }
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
    flags.add_to(&mut row, &call, io).await?;
    ROLE.create(row, &call, &flags.common.format, io).await
}

async fn delete(flags: &Flags, io: &mut Io<'_>) -> CommandResult {
    let call = flags.common.call(io)?;
    let id = flags.id(&call).await?;
    ROLE.delete(&id, &call, io).await
}

async fn list(flags: &Flags, io: &mut Io<'_>) -> CommandResult {
    let call = flags.common.call(io)?;
    ROLE.list(pretty, &call, &flags.common.format, io).await
}

async fn read(flags: &Flags, io: &mut Io<'_>) -> CommandResult {
    let call = flags.common.call(io)?;
    let id = flags.id(&call).await?;
    ROLE.read(&id, &call, &flags.common.format, io).await
}

async fn update(flags: &Flags, io: &mut Io<'_>) -> CommandResult {
    let call = flags.common.call(io)?;
    let id = flags.id(&call).await?;

    let mut row = ROLE.current(&id, &call).await?;
    if flags::on(flags.no_merge) {
        for key in [
            "Policies",
            "ServiceIdentities",
            "NodeIdentities",
            "TemplatedPolicies",
        ] {
            row.remove(key);
        }
    }
    flags.add_to(&mut row, &call, io).await?;
    ROLE.update(&id, row, &call, &flags.common.format, io).await
}

fn pretty(row: &Value, with_meta: bool) -> String {
    let mut lines = Lines::new(14);
    lines.line("ID", text(row, "ID"));
    lines.line("Name", text(row, "Name"));
    lines.line("Description", text(row, "Description"));
    if with_meta {
        lines.meta(row);
    }
    lines.grants(row);
    lines.text
}
