//! Who sends the requests: reports of `agent_rpc::traffic`, and limits for single tokens and addresses.
//!
//! A request counts where it enters a server: at its HTTP or DNS port, or as an RPC of a client agent or of another
//! datacenter. Servers mark what they forward to each other. So the sum of the servers is the datacenter.

use std::net::IpAddr;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, timeout};

use super::limits::Operation;
use super::security::access::Caller;
use super::{Error, Node};
use agent_acl::{Access, Resource};
use agent_gossip::Status;
use agent_leader::peers::server_addr;
use agent_rpc::traffic::{Sample, Subject};
use agent_rpc::{Answer, Request, TrafficReport, TrafficRow};
use agent_state::{ANONYMOUS_SECRET, Command, Mergeable, Query, Stamped, TxnOp};

/// Timeout of a request to one server, which may be flooded.
const ASK_TIMEOUT: Duration = Duration::from_secs(3);

const HIDDEN: &str = "(hidden by ACLs)";

impl Node {
    /// Notes a request to this agent's HTTP API. The sample has its token: `secret`, or else the default one.
    pub fn sample_request(&self, secret: &str, now: Instant) -> Option<Box<Sample>> {
        let mut sample = self.inner.traffic.sample(now)?;
        if self.config().acl.enabled {
            sample.set_token(&self.with_token(secret).secret());
        }
        Some(sample)
    }

    /// As [`Node::sample_request`], for a DNS query without a token.
    pub fn sample_dns_query(&self, now: Instant) -> Option<Box<Sample>> {
        let mut sample = self.inner.traffic.sample(now)?;
        if self.config().acl.enabled {
            sample.set_token(&self.with_dns_token().secret());
        }
        Some(sample)
    }

    /// Notes a request of another agent.
    pub(super) fn sample_call(&self, request: &Request, from: IpAddr) -> Option<Box<Sample>> {
        let mut sample = self.inner.traffic.sample(Instant::now())?;
        let (secret, request) = request.unwrapped();
        if self.config().acl.enabled {
            sample.set_token(
                Some(secret)
                    .filter(|one| !one.is_empty())
                    .unwrap_or(ANONYMOUS_SECRET),
            );
        }
        let command = match request {
            Request::Propose(bytes) => Stamped::decode_shared(bytes).ok().map(|one| one.command),
            _ => None,
        };
        let (operation, subject) = match (request, &command) {
            (_, Some(command)) => (Operation::of_command(command), subject_of_command(command)),
            (Request::Read(query, _), _) => (Operation::of_query(query), subject_of_query(query)),
            _ => (Operation::of_request(request), Subject::Nothing),
        };
        sample.is_write = command.is_some();
        sample.describe(Some(from), format!("RPC {}", operation.name), subject);
        if request.is_blocking() {
            sample.wait();
        }
        Some(sample)
    }

    /// Counts a request to this agent's HTTP API against the limits of its token and address. False if it is over one.
    pub fn admits_client(&self, secret: &str, address: Option<IpAddr>) -> bool {
        self.is_within_limits(|| self.with_token(secret).caller, address)
    }

    /// As [`Node::admits_client`], for a DNS query without a token.
    pub fn admits_dns_client(&self, address: IpAddr) -> bool {
        self.is_within_limits(|| self.with_dns_token().caller, Some(address))
    }

    /// As [`Node::admits_client`], for a request of another agent.
    pub(super) fn admits_call(&self, request: &Request, from: IpAddr) -> bool {
        if !self.inner.rates.has_client_limits() {
            return true;
        }
        let (secret, _) = request.unwrapped();
        !self.operation_of(request).rules().has_client_limit
            || self.is_within_limits(|| Caller::Token(secret.into()), Some(from))
    }

    fn is_within_limits(&self, caller: impl FnOnce() -> Caller, address: Option<IpAddr>) -> bool {
        let accessor = || {
            let server = self.inner.server.as_ref()?;
            let holder = server.holder(&server.shared.load(), &caller());
            Some(holder.ok()??.accessor())
        };
        self.inner.rates.count_client(accessor, address)
    }

    /// The requests of the last minute: those that this agent has received, or with `all_servers` those of the
    /// datacenter. Works without a leader.
    ///
    /// # Errors
    /// Without `operator:read`, or if no server of 0.4.0 or later responds.
    pub async fn traffic(&self, all_servers: bool) -> Result<TrafficReport, Error> {
        let request = || Request::Traffic { all_servers };
        let answer = match (&self.remote_datacenter, &self.inner.server) {
            (Some(datacenter), _) => {
                let deadline = Instant::now() + ASK_TIMEOUT * 3;
                self.ask_datacenter(datacenter, request, deadline).await
            }
            (None, _) if !all_servers => return self.own_traffic().await,
            (None, Some(_)) => return self.gather_traffic().await,
            (None, None) => self.ask_until_accepted(&request(), ASK_TIMEOUT * 2).await,
        };
        match answer {
            Ok(Answer::Traffic(report)) => Ok(*report),
            Ok(_) => Err(Error::Unknown),
            Err(Error::Refused(why)) => Err(Error::Refused(format!(
                "the requests of a datacenter are counted by servers of 0.4.0 or later: {why}"
            ))),
            Err(error) => Err(error),
        }
    }

    async fn gather_traffic(&self) -> Result<TrafficReport, Error> {
        let mut report = self.own_traffic().await?;
        let (members, deadline) = (self.servers(), Instant::now() + ASK_TIMEOUT);
        let request = Request::Traffic { all_servers: false };
        let others = members
            .iter()
            .filter(|one| one.status == Status::Alive && one.id != self.id());
        let others: Vec<_> = others
            .filter_map(|one| Some((one.name.clone(), server_addr(one)?)))
            .collect();
        let asked = others
            .iter()
            .map(|(_, address)| self.ask(*address, &request, deadline));
        let answers = join_all(asked.collect::<Vec<_>>()).await;
        for ((name, _), answer) in others.into_iter().zip(answers) {
            let Ok(Answer::Traffic(mut other)) = answer.0 else {
                report.silent_servers.push(name);
                continue;
            };
            report.seconds = report.seconds.max(other.seconds);
            for (list, more) in report.lists_mut().into_iter().zip(other.lists_mut()) {
                list.append(more);
            }
        }
        report.condense();
        Ok(report)
    }

    /// This agent's counts, without secrets and without the names that the caller may not read.
    async fn own_traffic(&self) -> Result<TrafficReport, Error> {
        let node = self.clone().without_rate_limits();
        node.need(Resource::Operator, "", Access::Read).await?;
        let holder = node.holder().await?;
        let may_read = |resource, name: &str| {
            (holder.as_ref()).is_none_or(|holder| holder.may(resource, name, Access::Read))
        };
        let mut report = self.inner.traffic.report(Instant::now());
        let describes = may_read(Resource::Acl, "");
        let named = report
            .tokens
            .iter_mut()
            .map(|row| node.name_token(row, describes));
        join_all(named.collect::<Vec<_>>()).await;
        for (list, resource) in [
            (&mut report.keys, Resource::Key),
            (&mut report.services, Resource::Service),
        ] {
            for row in list.iter_mut().filter(|row| !may_read(resource, &row.name)) {
                HIDDEN.clone_into(&mut row.name);
            }
        }
        for member in self
            .members()
            .iter()
            .filter(|one| one.status == Status::Alive)
        {
            let address = member.addr.ip().to_string();
            let row = report.addresses.iter_mut().find(|row| row.name == address);
            if let Some(row) = row.filter(|_| may_read(Resource::Node, &member.name)) {
                row.description.clone_from(&member.name);
            }
        }
        report.condense();
        Ok(report)
    }

    /// Replaces the secret ID that names a row.
    async fn name_token(&self, row: &mut TrafficRow, with_description: bool) {
        let secret = std::mem::replace(&mut row.name, "(unknown token)".to_owned());
        let node = self.with_caller(Caller::Token(secret.as_str().into()));
        if let Ok(Ok(Some(holder))) = timeout(ASK_TIMEOUT / 3, node.holder()).await {
            row.name = holder.accessor().to_string();
        }
        let server = self.inner.server.as_ref().filter(|_| with_description);
        if let Some(token) = server.and_then(|one| one.shared.load().acl().token_of(&secret)) {
            row.description.clone_from(&token.description);
        }
    }
}

fn subject_of_command(command: &Command) -> Subject<'_> {
    match command {
        Command::Kv(command) => Subject::Key(&command.key),
        Command::Txn(ops) => match ops.first() {
            Some(TxnOp::Kv(command)) => Subject::Key(&command.key),
            _ => Subject::Nothing,
        },
        Command::Register(register) => {
            let own = register.services.iter().map(|one| &one.service);
            let mut names = own.chain(register.checks.iter().map(|one| &one.service_name));
            let name = names.find(|name| !name.is_empty());
            name.map_or(Subject::Nothing, |name| Subject::Service(name))
        }
        _ => Subject::Nothing,
    }
}

fn subject_of_query(query: &Query) -> Subject<'_> {
    match query {
        Query::KvGet { key } => Subject::Key(key),
        Query::KvList { prefix } | Query::KvKeys { prefix, .. } => Subject::Key(prefix),
        Query::ServiceNodes { service, .. }
        | Query::ServiceChecks { service }
        | Query::ServiceHealth { service, .. }
        | Query::MeshHealth { service, .. }
        | Query::IngressHealth { service, .. }
        | Query::Merged(
            Mergeable::Instances { service, .. }
            | Mergeable::Health { service, .. }
            | Mergeable::Mesh { service, .. }
            | Mergeable::Ingress { service, .. },
        ) => Subject::Service(service),
        _ => Subject::Nothing,
    }
}
