//! An HTTP client for large responses.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;

use tests::{DEADLINE, Http};

/// A connection that discards response bodies, so that the load generator uses little CPU.
pub(crate) struct Reader(BufReader<TcpStream>);

impl Reader {
    pub(crate) fn new(server: Http) -> Self {
        Self::open(server).expect("a connection")
    }

    pub(crate) fn open(server: Http) -> io::Result<Self> {
        let stream = TcpStream::connect(server.address)?;
        stream.set_read_timeout(Some(DEADLINE))?;
        Ok(Self(BufReader::with_capacity(256 << 10, stream)))
    }

    /// Reads a response with the status 200, and returns its index.
    pub(crate) fn get(&mut self, path: &str) -> io::Result<u64> {
        self.0
            .get_mut()
            .write_all(format!("GET {path} HTTP/1.1\r\nHost: a\r\n\r\n").as_bytes())?;
        let status = self.line()?;
        if !status.starts_with("http/1.1 200") {
            return Err(io::Error::other(format!("{path}: {status}")));
        }
        let mut index = 0;
        let mut length = None;
        while let Some((name, value)) = self.line()?.split_once(": ") {
            match name {
                "x-consul-index" => index = value.parse().map_err(io::Error::other)?,
                "content-length" => length = value.parse().ok(),
                _ => {}
            }
        }
        if let Some(length) = length {
            return self.skip(length).map(|()| index);
        }
        loop {
            let length = u64::from_str_radix(&self.line()?, 16).map_err(io::Error::other)?;
            self.skip(length + "\r\n".len() as u64)?;
            if length == 0 {
                return Ok(index);
            }
        }
    }

    fn line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        self.0.read_line(&mut line)?;
        Ok(line.trim_end().to_lowercase())
    }

    fn skip(&mut self, bytes: u64) -> io::Result<()> {
        io::copy(&mut (&mut self.0).take(bytes), &mut io::sink()).map(drop)
    }
}
