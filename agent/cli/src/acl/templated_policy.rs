//! `agent acl templated-policy`.

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::super::api::{ApiFlags, ServerFlags};
use super::super::document_file::DocumentFile;
use super::super::help::Example as _;
use super::super::verb::{self, Uses as _};
use super::super::{CommandResult, Failure, Io, Line};
use super::{Call, FormatFlags, GrantFlags, Lines, text};
use agent_client::api;

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Lists all templated policies
    #[command(example = "acl templated-policy list -format=json")]
    #[command(uses = "format meta")]
    List(Flags),
    /// Renders a templated policy and prints the resulting policy
    #[command(example = "acl templated-policy preview -name=builtin/service -var=name:web")]
    #[command(uses = "name var file format meta")]
    Preview(Flags),
    /// Prints a templated policy
    #[command(example = "acl templated-policy read -name=builtin/service")]
    #[command(uses = "name format meta")]
    Read(Flags),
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
    /// Name of the templated policy
    #[arg(long, default_value = "")]
    name: String,
    /// Variable of the templated policy: name:VALUE
    #[arg(long)]
    var: Vec<String>,
    /// HCL or JSON file with the templated policy's name and variables
    #[arg(long, default_value = "")]
    file: String,
}

/// Runs the command.
pub(super) async fn run(command: Command, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    verb::check(line, "", io)?;

    let (Command::List(flags) | Command::Preview(flags) | Command::Read(flags)) = &command;
    flags.format.check()?;
    if flags.format.meta == Some(true) {
        io.warn(
            "Warning: -meta has no effect, because templated policies have no indexes or hashes",
        );
    }
    let call = Call::new(&flags.api, &flags.server, io)?;
    match command {
        Command::List(_) => {
            let failed = "Failed to retrieve the templated policies list";
            let found = call.send(api::acl::templated_policies(), failed).await?;
            if flags.format.format == "json" {
                return flags.format.print(&found, io, |_, _| String::new());
            }
            for name in found
                .as_object()
                .into_iter()
                .flatten()
                .map(|(name, _)| name)
            {
                writeln!(io.out, "{name}")?;
            }
            Ok(0)
        }
        Command::Preview(_) => preview(flags, &call, io).await,
        Command::Read(_) => {
            if flags.name.is_empty() {
                return Err(Failure::Usage("Must specify the -name parameter".into()));
            }

            let failed = format!("Error reading templated policy with name {:?}", flags.name);
            let found = call
                .send(api::acl::templated_policy(&flags.name), &failed)
                .await?;
            flags.format.print(&found, io, pretty)
        }
    }
}

async fn preview(flags: &Flags, call: &Call<'_>, io: &mut Io<'_>) -> CommandResult {
    let given = GrantFlags {
        templated_policy: flags.name.clone(),
        templated_policy_file: flags.file.clone(),
        var: flags.var.clone(),
        ..GrantFlags::default()
    };
    let Some(policy) = given.templated(io)?.into_iter().next() else {
        return Err(Failure::Usage(
            "Must specify either the -name or -file parameters".into(),
        ));
    };
    let name = text(&policy, "TemplateName");

    let variables = match &policy["TemplateVariables"] {
        Value::Null => json!({}),
        variables => variables.clone(),
    };
    let failed = format!("Failed to generate the templated policy preview of {name:?}");
    let request = api::acl::preview_templated_policy(name, &variables);
    let row = call.send(request, &failed).await?;
    flags.format.print(&row, io, |row, _| {
        let mut lines = Lines::new(14);
        lines.line("Name", text(row, "Name"));
        lines.line("Description", text(row, "Description"));
        lines.block("Rules", text(row, "Rules"));
        lines.text
    })
}

fn pretty(row: &Value, _: bool) -> String {
    let mut lines = Lines::new(18);
    lines.line("Name", text(row, "TemplateName"));
    lines.line("Description", text(row, "Description"));
    let schema = text(row, "Schema");
    lines.line(
        "Input variables",
        if schema.is_empty() {
            "None"
        } else {
            "Name: String - Required"
        },
    );
    lines.block("Raw Template", text(row, "Template"));
    lines.text
}

/// Reads templated policies from a file: `TemplatedPolicy "NAME" { Name = "VALUE" }`, or an equivalent object in JSON.
pub(super) fn from_file(file: &str, io: &mut Io<'_>) -> Result<Vec<Value>, Failure> {
    let document = DocumentFile::read(file, "Failed to decode templated policies", io)?.to_json();
    let of = |key: &str| {
        let mut fields = document.as_object().into_iter().flatten();
        let found = fields.find(|(name, _)| name.eq_ignore_ascii_case(key));
        found.map(|(_, value)| value.clone())
    };
    let Some(policies) = of("TemplatedPolicy").or_else(|| of("TemplatedPolicies")) else {
        return Err(Failure::Message(format!(
            "{file} has no TemplatedPolicy: write TemplatedPolicy \"builtin/service\" {{ Name = \"web\" }}"
        )));
    };
    // A single HCL block is an object, several are a list.
    let blocks = match policies {
        Value::Array(blocks) => blocks,
        block => vec![block],
    };
    let mut all = Vec::new();
    for (name, variables) in blocks.iter().filter_map(Value::as_object).flatten() {
        let uses = match variables {
            Value::Array(list) if !list.is_empty() => list.as_slice(),
            other => std::slice::from_ref(other),
        };
        for variables in uses {
            let mut given = variables.as_object().into_iter().flatten();
            let mut policy = json!({ "TemplateName": name });
            if let Some((_, value)) = given.find(|(key, _)| key.eq_ignore_ascii_case("name")) {
                policy["TemplateVariables"] = json!({ "Name": value });
            }
            all.push(policy);
        }
    }
    Ok(all)
}
