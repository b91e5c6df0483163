//! Create, read, update, delete and list requests that all ACL resources share.

use clap::Args;
use serde_json::{Map, Value};

use super::super::api::{ApiFlags, ServerFlags};
use super::super::{CommandResult, Failure, Io};
use super::{Call, FormatFlags};
use agent_client::api;

/// Formats a resource; the second argument is whether to include indexes and hashes.
pub(super) type Formatter = fn(&Value, bool) -> String;

/// The flags that all commands for a [`Resource`] have.
#[derive(Args)]
pub(super) struct CommonFlags {
    #[command(flatten)]
    api: ApiFlags,
    #[command(flatten)]
    server: ServerFlags,
    #[command(flatten)]
    pub(super) format: FormatFlags,
}

/// A kind of ACL resource.
pub(super) struct Resource {
    /// Name in messages: `binding rule`.
    pub(super) name: &'static str,
    pub(super) kind: api::acl::Kind,
    /// Formats one resource.
    pub(super) pretty: Formatter,
}

impl CommonFlags {
    /// Checks the flags, and builds the client.
    pub(super) fn call(&self, io: &mut Io<'_>) -> Result<Call<'_>, Failure> {
        self.format.check()?;
        Call::new(&self.api, &self.server, io)
    }
}

impl Resource {
    pub(super) async fn create(
        &self,
        row: Map<String, Value>,
        call: &Call<'_>,
        format: &FormatFlags,
        io: &mut Io<'_>,
    ) -> CommandResult {
        let failed = format!("Failed to create new {}", self.name);
        let row = call
            .send(api::acl::create(self.kind, &row), &failed)
            .await?;
        warn_of_ignored_rules(&row, io);
        format.print(&row, io, self.pretty)
    }

    /// Prints all resources, each formatted with `pretty`.
    pub(super) async fn list(
        &self,
        pretty: Formatter,
        call: &Call<'_>,
        format: &FormatFlags,
        io: &mut Io<'_>,
    ) -> CommandResult {
        let failed = format!("Failed to retrieve the {} list", self.name);
        let rows = call.send(api::acl::list(self.kind), &failed).await?;
        format.print(&rows, io, pretty)
    }

    pub(super) async fn read(
        &self,
        id: &str,
        call: &Call<'_>,
        format: &FormatFlags,
        io: &mut Io<'_>,
    ) -> CommandResult {
        let failed = format!("Error reading {} {id:?}", self.name);
        let row = call.send(api::acl::read(self.kind, id), &failed).await?;
        format.print(&row, io, self.pretty)
    }

    pub(super) async fn delete(&self, id: &str, call: &Call<'_>, io: &mut Io<'_>) -> CommandResult {
        let failed = format!("Error deleting {} {id:?}", self.name);
        call.send(api::acl::delete(self.kind, id), &failed).await?;
        let (first, rest) = self.name.split_at(1);
        let first = first.to_uppercase();
        writeln!(io.out, "{first}{rest} {id:?} deleted successfully")?;
        Ok(0)
    }

    /// Reads the current resource, so that an update can merge into it.
    pub(super) async fn current(
        &self,
        id: &str,
        call: &Call<'_>,
    ) -> Result<Map<String, Value>, Failure> {
        let failed = format!("Error when retrieving current {}", self.name);
        match call.send(api::acl::read(self.kind, id), &failed).await? {
            Value::Object(row) => Ok(row),
            _ => Err(Failure::Message(failed)),
        }
    }

    /// Replaces the resource.
    pub(super) async fn update(
        &self,
        id: &str,
        row: Map<String, Value>,
        call: &Call<'_>,
        format: &FormatFlags,
        io: &mut Io<'_>,
    ) -> CommandResult {
        let failed = format!("Error updating {} {id:?}", self.name);
        let row = call
            .send(api::acl::update(self.kind, id, &row), &failed)
            .await?;
        warn_of_ignored_rules(&row, io);
        format.print(&row, io, self.pretty)
    }
}

/// Warns about each rule of a policy that has no effect.
fn warn_of_ignored_rules(row: &Value, io: &mut Io<'_>) {
    let rules = row["Rules"].as_str().map(agent_acl::Rules::parse);
    for warning in rules.iter().flatten().flat_map(agent_acl::Rules::warnings) {
        io.warn(format!("Warning: {warning}"));
    }
}
