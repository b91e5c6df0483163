//! `agent acl`: ACL tokens, policies, roles, auth methods and binding rules.

use clap::{Args, Subcommand};
use serde_json::{Map, Value, json};

use super::api::{ApiFlags, IgnoredServerFlags, ServerFlags};
use super::help::Example as _;
use super::ignored::{self, Rule};
use super::{CommandResult, Failure, Io, Line, escape, flags};
use agent_client::Client;
use agent_client::api::acl::{Link, NodeIdentity, ServiceIdentity};
use agent_client::api::{self, Request};

mod auth_method;
mod binding_rule;
mod id;
mod login;
mod oidc_login;
mod policy;
mod resource;
mod role;
mod templated_policy;
mod token;

use id::Kind;
pub(super) use login::{LoginFlags, LogoutFlags, login, logout};

#[derive(Subcommand)]
#[command(defer = true)]
#[expect(clippy::large_enum_variant, reason = "a process has one command")]
pub(crate) enum Command {
    /// Manages auth methods, which issue tokens to identities of Kubernetes or a JWT issuer
    #[command(subcommand, example = "acl auth-method list")]
    AuthMethod(auth_method::Command),
    /// Manages binding rules, which grant privileges to the tokens of auth methods
    #[command(subcommand, example = "acl binding-rule list -method=ci")]
    BindingRule(binding_rule::Command),
    /// Bootstraps the ACL system and prints the initial management token
    #[command(example = "acl bootstrap -format=json")]
    Bootstrap(token::BootstrapFlags),
    /// Manages policies
    #[command(subcommand, example = "acl policy create -name=app -rules=@app.hcl")]
    Policy(policy::Command),
    /// Manages roles
    #[command(subcommand, example = "acl role create -name=deploy -policy-name=app")]
    Role(role::Command),
    /// Sets a token that an agent uses for its own requests
    #[command(example = "acl set-agent-token agent @agent.token")]
    SetAgentToken(SetAgentTokenFlags),
    /// Manages templated policies
    #[command(subcommand, example = "acl templated-policy list")]
    TemplatedPolicy(templated_policy::Command),
    /// Manages tokens
    #[command(subcommand, example = "acl token create -policy-name=app")]
    Token(token::Command),
}

/// Runs the command.
pub(super) async fn run(command: Command, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    match command {
        Command::AuthMethod(command) => auth_method::run(command, line, io).await,
        Command::BindingRule(command) => binding_rule::run(command, line, io).await,
        Command::Bootstrap(flags) => token::bootstrap(flags, line, io).await,
        Command::Policy(command) => policy::run(command, line, io).await,
        Command::Role(command) => role::run(command, line, io).await,
        Command::SetAgentToken(flags) => set_agent_token(flags, line, io).await,
        Command::TemplatedPolicy(command) => templated_policy::run(command, line, io).await,
        Command::Token(command) => token::run(command, line, io).await,
    }
}

/// Flags for the output of ACL resources.
#[derive(Debug, Args)]
struct FormatFlags {
    /// Output format: pretty or json
    #[arg(long, default_value = "pretty")]
    format: String,
    /// Print metadata: indexes and hashes
    #[arg(long)]
    meta: Option<bool>,
}

impl FormatFlags {
    /// Fails on an unknown format.
    fn check(&self) -> Result<(), Failure> {
        match self.format.as_str() {
            "pretty" | "json" => Ok(()),
            other => Err(Failure::Usage(format!(
                "Invalid format {other:?}: expected pretty or json"
            ))),
        }
    }

    /// Prints a resource or a list of resources, as JSON or as text. `pretty` formats one resource as text, given the resource
    /// and the value of -meta.
    fn print(
        &self,
        value: &Value,
        io: &mut Io<'_>,
        pretty: impl Fn(&Value, bool) -> String,
    ) -> CommandResult {
        if self.format == "json" {
            writeln!(io.out, "{}", indented(value))?;
            return Ok(0);
        }
        let with_meta = flags::on(self.meta);
        let rows = value
            .as_array()
            .map_or(std::slice::from_ref(value), Vec::as_slice);
        io.print_list(|out| {
            for (number, row) in rows.iter().enumerate() {
                let gap = if number > 0 { "\n" } else { "" };
                write!(out, "{gap}{}", pretty(row, with_meta))?;
            }
            Ok(())
        })
    }
}

/// JSON indented by four spaces, as Consul prints it.
fn indented(value: &Value) -> String {
    use serde::Serialize as _;
    let mut text = Vec::new();
    let formatter = serde_json::ser::PrettyFormatter::with_indent(b"    ");
    let mut serializer = serde_json::Serializer::with_formatter(&mut text, formatter);
    match value.serialize(&mut serializer) {
        Ok(()) => String::from_utf8_lossy(&text).into_owned(),
        Err(_) => value.to_string(),
    }
}

/// The value of a string field; empty if the field is missing.
fn text<'a>(row: &'a Value, key: &str) -> &'a str {
    row[key].as_str().unwrap_or_default()
}

/// Builds lines of the form `Label:   value`, with aligned values.
struct Lines {
    width: usize,
    text: String,
}

impl Lines {
    fn new(width: usize) -> Self {
        Self {
            width,
            text: String::new(),
        }
    }

    fn line(&mut self, label: &str, value: &str) {
        self.text.push_str(label);
        self.text.push(':');
        let value = escape::line(value);
        let value = value.trim_end();
        if !value.is_empty() {
            let padding = self.width.saturating_sub(label.len() + 1);
            self.text.extend(std::iter::repeat_n(' ', padding));
            self.text.push_str(value);
        }
        self.text.push('\n');
    }

    /// Adds a line unless the value is empty.
    fn line_if_set(&mut self, label: &str, value: &str) {
        if !value.is_empty() {
            self.line(label, value);
        }
    }

    /// Adds a title and a text of several lines.
    fn block(&mut self, title: &str, text: &str) {
        self.text
            .push_str(&format!("{title}:\n{}", escape::lines(text)));
    }

    fn meta(&mut self, row: &Value) {
        self.line_if_set("Hash", text(row, "Hash"));
        for (label, key) in [
            ("Create Index", "CreateIndex"),
            ("Modify Index", "ModifyIndex"),
        ] {
            self.line(label, &row[key].to_string());
        }
    }

    /// Adds a title and indented lines, unless there are no lines.
    fn section(&mut self, title: &str, lines: impl IntoIterator<Item = String>) {
        let mut lines = lines.into_iter().peekable();
        if lines.peek().is_none() {
            return;
        }
        self.text.extend([title, ":\n"]);
        for line in lines {
            self.text.extend(["   ", &escape::line(&line), "\n"]);
        }
    }

    /// Adds the policies, roles and identities of a token or a role.
    fn grants(&mut self, row: &Value) {
        let list = |key: &str| row[key].as_array().map_or(&[][..], Vec::as_slice).iter();
        let links = |key: &str| {
            list(key).map(|link| format!("{} - {}", text(link, "ID"), text(link, "Name")))
        };
        self.section("Policies", links("Policies"));
        self.section("Roles", links("Roles"));
        let services = list("ServiceIdentities").map(|identity| {
            let name = text(identity, "ServiceName");
            format!("{name} (Datacenters: {})", datacenters(identity))
        });
        self.section("Service Identities", services);
        let nodes = list("NodeIdentities").map(|identity| {
            let name = text(identity, "NodeName");
            format!("{name} (Datacenter: {})", text(identity, "Datacenter"))
        });
        self.section("Node Identities", nodes);
        let templated = list("TemplatedPolicies").map(|policy| {
            let mut line = text(policy, "TemplateName").to_owned();
            let name = text(&policy["TemplateVariables"], "name");
            if !name.is_empty() {
                line.push_str(&format!(" (Name: {name})"));
            }
            line.push_str(&format!(" (Datacenters: {})", datacenters(policy)));
            line
        });
        self.section("Templated Policies", templated);
    }
}

fn datacenters(row: &Value) -> String {
    let names = row["Datacenters"].as_array().into_iter().flatten();
    let names: Vec<_> = names.filter_map(Value::as_str).collect();
    if names.is_empty() {
        "all".to_owned()
    } else {
        names.join(", ")
    }
}

/// Flags for the policies and identities of a token or a role.
#[derive(Debug, Default, Args)]
struct GrantFlags {
    /// ID of a policy, or a unique prefix of it; may be repeated
    #[arg(long)]
    policy_id: Vec<String>,
    /// Name of a policy; may be repeated
    #[arg(long)]
    policy_name: Vec<String>,
    /// Service identity: SERVICE, or SERVICE:DC1,DC2 to limit it to datacenters; may be repeated
    #[arg(long)]
    service_identity: Vec<String>,
    /// Node identity: NODE:DATACENTER; may be repeated
    #[arg(long)]
    node_identity: Vec<String>,
    /// Name of a templated policy
    #[arg(long, default_value = "")]
    templated_policy: String,
    /// HCL or JSON file with templated policies and their variables
    #[arg(long, default_value = "")]
    templated_policy_file: String,
    /// Variable of -templated-policy: name:VALUE
    #[arg(long)]
    var: Vec<String>,
}

impl GrantFlags {
    fn is_empty(&self) -> bool {
        self.policy_id.is_empty()
            && self.policy_name.is_empty()
            && self.service_identity.is_empty()
            && self.node_identity.is_empty()
            && self.templated_policy.is_empty()
            && self.templated_policy_file.is_empty()
    }

    /// Appends the policies and identities to those of a token or a role.
    async fn add_to(
        &self,
        row: &mut Map<String, Value>,
        call: &Call<'_>,
        io: &mut Io<'_>,
    ) -> Result<(), Failure> {
        let policies = call.links(Kind::Policy, &self.policy_id, &self.policy_name);
        append(row, "Policies", policies.await?);
        let services = self.service_identity.iter().map(|text| {
            let (name, datacenters) = text.split_once(':').unwrap_or((text, ""));
            let datacenters = datacenters.split(',').filter(|dc| !dc.is_empty());
            json!(ServiceIdentity {
                service_name: name.to_owned(),
                datacenters: datacenters.map(str::to_owned).collect(),
            })
        });
        let services: Vec<_> = services.collect();
        narrow_identities(row, &services, io);
        append(row, "ServiceIdentities", services);
        for text in &self.node_identity {
            let Some((name, datacenter)) = text.split_once(':') else {
                return Err(Failure::Usage(format!(
                    "-node-identity {text:?} must be NODE:DATACENTER"
                )));
            };
            let identity = NodeIdentity {
                node_name: name.to_owned(),
                datacenter: datacenter.to_owned(),
            };
            append(row, "NodeIdentities", [json!(identity)]);
        }
        append(row, "TemplatedPolicies", self.templated(io)?);
        Ok(())
    }

    fn templated(&self, io: &mut Io<'_>) -> Result<Vec<Value>, Failure> {
        match (
            self.templated_policy.as_str(),
            self.templated_policy_file.as_str(),
        ) {
            ("", "") if self.var.is_empty() => Ok(Vec::new()),
            ("", "") => Err(Failure::Usage("-var requires -templated-policy".into())),
            (name, "") => {
                let mut policy = json!({ "TemplateName": name });
                for pair in &self.var {
                    let Some(("name", value)) = pair.split_once(':') else {
                        return Err(Failure::Usage(format!("-var {pair:?} must be name:VALUE")));
                    };
                    policy["TemplateVariables"] = json!({ "Name": value });
                }
                Ok(vec![policy])
            }
            ("", file) => templated_policy::from_file(file, io),
            _ => Err(Failure::Usage(
                "Cannot combine the use of templated-policy flag with templated-policy-file".into(),
            )),
        }
    }
}

/// Removes the existing service identities that a new identity replaces: those for the same service whose datacenters are a
/// subset or a superset of the new identity's. Warns about any other identity for that service, because it stays valid.
fn narrow_identities(row: &mut Map<String, Value>, new: &[Value], io: &mut Io<'_>) {
    let Some(Value::Array(identities)) = row.get_mut("ServiceIdentities") else {
        return;
    };
    // An empty list stands for all datacenters.
    let scope = |identity: &Value| {
        identity["Datacenters"]
            .as_array()
            .cloned()
            .unwrap_or_default()
    };
    let covers = |wide: &Value, narrow: &Value| {
        let wide = scope(wide);
        let narrow = scope(narrow);
        wide.is_empty() || (!narrow.is_empty() && narrow.iter().all(|dc| wide.contains(dc)))
    };
    identities.retain(|old| {
        let name = text(old, "ServiceName");
        let same: Vec<_> = new
            .iter()
            .filter(|identity| text(identity, "ServiceName") == name)
            .collect();
        let is_replaced = same
            .iter()
            .any(|added| covers(old, added) || covers(added, old));
        if !is_replaced && !same.is_empty() {
            io.warn(format!(
                "Warning: the existing service identity {name} is kept, and stays valid in: {}",
                datacenters(old)
            ));
        }
        !is_replaced
    });
}

fn append(row: &mut Map<String, Value>, key: &str, more: impl IntoIterator<Item = Value>) {
    let mut list = match row.remove(key) {
        Some(Value::Array(list)) => list,
        _ => Vec::new(),
    };
    for item in more {
        if !list.contains(&item) {
            list.push(item);
        }
    }
    if !list.is_empty() {
        row.insert(key.to_owned(), Value::Array(list));
    }
}

/// Resolves a flag value that is literal text, `@FILE`, or `-` for standard input.
fn content(given: &str, io: &mut Io<'_>) -> Result<String, Failure> {
    match (given, given.strip_prefix('@')) {
        ("-", _) => io.read_text(given),
        (_, Some(file)) => io.read_text(file),
        (text, None) => Ok(text.to_owned()),
    }
}

/// A client, with the query parameters to add to each of its requests.
struct Call<'a> {
    client: Client,
    params: Vec<(&'static str, Option<&'a str>)>,
}

impl<'a> Call<'a> {
    fn new(api: &ApiFlags, server: &'a ServerFlags, io: &mut Io<'_>) -> Result<Self, Failure> {
        Ok(Self {
            client: api.client(io)?,
            params: server.params(),
        })
    }

    /// Sends a request, and returns the JSON of the response, or null if the body is empty. Error messages start with `failed`.
    async fn send(&self, request: Request<Value>, failed: &str) -> Result<Value, Failure> {
        let request = request.params(self.params.iter().copied());
        let response = self.client.execute(&request).await;
        let response = response.map_err(Failure::because(failed))?;
        if response.body.is_empty() {
            Ok(Value::Null)
        } else {
            request
                .parse(&response.body)
                .map_err(Failure::because(failed))
        }
    }

    /// Resolves the full ID of a policy or role from its ID, an ID prefix, or its name.
    async fn id_of(&self, kind: Kind, id: &str, name: &str) -> Result<String, Failure> {
        match (id, name) {
            ("", "") => Err(Failure::Usage(format!(
                "Must specify either the -id or -name parameters of the {}",
                kind.name()
            ))),
            ("", name) => {
                let request = api::acl::read_by_name(kind.into(), name);
                let failed = format!("Error determining {} ID", kind.name());
                let row = self.send(request, &failed).await?;
                Ok(text(&row, "ID").to_owned())
            }
            (id, _) => self.whole_id(kind, id).await,
        }
    }

    /// Builds the links to the policies or roles that the user gave by ID or by name.
    async fn links(
        &self,
        kind: Kind,
        ids: &[String],
        names: &[String],
    ) -> Result<Vec<Value>, Failure> {
        let mut links = Vec::new();
        for id in ids {
            links.push(json!(Link::Id(self.whole_id(kind, id).await?)));
        }
        links.extend(names.iter().map(|name| json!(Link::Name(name.clone()))));
        Ok(links)
    }
}

/// Sets a token that the agent uses for its own requests. TYPE is agent, default, dns, config_file_service_registration,
/// replication or recovery.
#[derive(Args)]
pub(crate) struct SetAgentTokenFlags {
    #[command(flatten)]
    api: ApiFlags,
    #[command(flatten)]
    _server: IgnoredServerFlags,
    /// Type and secret ID of the token; `@FILE` reads the secret ID from a file, and `-` from standard input
    #[arg(value_name = "TYPE SECRET")]
    words: Vec<String>,
}

async fn set_agent_token(
    flags: SetAgentTokenFlags,
    line: &Line<'_>,
    io: &mut Io<'_>,
) -> CommandResult {
    ignored::check(line, &[Rule::LOCAL_REQUEST], io)?;
    let (kind, secret) = match &flags.words[..] {
        [kind, secret] => (kind.as_str(), content(secret, io)?),
        _ => {
            return Err(Failure::Usage(
                "Expected two arguments: the type of the token and its secret ID".into(),
            ));
        }
    };
    let server = ServerFlags::default();
    let call = Call::new(&flags.api, &server, io)?;
    ignored::check_datacenter(line, &call.client).await?;
    let name = match kind {
        "recovery" => "agent_recovery",
        kind => kind,
    };

    let failed = format!("Error setting the token {kind:?}");
    call.send(api::agent::set_token(name, secret.trim()), &failed)
        .await?;
    writeln!(io.out, "ACL token {kind:?} set successfully")?;
    Ok(0)
}
