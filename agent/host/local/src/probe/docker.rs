//! Checks that run a program in a container, through the API of the Docker Engine on this machine.

use std::io;

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{CONTENT_TYPE, HOST};
use hyper::{Method, Request, StatusCode};
use serde_json::{Value, json};
use tokio::net::UnixStream;

use super::{Outcome, connect, critical, other, read_body};
use crate::output::truncate;
use agent_client::outgoing;
use agent_env::{BoxStream, Env};
use agent_state::CheckStatus;
use agent_types::percent::{COMPONENT, encode};
use agent_types::program_name;

/// Default address of the engine, if `DOCKER_HOST` is not set.
const ENGINE: &str = "unix:///var/run/docker.sock";

/// Maximum number of bytes kept from a response. The check's output has its own, additional limit.
const ANSWER_MAX: usize = 1 << 20;

/// Exit code 0 passes, 1 warns, everything else is critical.
pub(super) async fn run(env: &Env, container: &str, args: &[String], output_max: usize) -> Outcome {
    let engine = std::env::var("DOCKER_HOST").unwrap_or_default();
    let engine = match engine.as_str() {
        "" => ENGINE,
        engine => engine,
    };
    let (status, output) = run_at(env, engine, container, args).await;
    (status, truncate(&output, output_max))
}

pub(super) async fn run_at(env: &Env, engine: &str, container: &str, args: &[String]) -> Outcome {
    let engine = Engine { env, engine };
    match engine.execute(container, args).await {
        Err(error) => critical(format!(
            "failed to run {:?} in container {container:?} through the Docker engine at {}: {error}",
            program_name(args),
            engine.engine
        )),
        Ok((code, output)) => {
            let status = match code {
                0 => CheckStatus::Passing,
                1 => CheckStatus::Warning,
                _ => CheckStatus::Critical,
            };
            (status, output)
        }
    }
}

struct Engine<'a> {
    env: &'a Env,
    engine: &'a str,
}

impl Engine<'_> {
    /// Runs a program. Returns its exit code and output.
    async fn execute(&self, container: &str, args: &[String]) -> io::Result<(i64, String)> {
        let wanted = json!({"AttachStdin": false, "AttachStdout": true, "AttachStderr": true, "Tty": false, "Cmd": args});
        let path = format!("/containers/{}/exec", encode(container, COMPONENT));
        let (status, body) = self.request(Method::POST, &path, &wanted).await?;
        let created = parse_response(&[StatusCode::CREATED, StatusCode::OK], status, &body)?;
        let id = match created.get("Id").and_then(Value::as_str) {
            Some(id) if !id.is_empty() => encode(id, COMPONENT),
            _ => return Err(other("the engine returned no exec id")),
        };

        // The engine answers when the program has ended.
        let wanted = json!({"Detach": false, "Tty": false});
        let path = format!("/exec/{id}/start");
        let (status, output) = self.request(Method::POST, &path, &wanted).await?;
        if status != StatusCode::OK {
            parse_response(&[], status, &output)?;
        }

        let path = format!("/exec/{id}/json");
        let (status, body) = self.request(Method::GET, &path, &Value::Null).await?;
        let ended = parse_response(&[StatusCode::OK], status, &body)?;
        let code = ended.get("ExitCode").and_then(Value::as_i64);
        let code = code.ok_or_else(|| other("the engine returned no exit code"))?;
        Ok((code, demultiplex(&output)))
    }

    /// Sends a request on a new connection, because the response to an exec start request takes over the connection.
    async fn request(
        &self,
        method: Method,
        path: &str,
        body: &Value,
    ) -> io::Result<(StatusCode, Bytes)> {
        let body = match body {
            Value::Null => Bytes::new(),
            body => Bytes::from(body.to_string()),
        };
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(HOST, "docker")
            .header(CONTENT_TYPE, "application/json")
            .body(Full::new(body))
            .map_err(io::Error::other)?;
        let stream: BoxStream = match self.engine.split_once("://") {
            Some(("unix", path)) => Box::new(UnixStream::connect(path).await?),
            Some(("tcp" | "http", address)) => connect::open(self.env, address, None, &[]).await?,
            _ => {
                return Err(other(
                    "DOCKER_HOST must begin with unix:// or tcp://, without TLS",
                ));
            }
        };
        let (response, _) = outgoing::send(stream, request)
            .await
            .map_err(io::Error::other)?;
        let status = response.status();
        let body = read_body(response.into_body(), ANSWER_MAX).await?;
        Ok((status, Bytes::copy_from_slice(body.start())))
    }
}

/// Parses a response as JSON if its status is in `wanted`. Otherwise returns the engine's error message.
fn parse_response(wanted: &[StatusCode], status: StatusCode, body: &[u8]) -> io::Result<Value> {
    let value: Value = serde_json::from_slice(body).unwrap_or_default();
    if wanted.contains(&status) {
        return Ok(value);
    }
    let why = value.get("message").and_then(Value::as_str);
    let why = why.map_or_else(
        || String::from_utf8_lossy(body).trim().to_owned(),
        str::to_owned,
    );
    Err(other(format!("{status}: {why}")))
}

/// Combines the program's stdout and stderr in the order in which they were written. Each chunk has a header of eight
/// bytes, of which the last four are its length. Data without a header is returned unchanged.
fn demultiplex(mut bytes: &[u8]) -> String {
    let mut output = Vec::new();
    while let [0..=2, 0, 0, 0, a, b, c, d, rest @ ..] = bytes {
        let len = u32::from_be_bytes([*a, *b, *c, *d]) as usize;
        let (chunk, after) = rest.split_at(len.min(rest.len()));
        output.extend_from_slice(chunk);
        bytes = after;
    }
    output.extend_from_slice(bytes);
    String::from_utf8_lossy(&output).into_owned()
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::UnixListener;

    use super::*;

    /// Runs a check against an engine that sends these responses. Returns the outcome and the requests.
    async fn run_with(answers: Vec<&'static [u8]>, container: &str) -> (Outcome, Vec<String>) {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("docker.sock");
        let listener = UnixListener::bind(&path).unwrap();
        let engine = tokio::spawn(async move {
            let mut requests = Vec::new();
            for answer in answers {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut request = String::new();
                loop {
                    let mut bytes = [0; 4096];
                    let count = stream.read(&mut bytes).await.unwrap();
                    request.push_str(std::str::from_utf8(&bytes[..count]).unwrap());
                    let Some((head, body)) = request.split_once("\r\n\r\n") else {
                        continue;
                    };
                    let len = head
                        .lines()
                        .find_map(|line| line.strip_prefix("content-length: "));
                    if body.len() == len.map_or(0, |len| len.parse().unwrap()) {
                        let line = head.lines().next().unwrap();
                        requests.push(format!("{line} {body}"));
                        break;
                    }
                }
                stream.write_all(answer).await.unwrap();
            }
            requests
        });
        let at = format!("unix://{}", path.display());
        let args = ["/check".to_owned(), "-a".to_owned()];
        let outcome = run_at(&Env::real(), &at, container, &args).await;
        (outcome, engine.await.unwrap())
    }

    const CREATED: &[u8] = b"HTTP/1.1 201 Created\r\ncontent-length: 12\r\n\r\n{\"Id\":\"e/1\"}";
    const STARTED: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-type: application/vnd.docker.raw-stream\r\nconnection: close\r\n\r\n\
        \x01\x00\x00\x00\x00\x00\x00\x04well\x02\x00\x00\x00\x00\x00\x00\x01!";

    #[tokio::test]
    async fn docker_check_returns_stdout_and_stderr_and_maps_the_exit_code_to_a_status() {
        let with =
            async |ended: &'static [u8]| run_with(vec![CREATED, STARTED, ended], "web/1").await;
        let (outcome, requests) =
            with(b"HTTP/1.1 200 OK\r\ncontent-length: 14\r\n\r\n{\"ExitCode\":0}").await;
        assert_eq!(outcome, (CheckStatus::Passing, "well!".to_owned()));
        assert_eq!(
            requests,
            [
                "POST /containers/web%2F1/exec HTTP/1.1 {\"AttachStdin\":false,\"AttachStdout\":true,\"AttachStderr\":true,\"Tty\":false,\"Cmd\":[\"/check\",\"-a\"]}",
                "POST /exec/e%2F1/start HTTP/1.1 {\"Detach\":false,\"Tty\":false}",
                "GET /exec/e%2F1/json HTTP/1.1 "
            ]
        );
        let (outcome, _) =
            with(b"HTTP/1.1 200 OK\r\ncontent-length: 14\r\n\r\n{\"ExitCode\":1}").await;
        assert_eq!(outcome.0, CheckStatus::Warning);
        let (outcome, _) =
            with(b"HTTP/1.1 200 OK\r\ncontent-length: 16\r\n\r\n{\"ExitCode\":137}").await;
        assert_eq!(outcome.0, CheckStatus::Critical);
        let (outcome, _) = with(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}").await;
        assert!(outcome.1.contains("returned no exit code"), "{}", outcome.1);
    }

    #[tokio::test]
    async fn errors_of_the_engine_are_reported() {
        let gone = b"HTTP/1.1 404 Not Found\r\ncontent-length: 36\r\n\r\n{\"message\":\"No such container: web\"}";
        let (outcome, _) = run_with(vec![gone], "web").await;
        assert_eq!(outcome.0, CheckStatus::Critical);
        assert!(
            outcome.1.contains("404 Not Found: No such container: web"),
            "{}",
            outcome.1
        );
        let env = Env::real();
        let (status, why) = run_at(&env, "unix:///nowhere.sock", "web", &["/c".into()]).await;
        assert_eq!(status, CheckStatus::Critical);
        assert!(
            why.starts_with("failed to run \"/c\" in container \"web\" through the Docker engine at unix:///nowhere.sock: "),
            "{why}"
        );
        let (_, why) = run_at(&env, "npipe:x", "web", &["/c".into()]).await;
        assert!(why.contains("DOCKER_HOST must begin with"), "{why}");
    }

    #[test]
    fn output_without_headers_is_returned_unchanged() {
        assert_eq!(demultiplex(b"plain"), "plain");
        assert_eq!(demultiplex(b"\x01\0\0\0\0\0\0\x09cut"), "cut");
        assert_eq!(demultiplex(b""), "");
    }
}
