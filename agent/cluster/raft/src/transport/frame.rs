use std::io;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// Largest frame in bytes. The largest frames are append requests.
pub const MAX_FRAME: usize = 64 << 20;

/// Bytes that are allocated at a time while a frame is read. A peer thus cannot make this node allocate [`MAX_FRAME`] bytes just
/// by announcing that length.
const READ_STEP: usize = 1 << 20;

/// Reads one frame. `None` if the other side closed the connection between two frames.
///
/// Not cancel safe: a dropped call may have read half a frame.
pub async fn read_frame<R: AsyncRead + Unpin + ?Sized>(
    reader: &mut R,
) -> io::Result<Option<Bytes>> {
    let mut header = [0; 4];
    match reader.read_exact(&mut header).await {
        Ok(_) => {}
        Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        Err(e) => return Err(e),
    }
    let len = u32::from_le_bytes(header) as usize;
    if len > MAX_FRAME {
        return Err(too_long(len, io::ErrorKind::InvalidData));
    }
    let mut body = Vec::with_capacity(len.min(READ_STEP));
    let mut rest = reader.take(len as u64);
    while body.len() < len {
        if body.len() == body.capacity() {
            body.reserve_exact(body.len().min(len - body.len()));
        }
        if rest.read_buf(&mut body).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(Some(body.into()))
}

/// Writes one frame that consists of `parts`.
pub async fn write_frame<W: AsyncWrite + Unpin + ?Sized>(
    writer: &mut W,
    parts: &[&[u8]],
) -> io::Result<()> {
    let len: usize = parts.iter().map(|part| part.len()).sum();
    if len > MAX_FRAME {
        return Err(too_long(len, io::ErrorKind::InvalidInput));
    }
    writer.write_all(&(len as u32).to_le_bytes()).await?;
    for part in parts {
        writer.write_all(part).await?;
    }
    Ok(())
}

/// Appends one frame to `out`. `body` appends the frame's content.
///
/// For connections on which each frame is sent with one system call.
pub fn put_frame(out: &mut Vec<u8>, body: impl FnOnce(&mut Vec<u8>)) -> io::Result<()> {
    put_frame_start(out, 0, body)
}

/// Like [`put_frame`], for a frame that continues with `more` bytes, which the caller sends after `out`.
pub fn put_frame_start(
    out: &mut Vec<u8>,
    more: usize,
    body: impl FnOnce(&mut Vec<u8>),
) -> io::Result<()> {
    let start = out.len();
    out.extend_from_slice(&[0; 4]);
    body(out);
    let len = out.len() - start - 4 + more;
    if len > MAX_FRAME {
        out.truncate(start);
        return Err(too_long(len, io::ErrorKind::InvalidInput));
    }
    out[start..start + 4].copy_from_slice(&(len as u32).to_le_bytes());
    Ok(())
}

fn too_long(len: usize, kind: io::ErrorKind) -> io::Error {
    io::Error::new(
        kind,
        format!("frame of {len} bytes is over the limit of {MAX_FRAME}"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn put_frame_and_write_frame_encode_the_same() {
        let mut put = vec![7];
        let mut wire = vec![7];
        put_frame(&mut put, |out| out.extend_from_slice(b"abcde")).unwrap();
        write_frame(&mut wire, &[b"ab", b"cde"]).await.unwrap();
        assert_eq!(put, wire);
        let long = put_frame(&mut put, |out| out.resize(out.len() + MAX_FRAME + 1, 0));
        assert_eq!(long.unwrap_err().kind(), io::ErrorKind::InvalidInput);
        assert_eq!(put, wire, "the failed frame leaves nothing behind");
    }

    #[tokio::test]
    async fn frames_round_trip() {
        let mut wire = Vec::new();
        write_frame(&mut wire, &[b"ab", b"", b"cde"]).await.unwrap();
        write_frame(&mut wire, &[]).await.unwrap();
        let mut reader = wire.as_slice();
        assert_eq!(read_frame(&mut reader).await.unwrap().unwrap(), "abcde");
        assert_eq!(read_frame(&mut reader).await.unwrap().unwrap(), "");
        assert!(read_frame(&mut reader).await.unwrap().is_none());
    }

    #[tokio::test]
    async fn frame_over_the_size_limit_is_refused_before_allocation() {
        let mut reader: &[u8] = &u32::MAX.to_le_bytes();
        let error = read_frame(&mut reader).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }

    #[tokio::test]
    async fn truncated_frame_is_an_error() {
        let mut reader: &[u8] = &[5, 0, 0, 0, b'x'];
        assert_eq!(
            read_frame(&mut reader).await.unwrap_err().kind(),
            io::ErrorKind::UnexpectedEof
        );
    }

    /// Re-encoding the decoded frames yields the bytes that were read.
    #[test]
    fn any_input_decodes_to_frames_or_an_error() {
        let mut seed = Vec::new();
        for body in [b"ab".as_slice(), b"", b"cde"] {
            put_frame(&mut seed, |out| out.extend_from_slice(body)).unwrap();
        }
        agent_testing::fuzz::run("frame", &[seed], |bytes| {
            let mut reader = bytes;
            let mut encoded = Vec::new();
            loop {
                match futures::executor::block_on(read_frame(&mut reader)) {
                    Ok(Some(body)) => {
                        put_frame(&mut encoded, |out| out.extend_from_slice(&body)).unwrap();
                        assert!(bytes.starts_with(&encoded));
                    }
                    Ok(None) => break format!("{} frames", encoded.is_empty()),
                    Err(error) => break format!("{}: {:?}", encoded.is_empty(), error.kind()),
                }
            }
        });
    }
}
