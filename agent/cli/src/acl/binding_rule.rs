//! `agent acl binding-rule`.

use clap::{Args, Subcommand};
use serde_json::{Map, Value, json};

use super::super::help::Example as _;
use super::super::verb::{self, Uses as _};
use super::super::{CommandResult, Failure, Io, Line, flags};
use super::id::Kind;
use super::resource::{CommonFlags, Resource};
use super::{Call, Lines, text};
use agent_client::api;

const RULE: Resource = Resource {
    name: "binding rule",
    kind: api::acl::Kind::BindingRule,
    pretty,
};

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Creates a binding rule
    #[command(example = "acl binding-rule create -method=ci -bind-type=role -bind-name=deploy")]
    #[command(uses = "method description selector bind-type bind-name bind-vars format meta")]
    Create(Flags),
    /// Deletes a binding rule
    #[command(example = "acl binding-rule delete -id=0ec1bd2f")]
    #[command(uses = "id")]
    Delete(Flags),
    /// Lists binding rules
    #[command(example = "acl binding-rule list -method=ci")]
    #[command(uses = "method format meta")]
    List(Flags),
    /// Prints a binding rule
    #[command(example = "acl binding-rule read -id=0ec1bd2f")]
    #[command(uses = "id format meta")]
    Read(Flags),
    /// Updates a binding rule
    #[command(example = "acl binding-rule update -id=0ec1bd2f -selector='value.team == web'")]
    #[command(uses = "id description selector bind-type bind-name bind-vars no-merge format meta")]
    Update(Flags),
}

/// The flags of all sub-commands.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    common: CommonFlags,
    /// ID of the binding rule, or a unique prefix of it
    #[arg(long, default_value = "")]
    id: String,
    /// Name of the auth method
    #[arg(long, default_value = "")]
    method: String,
    /// Description
    #[arg(long)]
    description: Option<String>,
    /// Filter expression on the attributes of an identity, such as 'serviceaccount.namespace == web' [default: all]
    #[arg(long)]
    selector: Option<String>,
    /// What to bind to the token: service, node, role, policy or templated-policy [default: service]
    #[arg(long)]
    bind_type: Option<String>,
    /// Name of the bound service, node, role or policy; ${...} inserts an attribute of the identity
    #[arg(long)]
    bind_name: Option<String>,
    /// Variable of the bound templated policy: name=VALUE
    #[arg(long)]
    bind_vars: Vec<String>,
    /// Replace the binding rule instead of merging the given fields into it
    #[arg(long)]
    no_merge: Option<bool>,
}

impl Flags {
    async fn id(&self, call: &Call<'_>) -> Result<String, Failure> {
        if self.id.is_empty() {
            return Err(Failure::Usage("Must specify the -id parameter".into()));
        }
        call.whole_id(Kind::BindingRule, &self.id).await
    }

    fn add_to(&self, row: &mut Map<String, Value>) -> Result<(), Failure> {
        for (key, value) in [
            ("Description", &self.description),
            ("Selector", &self.selector),
            ("BindType", &self.bind_type),
            ("BindName", &self.bind_name),
        ] {
            if let Some(value) = value {
                row.insert(key.to_owned(), json!(value));
            }
        }
        row.entry("BindType").or_insert(json!("service"));
        for pair in &self.bind_vars {
            match pair.split_once('=') {
                Some((key, value)) if key.eq_ignore_ascii_case("name") => {
                    row.insert("BindVars".to_owned(), json!({ "Name": value }));
                }
                _ => {
                    return Err(Failure::Usage(format!(
                        "-bind-vars {pair:?} must be name=VALUE"
                    )));
                }
            }
        }
        Ok(())
    }
}

/// Runs the command.
pub(super) async fn run(command: Command, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    let refused = match command {
        Command::Update(_) => "method",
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
    if flags.method.is_empty() {
        return Err(Failure::Usage("Missing required '-method' flag".into()));
    }

    let mut row = Map::new();
    row.insert("AuthMethod".to_owned(), json!(flags.method));
    flags.add_to(&mut row)?;
    RULE.create(row, &call, &flags.common.format, io).await
}

async fn delete(flags: &Flags, io: &mut Io<'_>) -> CommandResult {
    let call = flags.common.call(io)?;
    let id = flags.id(&call).await?;
    RULE.delete(&id, &call, io).await
}

async fn list(flags: &Flags, io: &mut Io<'_>) -> CommandResult {
    let mut call = flags.common.call(io)?;
    if !flags.method.is_empty() {
        call.params.push(("authmethod", Some(&flags.method)));
    }
    RULE.list(pretty, &call, &flags.common.format, io).await
}

async fn read(flags: &Flags, io: &mut Io<'_>) -> CommandResult {
    let call = flags.common.call(io)?;
    let id = flags.id(&call).await?;
    RULE.read(&id, &call, &flags.common.format, io).await
}

async fn update(flags: &Flags, io: &mut Io<'_>) -> CommandResult {
    let call = flags.common.call(io)?;
    let id = flags.id(&call).await?;

    let mut row = if flags::on(flags.no_merge) {
        Map::new()
    } else {
        RULE.current(&id, &call).await?
    };
    flags.add_to(&mut row)?;
    RULE.update(&id, row, &call, &flags.common.format, io).await
}

fn pretty(row: &Value, with_meta: bool) -> String {
    let mut lines = Lines::new(14);
    for (label, key) in [
        ("ID", "ID"),
        ("AuthMethod", "AuthMethod"),
        ("Description", "Description"),
        ("BindType", "BindType"),
        ("BindName", "BindName"),
        ("Selector", "Selector"),
    ] {
        lines.line(label, text(row, key));
    }
    let name = text(&row["BindVars"], "name");
    lines.section(
        "BindVars",
        (!name.is_empty()).then(|| format!("- Name: {name}")),
    );
    if with_meta {
        lines.meta(row);
    }
    lines.text
}
