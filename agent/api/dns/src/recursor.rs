//! Forwards queries for external names to the configured recursors.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use hickory_proto::op::{Message, Query as Question, ResponseCode};
use hickory_proto::rr::{Name, Record, RecordType};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::Semaphore;

use super::server::Transport;
use super::size::DATAGRAM_MAX;
use agent_config::Dns;
use agent_env::connection_limit::LimitWarning;
use agent_env::{DescriptorUse, Env};

/// Maximum number of concurrent queries to recursors. Each one uses a socket. Further ones fail with SERVFAIL.
const IN_FLIGHT_MAX: usize = 1024;

/// Maximum length of a recursor's datagram.
const RECEIVED_MAX: usize = 65_535;

/// Length of a DNS header.
const HEADER_LEN: usize = 12;

/// The configured recursors, which are queried one after another.
pub(super) struct Recursors {
    env: Env,
    settings: Dns,
    permits: Semaphore,
    warning: LimitWarning,
    failure_warning: LimitWarning,
}

impl Recursors {
    pub(super) fn new(env: Env, settings: Dns) -> Self {
        Self {
            env,
            settings,
            permits: Semaphore::new(IN_FLIGHT_MAX),
            warning: LimitWarning::new(),
            failure_warning: LimitWarning::new(),
        }
    }

    pub(super) fn is_configured(&self) -> bool {
        !self.settings.recursors.is_empty()
    }

    /// Forwards a query unchanged. Returns the first final response, with the query's ID. A response that is too long for a
    /// datagram is truncated to the question, so that the client retries over TCP.
    pub(super) async fn forward(&self, packet: &[u8], over: Transport) -> Option<Vec<u8>> {
        let _permit = self.permits.try_acquire().ok()?;
        let descriptors = self.env.net.descriptors();
        let Some(_descriptor) = descriptors.take(DescriptorUse::Recursor) else {
            let effect = "refusing DNS queries for recursors";
            self.warning.log(effect, &descriptors);
            return None;
        };

        let mut servers = self.settings.recursors.clone();
        if self.settings.recursors_in_random_order {
            for at in (1..servers.len()).rev() {
                servers.swap(at, self.env.random.below(at as u64 + 1) as usize);
            }
        }

        let client_id = packet.get(..2)?;
        let mut question = packet.to_vec();
        for server in servers {
            // A random id for each attempt, so that a forged response must guess it in addition to the port.
            let id = (self.env.random.next_u64() as u16).to_be_bytes();
            question[..2].copy_from_slice(&id);
            let response = async {
                match over {
                    Transport::Udp => self.send_udp(server, &question).await,
                    Transport::Tcp => self.send_tcp(server, &question).await,
                }
            };
            let response = tokio::time::timeout(self.settings.recursor_timeout, response).await;
            match response.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
                Ok(mut answer) if is_useful(&answer) => {
                    answer[..2].copy_from_slice(client_id);
                    if over == Transport::Udp && answer.len() > usize::from(DATAGRAM_MAX) {
                        return truncated(&answer, packet);
                    }
                    return Some(answer);
                }
                Ok(_) => {}
                Err(error) if self.failure_warning.is_due() => {
                    tracing::warn!(target: "dns", %server, %error, "recurse failed")
                }
                Err(error) => tracing::debug!(target: "dns", %server, %error, "recurse failed"),
            }
        }
        None
    }

    /// Resolves an external name; empty if that fails.
    pub(super) async fn resolve(&self, name: &Name, kind: RecordType) -> Vec<Record> {
        let mut query = Message::query();
        query.metadata.recursion_desired = true;
        query.add_query(Question::query(name.clone(), kind));
        let Ok(packet) = query.to_vec() else {
            return Vec::new();
        };
        let mut records = Vec::new();
        for over in [Transport::Udp, Transport::Tcp] {
            let answer = self.forward(&packet, over).await;
            let Some(message) = answer.and_then(|answer| Message::from_vec(&answer).ok()) else {
                break;
            };
            records = message.answers;
            if !message.metadata.truncation {
                break;
            }
        }
        records
    }

    async fn send_udp(&self, server: SocketAddr, question: &[u8]) -> io::Result<Vec<u8>> {
        let any: IpAddr = match server {
            SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };
        let socket = self.env.net.bind_udp(SocketAddr::new(any, 0)).await?;
        socket.connect(server).await?;
        socket.send_to(question, server).await?;
        let mut buffer = vec![0; RECEIVED_MAX];
        loop {
            let (len, from) = socket.recv_from(&mut buffer).await?;
            if from == server && is_answer_to(&buffer[..len], question) {
                buffer.truncate(len);
                return Ok(buffer);
            }
        }
    }

    async fn send_tcp(&self, server: SocketAddr, question: &[u8]) -> io::Result<Vec<u8>> {
        let mut stream = self.env.net.connect(server).await?;
        let len = u16::try_from(question.len()).map_err(io::Error::other)?;
        stream
            .write_all(&[&len.to_be_bytes(), question].concat())
            .await?;
        let len = stream.read_u16().await?;
        let mut answer = vec![0; usize::from(len)];
        stream.read_exact(&mut answer).await?;
        if is_answer_to(&answer, question) {
            return Ok(answer);
        }
        Err(io::Error::other("the response does not match the query"))
    }
}

/// Whether a packet is the response to this query.
fn is_answer_to(answer: &[u8], question: &[u8]) -> bool {
    let (Some(end), Some(head)) = (question_end(question), answer.get(..HEADER_LEN)) else {
        return false;
    };
    let is_answer = head[2] & 0x80 != 0;
    // Servers may omit the question when they refuse a query.
    let same = answer
        .get(HEADER_LEN..end)
        .is_none_or(|part| part.eq_ignore_ascii_case(&question[HEADER_LEN..end]));
    is_answer && head[..2] == question[..2] && same
}

/// The end of the first question. Its name is never compressed, because no earlier name exists.
fn question_end(packet: &[u8]) -> Option<usize> {
    let mut at = HEADER_LEN;
    loop {
        let len = usize::from(*packet.get(at)?);
        at += 1 + len;
        match len {
            0 => break,
            1..64 => {}
            _ => return None,
        }
    }
    (at + 4 <= packet.len()).then_some(at + 4)
}

/// Builds a response that contains only the question and has the TC flag set.
fn truncated(answer: &[u8], question: &[u8]) -> Option<Vec<u8>> {
    let mut short = question[..question_end(question)?].to_vec();
    short[..4].copy_from_slice(answer.get(..4)?);
    short[2] |= 0x02;
    // One question, no records.
    short[4..HEADER_LEN].copy_from_slice(&[0, 1, 0, 0, 0, 0, 0, 0]);
    Some(short)
}

/// Whether a response is final, so that no other recursor needs to be queried.
fn is_useful(answer: &[u8]) -> bool {
    let code = answer.get(3).map_or(0, |byte| byte & 0x0f);
    [ResponseCode::NoError, ResponseCode::NXDomain]
        .iter()
        .any(|useful| useful.low() == code)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn question(name: &str) -> Vec<u8> {
        let mut query = Message::query();
        query.add_query(Question::query(
            Name::from_ascii(name).unwrap(),
            RecordType::A,
        ));
        query.to_vec().unwrap()
    }

    #[test]
    fn truncated_response_contains_only_the_question() {
        let question = question("example.com.");
        let mut answer = Message::from_vec(&question).unwrap().into_response();
        answer.metadata.response_code = ResponseCode::NXDomain;
        let answer = answer.to_vec().unwrap();
        let short = Message::from_vec(&truncated(&answer, &question).unwrap()).unwrap();
        assert!(short.metadata.truncation);
        assert_eq!(short.metadata.response_code, ResponseCode::NXDomain);
        assert_eq!(short.queries[0].name().to_string(), "example.com.");
        assert_eq!(truncated(&answer, &question[..20]), None);
    }

    #[test]
    fn response_must_repeat_id_and_question() {
        let question = question("example.com.");
        assert_eq!(question_end(&question), Some(question.len()));
        assert!(
            !is_answer_to(&question, &question),
            "a query is not a response"
        );
        let mut answer = question.clone();
        answer[2] |= 0x80;
        assert!(is_answer_to(&answer, &question));
        answer[13] = b'E';
        assert!(is_answer_to(&answer, &question));
        answer[14] = b'y';
        assert!(!is_answer_to(&answer, &question));
        let mut other = question.clone();
        other[2] |= 0x80;
        other[0] ^= 1;
        assert!(!is_answer_to(&other, &question));
        for len in 0..HEADER_LEN {
            assert!(!is_answer_to(&answer[..len], &question));
            assert!(question_end(&question[..len]).is_none());
        }
    }
}
