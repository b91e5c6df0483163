//! A closed-loop HTTP load generator: each connection sends its next request as soon as it has the response to the previous one.
//!
//! The generator may share cores with the servers, so it must use little CPU. It makes two system calls per request, plus one for
//! each batch of responses that have arrived.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use rustix::buffer::spare_capacity;
use rustix::event::epoll;
use rustls_pki_types::ServerName;
use tokio_rustls::rustls::{ClientConfig, ClientConnection, StreamOwned};

use crate::value::changed;

/// The timeout for a response.
const ANSWER_MAX: Duration = Duration::from_secs(20);

/// An upper bound for the size of a response, in bytes.
const ANSWER_BYTES: usize = 64 * 1024;

/// An upper bound for the number of headers in a response.
const HEADERS: usize = 64;

/// A name in the certificate of every server.
const SERVER_NAME: &str = "localhost";

/// A load on one server.
pub(crate) struct Load<'a> {
    pub(crate) address: SocketAddr,
    /// If set, connections use TLS.
    pub(crate) tls: Option<&'a Arc<ClientConfig>>,
    /// Encoded requests, at least one per thread. Each thread cycles through its share, and changes the value of a PUT each time
    /// it sends it.
    pub(crate) requests: Vec<Vec<u8>>,
    pub(crate) connections: usize,
    pub(crate) threads: usize,
    pub(crate) time: Duration,
}

/// The results of a load.
pub(crate) struct Answers {
    /// How long each request took.
    pub(crate) taken: Vec<Duration>,
    /// The time from the first request to the last response.
    pub(crate) time: Duration,
}

/// A plain or TLS connection.
trait Stream: Read + Write + Send {
    fn socket(&self) -> BorrowedFd<'_>;
}

impl Stream for TcpStream {
    fn socket(&self) -> BorrowedFd<'_> {
        self.as_fd()
    }
}

impl Stream for StreamOwned<ClientConnection, TcpStream> {
    fn socket(&self) -> BorrowedFd<'_> {
        self.sock.as_fd()
    }
}

impl Load<'_> {
    /// Runs the load against the server.
    ///
    /// # Errors
    /// If a connection fails, or a response has a status other than 200.
    pub(crate) fn run(self) -> io::Result<Answers> {
        let mut shares: Vec<Share> = Vec::new();
        shares.resize_with(self.threads, Share::default);
        for number in 0..self.connections {
            shares[number % self.threads].streams.push(self.connect()?);
        }
        for (number, request) in self.requests.into_iter().enumerate() {
            shares[number % self.threads].requests.push(request);
        }
        let begun = Instant::now();
        let end = begun + self.time;
        thread::scope(|scope| {
            let start = |share| scope.spawn(move || Share::run(share, end));
            let threads: Vec<_> = shares.iter_mut().map(start).collect();
            let mut taken = Vec::new();
            for thread in threads {
                taken.extend(thread.join().expect("no panic")?);
            }
            let time = begun.elapsed();
            Ok(Answers { taken, time })
        })
    }

    /// Opens a connection, and sends one warm-up request that is not measured.
    fn connect(&self) -> io::Result<Box<dyn Stream>> {
        let socket = TcpStream::connect(self.address)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(ANSWER_MAX))?;
        let mut stream: Box<dyn Stream> = if let Some(tls) = self.tls {
            let name = ServerName::try_from(SERVER_NAME).expect("a name");
            let tls = ClientConnection::new(Arc::clone(tls), name).map_err(io::Error::other)?;
            Box::new(StreamOwned::new(tls, socket))
        } else {
            Box::new(socket)
        };
        stream.write_all(&self.requests[0])?;
        read_answer(&mut stream, &mut vec![0; ANSWER_BYTES])?;
        Ok(stream)
    }
}

/// The connections and requests of one thread.
#[derive(Default)]
struct Share {
    streams: Vec<Box<dyn Stream>>,
    requests: Vec<Vec<u8>>,
}

impl Share {
    /// Sends requests until `end`. Returns how long each took.
    fn run(&mut self, end: Instant) -> io::Result<Vec<Duration>> {
        let Self { streams, requests } = self;
        let mut order = (0..requests.len()).cycle();
        let mut send_next = |stream: &mut Box<dyn Stream>| {
            let request = &mut requests[order.next().expect("they begin anew")];
            change_value(request);
            stream.write_all(request)
        };

        let waiting = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        let mut sent = Vec::new();
        for (number, stream) in streams.iter_mut().enumerate() {
            let data = epoll::EventData::new_u64(number as u64);
            epoll::add(&waiting, stream.socket(), data, epoll::EventFlags::IN)?;
            sent.push(Instant::now());
            send_next(stream)?;
        }

        let mut taken = Vec::new();
        let mut buffer = vec![0; ANSWER_BYTES];
        let mut events = Vec::with_capacity(streams.len());
        let mut answered = vec![0];
        let mut open = streams.len();
        while open > 0 {
            // With a single connection, a blocking read is enough.
            if streams.len() > 1 {
                epoll::wait(&waiting, spare_capacity(&mut events), None)?;
                answered.clear();
                answered.extend(events.drain(..).map(|event| event.data.u64() as usize));
            }
            for number in &answered {
                let stream = &mut streams[*number];
                let sent = &mut sent[*number];
                read_answer(stream, &mut buffer)?;
                let now = Instant::now();
                taken.push(now - *sent);
                if now < end {
                    *sent = now;
                    send_next(stream)?;
                } else {
                    open -= 1;
                }
            }
        }
        Ok(taken)
    }
}

/// Changes the value of a PUT, which is the end of the request.
fn change_value(request: &mut [u8]) {
    if request.starts_with(b"PUT") {
        changed(request);
    }
}

/// Reads a complete response.
fn read_answer(stream: &mut impl Read, buffer: &mut [u8]) -> io::Result<()> {
    let mut length = 0;
    loop {
        match stream.read(&mut buffer[length..])? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            more => length += more,
        }
        if is_whole(&buffer[..length])? {
            return Ok(());
        }
    }
}

/// Returns whether these bytes are a complete response.
fn is_whole(bytes: &[u8]) -> io::Result<bool> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS];
    let mut answer = httparse::Response::new(&mut headers);
    let httparse::Status::Complete(head) = answer.parse(bytes).map_err(io::Error::other)? else {
        return Ok(false);
    };
    if answer.code != Some(200) {
        let text = String::from_utf8_lossy(bytes);
        return Err(io::Error::other(format!(
            "the response status is not 200: {text}"
        )));
    }
    let mut headers = answer.headers.iter();
    let length = headers.find(|header| header.name.eq_ignore_ascii_case("Content-Length"));
    let length = length.and_then(|header| str::from_utf8(header.value).ok()?.parse().ok());
    let body: usize =
        length.ok_or_else(|| io::Error::other("the response has no Content-Length"))?;
    Ok(bytes.len() == head + body)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_may_arrive_in_parts() {
        let answer = b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\nX: y\r\n\r\nab";
        for length in 0..answer.len() {
            assert!(!is_whole(&answer[..length]).unwrap(), "{length}");
        }
        assert!(is_whole(answer).unwrap());
    }

    #[test]
    fn no_put_repeats_a_value() {
        const HEAD: &str = " /v1/kv/a HTTP/1.1\r\nContent-Length: 8\r\n\r\n";
        let mut put = format!("PUT{HEAD}xxxxxxxx").into_bytes();
        for _ in 0..3 {
            let before = put.clone();
            change_value(&mut put);
            assert_ne!(put, before);
            assert!(put.starts_with(format!("PUT{HEAD}").as_bytes()));
        }
        let mut get = format!("GET{HEAD}").into_bytes();
        change_value(&mut get);
        assert_eq!(get, format!("GET{HEAD}").as_bytes());
    }

    #[test]
    fn a_status_other_than_200_is_an_error() {
        let refusal = b"HTTP/1.1 429 Too Many Requests\r\nContent-Length: 4\r\n\r\nfull";
        let error = is_whole(refusal).unwrap_err().to_string();
        assert!(error.contains("429") && error.contains("full"), "{error}");
    }
}
