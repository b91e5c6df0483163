//! Answers `NAME.query.consul`.

use std::net::IpAddr;

use super::{Lookup, Reader};
use crate::answer::{Content, RecordBuilder};
use agent_node::prepared::{self, Authority, Outcome, near};
use agent_rpc::{self as rpc, Reply};
use agent_state::Query;
use agent_types::Secret;

impl Lookup {
    /// Executes a prepared query. `client` is the client's address.
    pub(super) async fn prepared(
        &self,
        name: &str,
        client: IpAddr,
        builder: &RecordBuilder<'_>,
    ) -> Result<Content, rpc::Error> {
        let mut executed = match prepared::execute(&mut DnsReader(self), name, false).await? {
            Outcome::Executed(executed) => *executed,
            Outcome::NoSuchQuery => return Ok(builder.nx_domain()),
        };
        for (datacenter, error) in &executed.failures {
            tracing::error!(target: "dns", %datacenter, %error, "Failed querying for service in datacenter");
        }

        self.shuffle(&mut executed.instances);
        let client = client.to_canonical().to_string();
        let origin = near::origin(
            &executed.query.service.near,
            &self.domains.node,
            Some(&client),
        );
        executed.sort(&mut DnsReader(self), origin).await?;

        let query = &executed.query;
        let instances = executed.instances;
        let datacenter = executed
            .failed_over_to
            .as_deref()
            .unwrap_or(builder.datacenter);
        let builder = RecordBuilder {
            datacenter,
            is_translated: self.translates(datacenter),
            ..*builder
        };
        let ttl = agent_types::duration::parse(&query.dns.ttl).ok();
        Ok(builder.instances(&query.service.service.to_lowercase(), &instances, ttl))
    }

    fn reader_with(&self, authority: Authority<'_>) -> Reader {
        match authority {
            Authority::Caller => self.reader.clone(),
            Authority::Agent(grant) => Reader::Agent(grant),
            Authority::Token(secret) => Reader::Token(Secret(secret.to_owned())),
        }
    }
}

/// Performs the reads of a prepared query according to the DNS settings.
struct DnsReader<'a>(&'a Lookup);

impl prepared::Reader for DnsReader<'_> {
    type Error = rpc::Error;

    fn datacenter(&self) -> &str {
        &self.0.domains.datacenter
    }

    fn translates_addresses(&self) -> bool {
        self.0.translate_wan_addrs
    }

    async fn datacenters(&self) -> Result<Vec<String>, rpc::Error> {
        let all = self.0.node.datacenters().await?;
        Ok(all.into_iter().map(|datacenter| datacenter.name).collect())
    }

    async fn read(
        &mut self,
        authority: Authority<'_>,
        failover: Option<&str>,
        query: Query,
    ) -> Result<Reply, rpc::Error> {
        let remote = failover.map(|datacenter| self.0.at(datacenter.to_owned()));
        let lookup = remote.as_ref().unwrap_or(self.0);
        lookup.read_as(&self.0.reader_with(authority), &query).await
    }
}
