use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;

/// A request that the server received.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReceivedRequest {
    /// `METHOD PATH`.
    pub line: String,
    /// All headers, in lower case.
    pub headers: String,
    /// The body.
    pub body: Vec<u8>,
    /// Number of the connection, from 0.
    pub connection: usize,
}

/// An HTTP server that returns scripted answers in order.
pub struct ScriptedServer {
    /// Host and port.
    pub address: String,
    requests: Arc<Mutex<Vec<ReceivedRequest>>>,
}

/// Status code and body; a status of 0 closes the connection without an answer.
pub type ScriptedAnswer = (u16, &'static str);

impl ScriptedServer {
    /// Starts the server on a free port. After the last answer it returns status 599.
    ///
    /// # Panics
    /// There is no free port.
    pub async fn start(answers: &[ScriptedAnswer]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound").to_string();
        let requests = Arc::new(Mutex::new(Vec::new()));
        let answers = Arc::new(Mutex::new(answers.iter().copied().collect::<VecDeque<_>>()));
        let log = Arc::clone(&requests);
        tokio::spawn(async move {
            for connection in 0.. {
                let Ok((stream, _)) = listener.accept().await else {
                    return;
                };
                tokio::spawn(serve(
                    stream,
                    connection,
                    Arc::clone(&log),
                    Arc::clone(&answers),
                ));
            }
        });
        Self { address, requests }
    }

    /// All requests so far.
    pub fn requests(&self) -> Vec<ReceivedRequest> {
        self.requests.lock().clone()
    }

    /// Method and path of all requests so far.
    pub fn lines(&self) -> Vec<String> {
        self.requests()
            .into_iter()
            .map(|request| request.line)
            .collect()
    }
}

async fn serve(
    stream: tokio::net::TcpStream,
    connection: usize,
    log: Arc<Mutex<Vec<ReceivedRequest>>>,
    answers: Arc<Mutex<VecDeque<ScriptedAnswer>>>,
) {
    let mut stream = BufReader::new(stream);
    loop {
        let mut line = String::new();
        let mut headers = String::new();
        if stream.read_line(&mut line).await.unwrap_or(0) == 0 {
            return;
        }
        while !headers.ends_with("\r\n\r\n") && headers != "\r\n" {
            if stream.read_line(&mut headers).await.unwrap_or(0) == 0 {
                return;
            }
        }

        let headers = headers.to_lowercase();
        let length = headers
            .lines()
            .find_map(|h| h.strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        stream
            .read_exact(&mut body)
            .await
            .expect("the announced body");

        let line = line.trim_end_matches(" HTTP/1.1\r\n").to_owned();
        log.lock().push(ReceivedRequest {
            line,
            headers,
            body,
            connection,
        });

        let answer = answers.lock().pop_front();
        let (status, body) = answer.unwrap_or((599, "the script has no more answers"));
        if status == 0 {
            return;
        }

        // Imitate the agent: an error has a text body and no index header, and a busy agent adds `Retry-After`.
        let more = match status {
            429 | 503 => "Retry-After: 1\r\n",
            300.. if !body.is_empty() => "",
            _ => "X-Consul-Index: 7\r\n",
        };
        let answer = format!(
            "HTTP/1.1 {status} X\r\nContent-Length: {}\r\n{more}\r\n{body}",
            body.len()
        );
        if stream.write_all(answer.as_bytes()).await.is_err() {
            return;
        }
    }
}
