//! The callback to which an OIDC provider redirects the user's browser after a login.

use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use url::Url;

/// Path of the callback to which the provider redirects the browser.
pub const PATH: &str = "/oidc/callback";

/// Timeout for the browser to send a request on a connection. It is needed because browsers also open connections that they never
/// use.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(10);

/// Maximum size of a request.
const REQUEST_BYTES_MAX: usize = 64 * 1024;

/// Maximum number of concurrent connections.
const CONNECTIONS_MAX: usize = 64;

/// The browser's callback request for this login.
pub struct Callback {
    /// The connection, on which the browser waits for an [`answer`].
    pub stream: TcpStream,
    /// What the provider says.
    pub authorization: Authorization,
}

/// The provider's response to a login.
#[derive(Debug, PartialEq, Eq)]
pub enum Authorization {
    /// The authorization code.
    Code(String),
    /// The error that the provider sent instead of a code.
    Refused(String),
}

/// The `state` parameter of the provider's login URL.
pub fn state_of(page: &str) -> Option<String> {
    let url = Url::parse(page).ok()?;
    let state = url.query_pairs().find(|(name, _)| name == "state")?.1;
    Some(state.into_owned())
}

/// Waits for the callback request with this `state`. Other requests, such as for a favicon, get a 404.
pub async fn callback(listener: &TcpListener, state: &str) -> std::io::Result<Callback> {
    let mut requests = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if requests.len() < CONNECTIONS_MAX => {
                let (stream, _) = accepted?;
                requests.push(tokio::time::timeout(REQUEST_TIME_MAX, read(stream)));
            }
            Some(request) = requests.next() => {
                let Ok(Ok((mut stream, target))) = request else {
                    continue;
                };
                match authorization_of(&target, state) {
                    Some(authorization) => return Ok(Callback { stream, authorization }),
                    None => {
                        let _ = answer(&mut stream, "404 Not Found", "This response does not belong to the login that was started in the terminal.").await;
                    }
                }
            }
        }
    }
}

/// Reads a request, and returns its path and query.
async fn read(mut stream: TcpStream) -> std::io::Result<(TcpStream, String)> {
    let mut head = Vec::new();
    while !head.windows(4).any(|end| end == b"\r\n\r\n") {
        if stream.read_buf(&mut head).await? == 0 || head.len() > REQUEST_BYTES_MAX {
            return Err(std::io::ErrorKind::InvalidData.into());
        }
    }
    let head = String::from_utf8_lossy(&head);
    let target = match head.split(' ').collect::<Vec<_>>().as_slice() {
        ["GET", target, ..] => (*target).to_owned(),
        _ => String::new(),
    };
    Ok((stream, target))
}

/// Extracts the authorization code, or the provider's error, from a request. `None` if the request is not the callback for this
/// `state`.
fn authorization_of(target: &str, state: &str) -> Option<Authorization> {
    let url = Url::parse("http://localhost").ok()?.join(target).ok()?;
    let value = |name: &str| {
        let found = url.query_pairs().find(|(key, _)| key == name);
        found.map(|(_, value)| value.into_owned())
    };
    if url.path() != PATH || value("state").as_deref() != Some(state) {
        return None;
    }
    if let Some(code) = value("code") {
        return Some(Authorization::Code(code));
    }

    let error = value("error").unwrap_or_else(|| "the provider sent no code".to_owned());
    Some(Authorization::Refused(match value("error_description") {
        Some(description) => format!("{error}: {description}"),
        None => error,
    }))
}

/// Sends the browser a page of plain text, and closes the connection.
pub async fn answer(stream: &mut TcpStream, status: &str, said: &str) -> std::io::Result<()> {
    let answer = format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{said}",
        said.len()
    );
    stream.write_all(answer.as_bytes()).await?;
    stream.shutdown().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_callback_with_the_matching_state_ends_the_login() {
        let code = |target: &str| authorization_of(target, "a b");
        assert_eq!(
            code("/oidc/callback?code=x%2Fy&state=a+b"),
            Some(Authorization::Code("x/y".into()))
        );
        for other in [
            "/favicon.ico",
            "/oidc/callback",
            "/oidc/callback?code=x&state=c",
            "/other?code=x&state=a+b",
            "",
            "//",
        ] {
            assert_eq!(code(other), None, "{other}");
        }
        assert_eq!(
            code("/oidc/callback?error=access_denied&error_description=no&state=a%20b"),
            Some(Authorization::Refused("access_denied: no".into()))
        );
        let none = code("/oidc/callback?state=a%20b").unwrap();
        assert_eq!(
            none,
            Authorization::Refused("the provider sent no code".into())
        );
    }

    #[test]
    fn state_is_read_from_the_login_url() {
        let page = "https://login.example/?client_id=c&state=a%20b&nonce=n";
        assert_eq!(state_of(page).as_deref(), Some("a b"));
        assert_eq!(state_of("https://login.example/"), None);
    }

    #[tokio::test]
    async fn idle_connections_do_not_delay_the_login() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let idle = TcpStream::connect(address).await.unwrap();
        let browser = async {
            let mut stream = TcpStream::connect(address).await.unwrap();
            let request = "GET /oidc/callback?code=c&state=s HTTP/1.1\r\nHost: x\r\n\r\n";
            stream.write_all(request.as_bytes()).await.unwrap();
            stream
        };
        let (found, _stream) = tokio::join!(callback(&listener, "s"), browser);
        assert_eq!(
            found.unwrap().authorization,
            Authorization::Code("c".to_owned())
        );
        drop(idle);
    }
}
