use futures::FutureExt as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};

use super::*;

fn pair() -> (DuplexStream, Http1Stream) {
    let (client, server) = duplex(1 << 20);
    (client, Http1Stream::new(Box::new(server), 65536, 0))
}

async fn next(http1: &Http1Stream) -> RequestHead {
    http1.head().await.unwrap().unwrap().unwrap()
}

fn too_long(result: Result<Bytes, BodyError>) -> u64 {
    match result {
        Err(BodyError::TooLong(bytes)) => bytes,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn pipelined_requests_are_read_in_order() {
    let (mut client, http1) = pair();
    let first = b"PUT /a HTTP/1.1\r\nContent-Length: 3\r\n\r\nabc";
    let second = b"PUT /b HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n0\r\n\r\n";
    let third = b"GET /c HTTP/1.1\r\n\r\n";
    client
        .write_all(&[first.as_slice(), second, third].concat())
        .await
        .unwrap();
    assert_eq!(next(&http1).await.target, "/a");
    assert_eq!(http1.body(3).await.unwrap(), "abc");
    assert_eq!(next(&http1).await.target, "/b");
    assert_eq!(http1.body(3).await.unwrap(), "x");
    assert_eq!(next(&http1).await.target, "/c");
    assert_eq!(http1.body(3).await.unwrap(), "");
    assert_eq!(http1.unread(), Unread::Nothing);
    drop(client);
    assert_eq!(http1.head().await.unwrap(), Ok(None));
}

#[tokio::test]
async fn a_body_over_the_limit_is_refused_before_it_is_read() {
    let (mut client, http1) = pair();
    client
        .write_all(b"PUT /a HTTP/1.1\r\nContent-Length: 11\r\n\r\n")
        .await
        .unwrap();
    next(&http1).await;
    assert_eq!(too_long(http1.body(10).await), 11);
    assert_eq!(http1.unread(), Unread::Body);
    client
        .write_all(b"0123456789aGET /b HTTP/1.1\r\n\r\n")
        .await
        .unwrap();
    assert!(http1.skip_body(11).await);
    assert_eq!(next(&http1).await.target, "/b");
}

#[tokio::test]
async fn oversized_chunked_body_is_refused_and_not_drained_beyond_the_limit() {
    let (mut client, http1) = pair();
    client
        .write_all(b"PUT /a HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n4\r\nabcd\r\n")
        .await
        .unwrap();
    next(&http1).await;
    assert_eq!(too_long(http1.body(3).await), 4);
    client.write_all(b"4\r\nabcd\r\n").await.unwrap();
    assert!(!http1.skip_body(3).await);
}

#[tokio::test]
async fn http_100_continue_is_sent_only_when_the_handler_waits_for_the_body() {
    let (mut client, http1) = pair();
    let head = b"PUT /a HTTP/1.1\r\nExpect: 100-continue\r\nContent-Length: 3\r\n\r\n";
    client.write_all(head).await.unwrap();
    next(&http1).await;
    assert_eq!(http1.unread(), Unread::Unknown);
    assert!(
        !http1.skip_body(10).await,
        "the client may or may not send the body"
    );
    let ask = async {
        let mut said = vec![0; CONTINUE.len()];
        client.read_exact(&mut said).await.unwrap();
        assert_eq!(said, CONTINUE);
        client.write_all(b"abc").await.unwrap();
    };
    let (body, ()) = tokio::join!(http1.body(3), ask);
    assert_eq!(body.unwrap(), "abc");
    // No `100 Continue` is sent if the body has already arrived.
    client
        .write_all(&[head.as_slice(), b"def"].concat())
        .await
        .unwrap();
    next(&http1).await;
    assert_eq!(http1.body(3).await.unwrap(), "def");
    drop(http1);
    let mut rest = Vec::new();
    client.read_to_end(&mut rest).await.unwrap();
    assert_eq!(rest, b"");
}

#[tokio::test]
async fn truncated_body_is_an_error() {
    let (mut client, http1) = pair();
    client
        .write_all(b"PUT /a HTTP/1.1\r\nContent-Length: 3\r\n\r\nab")
        .await
        .unwrap();
    next(&http1).await;
    drop(client);
    assert!(matches!(http1.body(3).await, Err(BodyError::Broken(_))));
}

#[tokio::test]
async fn pipelined_request_after_a_large_body_is_read() {
    let (mut client, http1) = pair();
    let head = format!(
        "PUT /a HTTP/1.1\r\nContent-Length: {}\r\n\r\n",
        3 * READ_BYTES
    );
    let body: Vec<_> = (0..=u8::MAX).cycle().take(3 * READ_BYTES).collect();
    let request = [head.as_bytes(), &body].concat();
    client
        .write_all(&[&request, &request, b"GET /b HTTP/1.1\r\n\r\n".as_slice()].concat())
        .await
        .unwrap();
    next(&http1).await;
    assert_eq!(http1.body(body.len()).await.unwrap(), body);
    next(&http1).await;
    assert!(http1.skip_body(body.len()).await);
    assert_eq!(next(&http1).await.target, "/b");
}

#[tokio::test]
async fn idle_connection_holds_no_large_buffer() {
    let (mut client, http1) = pair();
    let body = vec![b'x'; 100_000];
    client
        .write_all(b"PUT /a HTTP/1.1\r\nContent-Length: 100000\r\n\r\n")
        .await
        .unwrap();
    client.write_all(&body).await.unwrap();
    next(&http1).await;
    assert_eq!(http1.body(100_000).await.unwrap(), body);
    assert!(http1.0.lock().buffer.capacity() <= IDLE_BUFFER_BYTES);
}

#[tokio::test]
async fn connection_holds_no_buffer_while_its_request_blocks() {
    let (mut client, http1) = pair();
    client
        .write_all(b"GET /a?index=1 HTTP/1.1\r\n\r\n")
        .await
        .unwrap();
    next(&http1).await;
    assert_eq!(http1.closed_by_client().now_or_never(), None);
    assert_eq!(http1.0.lock().buffer.capacity(), 0);
}

#[tokio::test(start_paused = true)]
async fn write_times_out_only_when_the_client_stops_reading() {
    let (mut client, stream) = tokio::io::duplex(10);
    let http1 = Http1Stream::new(Box::new(stream), 4096, 0);
    let begun = tokio::time::Instant::now();
    let read_slowly = async {
        for _ in 0..3 {
            tokio::time::sleep(WRITE_TIMEOUT * 2 / 3).await;
            client.read_exact(&mut [0; 10]).await.unwrap();
        }
    };
    let (written, ()) = tokio::join!(http1.write_in_time(vec![0; 100]), read_slowly);
    assert_eq!(written.unwrap_err().kind(), io::ErrorKind::TimedOut);
    assert_eq!(begun.elapsed().as_secs(), 3 * WRITE_TIMEOUT.as_secs());
}
