//! Carries out steps as a user does, and checks their answers.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use hickory_proto::op::{Message, Query};
use hickory_proto::rr::Name;
use serde_json::Value;
use tests::{Connection, DEADLINE};
use wait4::Wait4 as _;

use super::datacenter::{Datacenter, Route};
use super::operation::{Expected, Step};
use super::template::Scope;
use crate::usage::peak_memory_while_running;

/// How often the memory of a command is read. The kernel's figure for an exited child includes the memory of its parent.
const MEMORY_POLL: Duration = Duration::from_micros(500);

/// The length of a DNS header.
const DNS_HEADER_BYTES: usize = 12;

/// The variables that later steps of a run can use, and the fields of an answer that they come from.
const FIELDS: [(&str, &str); 5] = [
    ("id", "ID"),
    ("id", "AccessorID"),
    ("secret", "SecretID"),
    ("index", "Index"),
    ("read-at", "ReadAt"),
];

/// A user of one agent, who keeps connections open between steps.
pub(super) struct User<'a> {
    datacenter: &'a Datacenter,
    address: SocketAddr,
    http: Connection,
    dns: UdpSocket,
}

/// The result of a successful step.
#[derive(Default)]
pub(super) struct Answer {
    /// The HTTP body, the DNS message, or the output of a command.
    pub(super) body: Vec<u8>,
    /// The CPU time of a command, with that of its children.
    pub(super) cpu: Duration,
    pub(super) peak_memory_bytes: u64,
}

impl<'a> User<'a> {
    pub(super) fn connect(datacenter: &'a Datacenter, route: Route) -> Result<Self> {
        let address = datacenter.agent(route).http().address;
        let dns = UdpSocket::bind("127.0.0.1:0")?;
        dns.connect((address.ip(), 8600))?;
        dns.set_read_timeout(Some(DEADLINE))?;
        Ok(Self {
            datacenter,
            address,
            http: Connection::open(address, DEADLINE)?,
            dns,
        })
    }

    /// Carries out a step with the ACL token in the variable `token`.
    pub(super) fn perform(
        &mut self,
        step: Step,
        scope: &Scope,
        token: &str,
        expected: Expected,
    ) -> Result<Answer> {
        let token = scope.value(token)?;
        let (status, answer) = match step {
            Step::Http { method, path, body } => {
                self.request(method, &scope.expand(path)?, &scope.expand(body)?, &token)?
            }
            Step::Dns {
                is_tcp,
                record_type,
                name,
            } => self.resolve(is_tcp, record_type, &scope.expand(name)?)?,
            Step::Run(arguments) => self.run(&scope.expand(arguments)?, &token)?,
            Step::File { name, text } => {
                let path = self.datacenter.path(&scope.expand(name)?);
                fs::write(path, scope.expand(text)?)?;
                (0, Answer::default())
            }
        };

        let text = expected.text.map(|text| scope.expand(text)).transpose()?;
        let expected = Expected {
            text: text.as_deref(),
            ..expected
        };
        check(step, status, &answer.body, expected).map_err(|error| {
            let start = &answer.body[..answer.body.len().min(400)];
            error.context(format!("{:?}", String::from_utf8_lossy(start)))
        })?;
        Ok(answer)
    }

    fn request(
        &mut self,
        method: &str,
        path: &str,
        body: &str,
        token: &str,
    ) -> Result<(u16, Answer)> {
        let body = match body.strip_prefix('@') {
            Some(name) => fs::read(self.datacenter.path(name))?,
            None => body.into(),
        };
        self.http.set_token(token);
        let reply = self.http.request(method, path, &body)?;
        Ok((reply.status, Answer::of(reply.body)))
    }

    fn resolve(&self, is_tcp: bool, record_type: &str, name: &str) -> Result<(u16, Answer)> {
        let mut query = Message::query();
        query.add_query(Query::query(Name::from_ascii(name)?, record_type.parse()?));
        let query = query.to_vec()?;

        let mut response = vec![0; 4096];
        if is_tcp {
            let mut stream = TcpStream::connect(self.dns.peer_addr()?)?;
            stream.set_read_timeout(Some(DEADLINE))?;
            let mut length = u16::try_from(query.len())?.to_be_bytes();
            stream.write_all(&[&length[..], &query].concat())?;
            stream.read_exact(&mut length)?;
            response = vec![0; u16::from_be_bytes(length).into()];
            stream.read_exact(&mut response)?;
        } else {
            self.dns.send(&query)?;
            let length = self.dns.recv(&mut response)?;
            response.truncate(length);
        }

        ensure!(response.len() > DNS_HEADER_BYTES, "a short DNS response");
        let response_code = response[3] & 0xf;
        Ok((response_code.into(), Answer::of(response)))
    }

    fn run(&self, arguments: &str, token: &str) -> Result<(u16, Answer)> {
        let output = self.datacenter.path("output");
        let file = File::create(&output)?;
        let mut child = Command::new(&self.datacenter.program)
            .args(arguments.split_whitespace())
            .current_dir(self.datacenter.path(""))
            .env("CONSUL_HTTP_ADDR", self.address.to_string())
            .env("CONSUL_HTTP_TOKEN", token)
            .stdin(Stdio::null())
            .stdout(file.try_clone()?)
            .stderr(file)
            .spawn()?;

        let deadline = Instant::now() + DEADLINE;
        let mut peak_memory_bytes = 0;
        while let Some(bytes) = peak_memory_while_running(child.id()) {
            peak_memory_bytes = bytes;
            if Instant::now() > deadline {
                child.kill()?;
            }
            std::thread::sleep(MEMORY_POLL);
        }
        let ended = child.wait4()?;
        let Some(code) = ended.status.code() else {
            bail!("the command ended with {}", ended.status);
        };
        let answer = Answer {
            body: fs::read(output)?,
            cpu: ended.rusage.utime + ended.rusage.stime,
            peak_memory_bytes,
        };
        Ok((u16::try_from(code)?, answer))
    }
}

impl Answer {
    fn of(body: Vec<u8>) -> Self {
        Self {
            body,
            ..Self::default()
        }
    }

    /// Sets the variables of [`FIELDS`] that the answer has.
    pub(super) fn store_in(&self, scope: &mut Scope) {
        let object: Value = serde_json::from_slice(&self.body).unwrap_or_default();
        for (variable, field) in FIELDS {
            match &object[field] {
                Value::Null => None,
                Value::String(text) => scope.own.insert(variable, text.clone()),
                other => scope.own.insert(variable, other.to_string()),
            };
        }
    }
}

/// Checks that a step has done its work, so that no refusal or empty result is timed.
fn check(step: Step, status: u16, body: &[u8], expected: Expected) -> Result<()> {
    let success = match step {
        Step::Http { .. } => 200,
        _ => 0,
    };
    let expected_status = expected.status.unwrap_or(success);
    ensure!(status == expected_status, "unexpected status {status}");

    if let Some(text) = expected.text {
        let has_text = String::from_utf8_lossy(body).contains(text);
        ensure!(has_text, "the answer lacks {text:?}");
    } else if status == success {
        let is_empty = match (step, body.trim_ascii()) {
            (Step::Dns { .. }, _) => body[6..8] == [0, 0],
            (_, b"false") => true,
            (_, b"" | b"[]" | b"{}" | b"null" | b"\"\"") => step.is_read(),
            _ => false,
        };
        ensure!(!is_empty, "the answer is empty");
    }
    Ok(())
}

#[cfg(test)]
mod unit_tests {
    use super::*;

    #[test]
    fn refusals_and_empty_results_are_not_accepted_unless_expected() {
        let passes = |method, status, body: &str, expected_status, text| {
            let step = Step::Http {
                method,
                path: "/",
                body: "",
            };
            let expected = Expected {
                status: expected_status,
                text,
            };
            check(step, status, body.as_bytes(), expected).is_ok()
        };
        assert!(passes("GET", 200, "[1]", None, None));
        assert!(passes("PUT", 200, "", None, None));
        assert!(passes("GET", 404, "", Some(404), None));
        assert!(passes("GET", 200, "[]", None, Some("[]")));

        assert!(!passes("GET", 403, "Permission denied", None, None));
        assert!(!passes("GET", 200, "[]\n", None, None));
        assert!(!passes("PUT", 200, "false", None, None));
        assert!(!passes("GET", 200, "[1]", None, Some("2")));
    }
}
