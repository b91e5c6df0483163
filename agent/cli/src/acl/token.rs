//! `agent acl token` and `agent acl bootstrap`.

use clap::{Args, Subcommand};
use serde_json::{Map, Value, json};

use super::super::api::{ApiFlags, ServerFlags};
use super::super::help::Example as _;
use super::super::ignored::{self, Rule};
use super::super::verb::{self, Uses as _};
use super::super::{CommandResult, Failure, Io, Line, flags};
use super::id::Kind;
use super::{Call, FormatFlags, GrantFlags, Lines, append, content, datacenters, text};
use agent_client::api;

const TOKEN: api::acl::Kind = api::acl::Kind::Token;

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Clones a token: the new one has the same policies, roles and identities
    #[command(example = "acl token clone -accessor-id=986193b5 -description='for staging'")]
    #[command(uses = "accessor-id id name description local format meta")]
    Clone(Flags),
    /// Creates a token
    #[command(example = "acl token create -policy-name=app -expires-ttl=24h")]
    #[command(example = "acl token create -service-identity=web")]
    #[command(
        uses = "accessor-id secret name description local expires-ttl policy-id policy-name \
        service-identity node-identity templated-policy templated-policy-file var \
        role-id role-name append-policy-id append-policy-name append-role-id \
        append-role-name append-service-identity append-node-identity format meta"
    )]
    Create(Flags),
    /// Deletes a token
    #[command(example = "acl token delete -accessor-id=986193b5")]
    #[command(uses = "accessor-id id")]
    Delete(Flags),
    /// Lists all tokens
    #[command(example = "acl token list -format=json")]
    #[command(uses = "format meta")]
    List(Flags),
    /// Prints a token
    #[command(example = "acl token read -self")]
    #[command(example = "acl token read -accessor-id=986193b5 -expanded")]
    #[command(uses = "accessor-id id self expanded format meta")]
    Read(Flags),
    /// Updates a token
    #[command(example = "acl token update -accessor-id=986193b5 -append-policy-name=app")]
    #[command(
        uses = "accessor-id id secret name description local policy-id policy-name \
        service-identity node-identity templated-policy templated-policy-file var \
        role-id role-name append-policy-id append-policy-name append-role-id \
        append-role-name append-service-identity append-node-identity merge-policies \
        merge-roles merge-service-identities merge-node-identities format meta"
    )]
    Update(Flags),
}

/// The flags of all sub-commands.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
    #[command(flatten)]
    server: ServerFlags,
    #[command(flatten)]
    format: FormatFlags,
    #[command(flatten)]
    grants: GrantFlags,
    /// Accessor ID of the token; except for create, a unique prefix of it or "anonymous" is enough
    #[arg(long, alias = "accessor", default_value = "")]
    accessor_id: String,
    /// Deprecated name of -accessor-id
    #[arg(long, default_value = "")]
    id: String,
    /// Secret ID of the token, a UUID; it cannot be changed [default: random]
    #[arg(long, default_value = "")]
    secret: String,
    /// Human-readable name of the token
    #[arg(long)]
    name: Option<String>,
    /// Description
    #[arg(long)]
    description: Option<String>,
    /// Make the token valid in this datacenter only; it cannot be changed
    #[arg(long)]
    local: Option<bool>,
    /// Lifetime of the token, such as 24h [default: unlimited]
    #[arg(long, default_value = "")]
    expires_ttl: String,
    /// ID of a role, or a unique prefix of it; may be repeated
    #[arg(long)]
    role_id: Vec<String>,
    /// Name of a role; may be repeated
    #[arg(long)]
    role_name: Vec<String>,
    /// Add the given policies to the existing ones instead of replacing them
    #[arg(long)]
    merge_policies: Option<bool>,
    /// Add the given roles to the existing ones instead of replacing them
    #[arg(long)]
    merge_roles: Option<bool>,
    /// Add the given service identities to the existing ones instead of replacing them
    #[arg(long)]
    merge_service_identities: Option<bool>,
    /// Add the given node identities to the existing ones instead of replacing them
    #[arg(long)]
    merge_node_identities: Option<bool>,
    /// ID of a policy to add; may be repeated
    #[arg(long)]
    append_policy_id: Vec<String>,
    /// Name of a policy to add; may be repeated
    #[arg(long)]
    append_policy_name: Vec<String>,
    /// ID of a role to add; may be repeated
    #[arg(long)]
    append_role_id: Vec<String>,
    /// Name of a role to add; may be repeated
    #[arg(long)]
    append_role_name: Vec<String>,
    /// Service identity to add: SERVICE or SERVICE:DC1,DC2; may be repeated
    #[arg(long)]
    append_service_identity: Vec<String>,
    /// Node identity to add: NODE:DATACENTER; may be repeated
    #[arg(long)]
    append_node_identity: Vec<String>,
    /// Print the token that this command is run with
    #[arg(long = "self")]
    own: Option<bool>,
    /// Also print the content of the token's policies and roles
    #[arg(long)]
    expanded: Option<bool>,
}

impl Flags {
    /// Resolves the token's full accessor ID.
    async fn accessor(&self, call: &Call<'_>) -> Result<String, Failure> {
        let given = match (self.accessor_id.as_str(), self.id.as_str()) {
            ("", "") => {
                let text = "Must specify the -accessor-id parameter";
                return Err(Failure::Usage(text.into()));
            }
            ("", id) => id,
            (accessor, _) => accessor,
        };
        call.whole_id(Kind::Token, given).await
    }

    fn describe(&self, row: &mut Map<String, Value>) {
        for (key, value) in [("Name", &self.name), ("Description", &self.description)] {
            if let Some(value) = value {
                row.insert(key.to_owned(), json!(value));
            }
        }
    }

    /// Sets the fields that cannot be changed after creation. In an update or a clone, their values must equal the existing ones.
    fn set_immutable(&self, row: &mut Map<String, Value>) {
        if !self.secret.is_empty() {
            row.insert("SecretID".to_owned(), json!(self.secret));
        }
        if flags::on(self.local) {
            row.insert("Local".to_owned(), json!(true));
        }
    }

    /// Appends the given policies, roles and identities to those of the token.
    async fn grant(
        &self,
        row: &mut Map<String, Value>,
        call: &Call<'_>,
        io: &mut Io<'_>,
    ) -> Result<(), Failure> {
        self.grants.add_to(row, call, io).await?;
        let identities = GrantFlags {
            service_identity: self.append_service_identity.clone(),
            node_identity: self.append_node_identity.clone(),
            ..GrantFlags::default()
        };
        identities.add_to(row, call, io).await?;
        for (key, kind, ids, names) in [
            ("Roles", Kind::Role, &self.role_id, &self.role_name),
            (
                "Roles",
                Kind::Role,
                &self.append_role_id,
                &self.append_role_name,
            ),
            (
                "Policies",
                Kind::Policy,
                &self.append_policy_id,
                &self.append_policy_name,
            ),
        ] {
            append(row, key, call.links(kind, ids, names).await?);
        }
        Ok(())
    }
}

/// Runs the command.
pub(super) async fn run(command: Command, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    let refused = match command {
        Command::Clone(_) => {
            "secret expires-ttl policy-id policy-name service-identity node-identity \
             templated-policy templated-policy-file var role-id role-name"
        }
        Command::Delete(_) => {
            "self expires-ttl policy-id policy-name service-identity node-identity \
             templated-policy templated-policy-file var role-id role-name"
        }
        Command::Update(_) => "self expires-ttl",
        _ => "",
    };
    verb::check(line, refused, io)?;
    if matches!(command, Command::Create(_)) {
        ignored::check(line, &[Rule::not_empty("-expires-ttl")], io)?;
    }

    let (Command::Clone(flags)
    | Command::Create(flags)
    | Command::Delete(flags)
    | Command::List(flags)
    | Command::Read(flags)
    | Command::Update(flags)) = &command;
    flags.format.check()?;
    let call = Call::new(&flags.api, &flags.server, io)?;
    match command {
        Command::Clone(_) => {
            let accessor = flags.accessor(&call).await?;
            let mut body = Map::new();
            flags.describe(&mut body);
            flags.set_immutable(&mut body);
            let request = api::acl::clone_token(&accessor, &body);
            let row = call.send(request, "Error cloning token").await?;
            flags.format.print(&row, io, pretty)
        }
        Command::Create(_) => create(flags, &call, io).await,
        Command::Delete(_) => {
            let accessor = flags.accessor(&call).await?;
            let failed = format!("Error deleting token {accessor:?}");
            call.send(api::acl::delete(TOKEN, &accessor), &failed)
                .await?;
            writeln!(io.out, "Token {accessor:?} deleted successfully")?;
            Ok(0)
        }
        Command::List(_) => {
            let failed = "Failed to retrieve the token list";
            let rows = call.send(api::acl::list(TOKEN), failed).await?;
            flags.format.print(&rows, io, pretty)
        }
        Command::Read(_) => read(flags, &call, io).await,
        Command::Update(_) => update(flags, &call, io).await,
    }
}

async fn create(flags: &Flags, call: &Call<'_>, io: &mut Io<'_>) -> CommandResult {
    let lacks_role = flags.role_id.is_empty() && flags.role_name.is_empty();
    if flags.grants.is_empty() && lacks_role {
        return Err(Failure::Usage(
            "Cannot create a token without specifying -policy-name, -policy-id, -role-name, -role-id, -service-identity, -node-identity, or -templated-policy at least once"
                .into(),
        ));
    }
    let mut body = Map::new();
    flags.describe(&mut body);
    flags.grant(&mut body, call, io).await?;
    for (key, value) in [
        ("AccessorID", &flags.accessor_id),
        ("ExpirationTTL", &flags.expires_ttl),
    ] {
        if !value.is_empty() {
            body.insert(key.to_owned(), json!(value));
        }
    }
    flags.set_immutable(&mut body);
    let request = api::acl::create(TOKEN, &body);
    let row = call.send(request, "Failed to create new token").await?;
    flags.format.print(&row, io, pretty)
}

async fn read(flags: &Flags, call: &Call<'_>, io: &mut Io<'_>) -> CommandResult {
    let request = if flags::on(flags.own) {
        api::acl::token_self()
    } else {
        api::acl::read(TOKEN, &flags.accessor(call).await?)
    };
    let mut params = call.params.clone();
    if flags::on(flags.expanded) {
        params.push(("expanded", Some("true")));
    }
    let call = Call {
        client: call.client.clone(),
        params,
    };
    let row = call.send(request, "Error reading token").await?;
    flags.format.print(&row, io, pretty)
}

/// Updates a token. Given policies, roles or identities replace the existing ones of the same kind, unless the -merge flag for
/// that kind is set.
async fn update(flags: &Flags, call: &Call<'_>, io: &mut Io<'_>) -> CommandResult {
    let accessor = flags.accessor(call).await?;
    let failed = format!("Error when retrieving current token {accessor:?}");
    let Value::Object(mut row) = call.send(api::acl::read(TOKEN, &accessor), &failed).await? else {
        return Err(Failure::Message(failed));
    };

    flags.describe(&mut row);
    flags.set_immutable(&mut row);
    let given = &flags.grants;
    for (key, merged, is_given) in [
        (
            "Policies",
            flags.merge_policies,
            !given.policy_id.is_empty() || !given.policy_name.is_empty(),
        ),
        (
            "Roles",
            flags.merge_roles,
            !flags.role_id.is_empty() || !flags.role_name.is_empty(),
        ),
        (
            "ServiceIdentities",
            flags.merge_service_identities,
            !given.service_identity.is_empty(),
        ),
        (
            "NodeIdentities",
            flags.merge_node_identities,
            !given.node_identity.is_empty(),
        ),
        (
            "TemplatedPolicies",
            None,
            !given.templated_policy.is_empty() || !given.templated_policy_file.is_empty(),
        ),
    ] {
        if is_given && !flags::on(merged) {
            row.remove(key);
        }
    }

    flags.grant(&mut row, call, io).await?;
    let failed = format!("Failed to update token {accessor:?}");
    let request = api::acl::update(TOKEN, &accessor, &row);
    let row = call.send(request, &failed).await?;
    flags.format.print(&row, io, pretty)
}

/// Formats a token.
pub(super) fn pretty(row: &Value, with_meta: bool) -> String {
    let mut lines = Lines::new(18);
    lines.line_if_set("Name", text(row, "Name"));
    lines.line("AccessorID", text(row, "AccessorID"));
    lines.line("SecretID", text(row, "SecretID"));
    lines.line("Description", text(row, "Description"));
    lines.line(
        "Local",
        &row["Local"].as_bool().unwrap_or(false).to_string(),
    );
    lines.line_if_set("Auth Method", text(row, "AuthMethod"));
    lines.line("Create Time", text(row, "CreateTime"));
    lines.line_if_set("Expiration Time", text(row, "ExpirationTime"));
    if with_meta {
        lines.meta(row);
    }
    lines.grants(row);

    let rows = |key: &str| row[key].as_array().into_iter().flatten();
    let title = |row: &Value| format!("{} - {}", text(row, "ID"), text(row, "Name"));
    let policies = rows("ExpandedPolicies").flat_map(|policy| {
        let rules = text(policy, "Rules")
            .lines()
            .map(|rule| format!("   {}", rule.replace('\t', "  ")));
        [
            title(policy),
            format!("   # Datacenters: {}", datacenters(policy)),
        ]
        .into_iter()
        .chain(rules)
    });
    lines.section("Expanded Policies", policies);
    lines.section("Expanded Roles", rows("ExpandedRoles").map(title));
    lines.text
}

/// Bootstraps the ACL system and prints the initial management token.
#[derive(Args)]
pub(crate) struct BootstrapFlags {
    #[command(flatten)]
    api: ApiFlags,
    #[command(flatten)]
    server: ServerFlags,
    #[command(flatten)]
    format: FormatFlags,
    /// File with the secret ID for the token, or `-` for standard input [default: a random secret ID]
    #[arg(value_name = "[FILE]")]
    file: Option<String>,
}

pub(super) async fn bootstrap(
    flags: BootstrapFlags,
    line: &Line<'_>,
    io: &mut Io<'_>,
) -> CommandResult {
    ignored::check(line, &[Rule::STALE_WRITE], io)?;
    flags.format.check()?;
    let secret = match flags.file.as_deref() {
        None => String::new(),
        Some("-") => content("-", io)?,
        Some(file) => content(&format!("@{file}"), io)?,
    };
    let secret = Some(secret.trim()).filter(|secret| !secret.is_empty());
    let call = Call::new(&flags.api, &flags.server, io)?;
    let row = call
        .send(api::acl::bootstrap(secret), "Failed ACL bootstrapping")
        .await?;
    flags.format.print(&row, io, pretty)
}
