//! Applies each change to both an agent and its model, and compares the two.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use agent_client::{Client, Error, Response};
use agent_env::{Keep, Random as _, SeededRandom};
use futures::future::{AbortHandle, abortable, try_join};
use serde_json::Value;

use super::deadlines::SYNC_TIME;
use super::definitions::{Edit, Files, TCP_PORT};
use super::model::{Model, Span};
use super::obstacles::Token;
use super::plan::{CLIENT, Call, SERVER, Setup, Stop};
use super::rules::Recent;
use super::view::{CheckJson, Health, ServiceJson, View};
use super::{Broken, Pending, Run, TICK};
use crate::cluster::ip;

/// Time limit for an agent to apply a call, including the resolution of the token by the servers.
const APPLY_TIME: Duration = Duration::from_millis(250);

/// Time limit for an agent to persist the changes that it could not write while its disk was full.
const STORE_TIME: Duration = Duration::from_millis(1200);

pub(super) struct Agent {
    pub(super) model: Model,
    pub(super) files: Files,
    pub(super) token: Token,
    pub(super) recent: Recent,
    /// Whether the agent is running and can resolve [`Token::Root`].
    pub(super) is_usable: bool,
    /// Whether the agent is known to be connected to a working cluster.
    pub(super) is_connected: bool,
    pub(super) is_disk_full: bool,
    /// Earlier states that may still be on the disk, oldest first.
    pub(super) maybe_stored: Vec<Model>,
    /// Whether the agent has started from a disk that may hold an earlier state, and its actual state has not been read yet.
    pub(super) is_uncertain: bool,
    /// The state before the first change that the running agent has made on a full disk.
    pub(super) before_full_disk: Option<Model>,
    /// Calls that are still waiting for a response, each with its expected status code.
    pub(super) calls: Vec<(u16, Pending<Result<Response, Error>>)>,
    /// The states before each TTL report among the pending calls. A report is only guaranteed to be stored once it has a
    /// response.
    before_reports: Vec<Model>,
    /// The task that listens for TCP checks.
    port: Option<AbortHandle>,
}

impl Agent {
    pub(super) fn new(host: u8, setup: Setup) -> Self {
        let token = if host == CLIENT {
            setup.agent_token
        } else {
            None
        };
        Self {
            model: Model::default(),
            files: Files::default(),
            token: token.unwrap_or(Token::Root),
            recent: Recent::default(),
            is_usable: false,
            is_connected: false,
            is_disk_full: false,
            maybe_stored: Vec::new(),
            is_uncertain: false,
            before_full_disk: None,
            calls: Vec::new(),
            before_reports: Vec::new(),
            port: None,
        }
    }

    pub(super) fn models(&mut self) -> impl Iterator<Item = &mut Model> {
        self.maybe_stored.iter_mut().chain([&mut self.model])
    }

    fn before_change(&mut self) {
        if self.is_disk_full {
            self.maybe_stored.push(self.model.clone());
            self.before_full_disk.get_or_insert(self.model.clone());
        }
    }
}

impl Run {
    pub(super) fn agent(&mut self, host: u8) -> &mut Agent {
        self.agents.get_mut(&host).expect("a host with services")
    }

    /// Makes a call, and returns as soon as the agent shows its effect. The response may still wait for the sync.
    pub(super) fn tell(&mut self, host: u8, call: &Call) {
        let mut call = call.clone();
        let mut caller = Token::Root;
        // Other calls have their token in the body, so that the agent accepts what the servers will refuse.
        if let Call::BeginMaintenance(_, token) = &mut call {
            if !self.are_servers_absent && self.obstacles.accepts(host, *token, "") {
                caller = *token;
            }
            *token = caller;
        }
        self.send(host, &call, caller);
        if caller != Token::Root {
            self.wait_until("response", |run| run.agents[&host].calls.is_empty());
        }
        self.compare_agent(host);
    }

    /// Simulates a power loss in the middle of a call.
    pub(super) fn tear(&mut self, host: u8, call: &Call, operations: u64) {
        let agent = self.agent(host);
        agent.maybe_stored.push(agent.model.clone());
        self.cluster.disk(host).cut_power_after(operations);
        self.send(host, call, Token::Root);
        self.agent(host).calls.clear();
        (0..4).for_each(|_| self.tick(TICK));
        self.restart(host, Stop::PowerLoss, Duration::ZERO, &[]);
    }

    fn send(&mut self, host: u8, call: &Call, caller: Token) {
        let at = self.soon();
        let agent = self.agent(host);
        let mut changed = agent.model.clone();
        let mut status = changed.call(call, &at);
        let needs_room = matches!(
            call,
            Call::Register(_) | Call::Replace(_) | Call::RegisterCheck(_)
        );
        if status == 200 && needs_room && agent.is_disk_full {
            status = 500;
        } else {
            agent.before_change();
            if matches!(call, Call::Report(..)) {
                agent.before_reports.push(agent.model.clone());
            }
            agent.model = changed;
        }
        self.put(host, caller, call.request(host), status);
    }

    /// Starts a PUT request under `/v1/agent/`. The caller has already applied its effect to the model.
    pub(super) fn put(&mut self, host: u8, caller: Token, request: (String, Value), status: u16) {
        let api = self.apis[&host].with_token(&caller.secret());
        let body = match request.1 {
            Value::Null => String::new(),
            json => json.to_string(),
        };
        let path = format!("/v1/agent/{}", request.0);
        let response = self.spawn(async move { api?.put(&path, body).await });
        self.agent(host).calls.push((status, response));
        self.judge();
        self.tick(TICK);
    }

    pub(super) fn check_responses(&mut self) {
        let mut wrong = None;
        for (host, agent) in &mut self.agents {
            agent.calls.retain(|(status, pending)| {
                let Some(response) = pending.take() else {
                    return true;
                };
                let response = response.map(|response| (response.status, response.body));
                if !response
                    .as_ref()
                    .is_ok_and(|(actual, _)| *actual == *status)
                {
                    wrong = Some(format!("n{host} answers {response:?} instead of {status}"));
                }
                false
            });
            if agent.calls.is_empty() {
                agent.before_reports.clear();
            }
        }
        if let Some(what) = wrong {
            self.fail(Broken::WrongResponse, what);
        }
    }

    pub(super) fn reload(&mut self, host: u8, edits: &[Edit]) {
        let at = self.soon();
        let agent = self.agent(host);
        edits.iter().for_each(|edit| agent.files.edit(edit));
        agent.before_change();
        agent.model.reload(&agent.files, &at);
        self.cluster.edit_settings(host, &self.settings(host));
        self.put(host, Token::Root, ("reload".to_owned(), Value::Null), 200);
        self.compare_agent(host);
    }

    pub(super) fn restart(&mut self, host: u8, stop: Stop, pause: Duration, edits: &[Edit]) {
        self.stop(host, stop);
        self.pause(pause);
        let files = &mut self.agent(host).files;
        edits.iter().for_each(|edit| files.edit(edit));
        self.start_agent(host);
        if !self.are_servers_absent {
            self.connect();
        } else if self.setup.agent_token.is_none() {
            self.agent(host).is_usable = true;
            self.compare_agent(host);
        }
    }

    pub(super) fn stop(&mut self, host: u8, stop: Stop) {
        if host >= SERVER {
            self.disconnect();
        }
        if let Some(agent) = self.agents.get_mut(&host) {
            agent.is_usable = false;
            agent.is_connected = false;
            agent.calls.clear();
            agent.before_full_disk = None;
            agent.maybe_stored.append(&mut agent.before_reports);
        }

        match stop {
            Stop::Leave if host < SERVER => self.cluster.leave(host),
            Stop::Leave | Stop::Terminate => self.cluster.terminate(host),
            Stop::Kill => self.cluster.crash(host, Keep::Everything),
            Stop::PowerLoss => {
                let random = SeededRandom::new(self.cluster.random.next_u64());
                // The sockets are closed, so that the watchers on this host notice.
                self.cluster.crash(host, Keep::Everything);
                self.cluster.disk(host).crash(Keep::Torn(&random));
                let models = self.agent(host).models();
                models.for_each(|model| model.allow_early_expiry(Duration::MAX));
            }
        }
        self.wait_until("exit", |run| !run.cluster.has_process(host));
    }

    pub(super) fn start_agent(&mut self, host: u8) {
        let at = self.soon();
        if let Some(agent) = self.agents.get_mut(&host) {
            let files = agent.files.clone();
            agent.model.start(&files, &at);
            for model in &mut agent.maybe_stored {
                model.start_outdated(&files, &at);
            }
            agent.is_uncertain = !agent.maybe_stored.is_empty();
        }
        self.judge();
        self.cluster.start(host, &self.settings(host));
        // A start boots the host, which closes its ports.
        if let Some(task) = self
            .agents
            .get_mut(&host)
            .and_then(|agent| agent.port.take())
        {
            task.abort();
            self.listen(host);
        }
        self.apis.insert(host, self.new_client(host));
        self.wait_until("start", |run| run.cluster.is_up(host));
    }

    pub(super) fn toggle_port(&mut self, host: u8) {
        if let Some(task) = self.agent(host).port.take() {
            task.abort();
        } else {
            self.listen(host);
        }
        let at = self.soon();
        let is_open = self.agents[&host].port.is_some();
        for model in self.agent(host).models() {
            model.set_port(is_open, &at);
        }
        self.judge();
        self.tick(TICK);
    }

    fn listen(&mut self, host: u8) {
        let net = self.cluster.applications_net(host);
        let (task, handle) = abortable(async move {
            let listener = net.listen(SocketAddr::new(ip(host), TCP_PORT)).await;
            let mut listener = listener.expect("a free port");
            while listener.accept().await.is_ok() {}
        });
        self.spawn(task);
        self.agent(host).port = Some(handle);
    }

    pub(super) fn fill_disk(&mut self) {
        self.cluster.disk(CLIENT).set_capacity(Some(0));
        let agent = self.agent(CLIENT);
        agent.is_disk_full = true;
        // TTL reports that are still pending may be affected by the full disk.
        agent.maybe_stored.extend_from_slice(&agent.before_reports);
    }

    pub(super) fn free_disk(&mut self) {
        self.cluster.disk(CLIENT).set_capacity(None);
        self.pause(STORE_TIME);
        let agent = self.agent(CLIENT);
        agent.is_disk_full = false;
        agent.before_full_disk = None;
        if !agent.is_uncertain {
            agent.maybe_stored.clear();
        }
    }

    /// Checks rule 17: the agent's services and checks match the model. They may only lag briefly while a call is pending.
    pub(super) fn compare_agent(&mut self, host: u8) {
        let deadline = self.now() + SYNC_TIME;
        loop {
            let asked = self.now();
            let is_answered = self.agents[&host].calls.is_empty();
            let mut seen = match self.finish(read_agent(self.apis[&host].clone())) {
                Ok(seen) => seen,
                Err(error) => self.fail(Broken::WrongResponse, format!("n{host}: {error}")),
            };
            if self.now() > deadline {
                self.fail(Broken::WrongResponse, format!("n{host} answers late"));
            }

            let at = asked..self.now();
            if self.agents[&host].is_uncertain {
                self.adopt(host, &seen);
            }
            // Alias checks of remote nodes lag behind, so they are checked against the catalog deadlines instead.
            let wanted = self.agents[&host].model.view(&at, &|_, _| Health::ANY);
            seen.meta = wanted.meta;
            let Some(row) = wanted.differences(&seen).pop_first() else {
                return;
            };
            if is_answered || self.now() + APPLY_TIME > deadline {
                let seen = seen.describe(&row);
                let wanted = wanted.describe(&row);
                let what = format!("{row:?} on n{host} is {seen} instead of {wanted}");
                self.fail(Broken::AgentDiffers, what);
            }
        }
    }

    /// Updates the model with the changes that survived a crash. Each service must have the checks of one of the possible states.
    fn adopt(&mut self, host: u8, seen: &View) {
        let at = self.soon();
        let agent = self.agent(host);
        let views = agent
            .models()
            .map(|model| model.view(&at, &|_, _| Health::ANY));
        let views: Vec<View> = views.collect();
        agent.model.adopt(&agent.maybe_stored, seen);
        agent.is_uncertain = false;
        if !agent.is_disk_full {
            agent.maybe_stored.clear();
        }

        for id in seen.services.keys() {
            let mut states = views.iter().filter(|view| view.services.contains_key(id));
            if !states.any(|view| view.checks_of(id).is_subset(&seen.checks_of(id))) {
                let what = format!("{id} on n{host} lacks a check after the crash: {seen:?}");
                self.fail(Broken::WithoutChecks, what);
            }
        }
        self.judge();
    }

    /// The interval within which an agent applies a call that is made now.
    fn soon(&self) -> Span {
        let waits = self.are_servers_absent && self.setup.agent_token.is_some();
        self.now()..self.now() + if waits { SYNC_TIME } else { APPLY_TIME }
    }
}

async fn read_agent(api: Client) -> Result<View, Error> {
    let (services, checks) = try_join(
        api.get_json::<BTreeMap<String, ServiceJson>>("/v1/agent/services"),
        api.get_json::<BTreeMap<String, CheckJson>>("/v1/agent/checks"),
    )
    .await?;
    let mut view = View::default();
    view.add(services.into_values(), checks.into_values());
    Ok(view)
}
