//! Captures every TCP and UDP packet of a network namespace, and reassembles the streams.

use std::collections::{BTreeSet, HashMap};
use std::fs;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use rustix::io::Errno;
use rustix::net::sockopt::{
    Timeout, set_socket_recv_buffer_size, set_socket_recv_buffer_size_force, set_socket_timeout,
};
use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType, eth, recv, socket_with};

/// Receive buffer of the socket: far more than agents send during the longest pause of the reader.
const BUFFER_BYTES: usize = 128 << 20;

/// Size of the read buffer: larger than any packet on loopback.
const PACKET_BYTES: usize = 256 << 10;

/// Time without a packet after which the capture is complete. Loopback delivers at once, and all senders have ended.
const IDLE: Duration = Duration::from_millis(200);

const TCP: u8 = 6;
const UDP: u8 = 17;

/// A kind of traffic, by its port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Channel {
    Http,
    Rpc,
    GossipDatagrams,
    GossipStreams,
}

impl Channel {
    pub(crate) const ALL: [Self; 4] = [
        Self::Http,
        Self::Rpc,
        Self::GossipDatagrams,
        Self::GossipStreams,
    ];

    /// # Panics
    /// When no agent uses these ports.
    fn of(protocol: u8, (from, to): Ends) -> Self {
        let ports = [from.port(), to.port()];
        let is = |of: [u16; 2]| ports.iter().any(|port| of.contains(port));
        match protocol {
            TCP if is([8500, 8501]) => Self::Http,
            TCP if is([8300, 8300]) => Self::Rpc,
            TCP if is([8301, 8302]) => Self::GossipStreams,
            UDP if is([8301, 8302]) => Self::GossipDatagrams,
            _ => panic!("unexpected traffic from {from} to {to}"),
        }
    }
}

/// Source and destination.
type Ends = (SocketAddrV4, SocketAddrV4);

/// A running capture of all packets in the network namespace of this process.
pub(crate) struct Capture {
    done: Arc<AtomicBool>,
    reader: JoinHandle<Vec<Vec<u8>>>,
}

impl Capture {
    /// Starts the capture.
    ///
    /// # Panics
    /// When raw sockets are not allowed.
    pub(crate) fn start() -> Self {
        let socket = listen().unwrap_or_else(|error| {
            panic!(
                "no raw socket (AF_PACKET) in a network of its own: {error}. This test must run as root with \
                 CAP_NET_RAW, or where anybody may make user namespaces"
            )
        });
        let done = Arc::new(AtomicBool::new(false));
        let reader = std::thread::spawn({
            let done = Arc::clone(&done);
            move || read(&socket, &done)
        });
        Self { done, reader }
    }

    /// Ends the capture, after all senders have ended.
    ///
    /// # Panics
    /// When packets were lost.
    pub(crate) fn finish(self) -> Traffic {
        self.done.store(true, Ordering::Relaxed);
        let packets = self.reader.join().expect("the reader does not panic");
        let mut traffic = Traffic::default();
        for packet in &packets {
            traffic.add(packet);
        }
        let sent = datagrams_sent();
        assert_eq!(
            traffic.datagrams.len(),
            sent,
            "some datagrams were not captured"
        );
        traffic
    }
}

/// Opens a raw socket for IPv4. It receives each packet once, because only sockets for all protocols see outgoing packets as
/// well. The agents have no IPv6 address.
fn listen() -> rustix::io::Result<OwnedFd> {
    let socket = socket_with(
        AddressFamily::PACKET,
        SocketType::DGRAM,
        SocketFlags::CLOEXEC,
        Some(eth::IP),
    )?;
    // In a user namespace the buffer size is limited. A lost packet is detected at the end.
    set_socket_recv_buffer_size_force(&socket, BUFFER_BYTES)
        .or_else(|_| set_socket_recv_buffer_size(&socket, BUFFER_BYTES))?;
    set_socket_timeout(&socket, Timeout::Recv, Some(IDLE))?;
    Ok(socket)
}

fn read(socket: &OwnedFd, done: &AtomicBool) -> Vec<Vec<u8>> {
    let mut packets = Vec::new();
    let mut buffer = vec![0; PACKET_BYTES];
    loop {
        // Read the flag before the socket, so that packets sent until then are received.
        let last = done.load(Ordering::Relaxed);
        match recv(socket, buffer.as_mut_slice(), RecvFlags::TRUNC) {
            Ok((kept, len)) => {
                assert_eq!(kept, len, "a packet is longer than the buffer");
                packets.push(buffer[..len].to_vec());
            }
            Err(Errno::AGAIN) if last => return packets,
            Err(Errno::AGAIN | Errno::INTR) => {}
            Err(error) => panic!("cannot read packets: {error}"),
        }
    }
}

/// Number of datagrams that the kernel has sent in this namespace.
fn datagrams_sent() -> usize {
    let table = fs::read_to_string("/proc/self/net/snmp").expect("Linux has this file");
    let mut lines = table.lines().filter(|line| line.starts_with("Udp: "));
    let names = lines.next().expect("a line of names");
    let values = lines.next().expect("a line of numbers");
    let mut columns = names.split(' ').zip(values.split(' '));
    let (_, sent) = columns
        .find(|(name, _)| *name == "OutDatagrams")
        .expect("a column of it");
    sent.parse().expect("a number")
}

/// One direction of a connection.
struct Stream {
    ends: Ends,
    /// The sequence number of the stream's first byte.
    first: u32,
    /// Segments in the order of their arrival, with their offset from the first byte.
    segments: Vec<(u32, Vec<u8>)>,
}

impl Stream {
    /// All bytes of the stream.
    ///
    /// # Panics
    /// When some are missing.
    fn data(&self) -> Vec<u8> {
        let mut segments: Vec<_> = self.segments.iter().collect();
        segments.sort_by_key(|(at, _)| *at);
        let mut data = Vec::new();
        for (at, bytes) in segments {
            let at = *at as usize;
            assert!(
                at <= data.len(),
                "bytes {} to {at} of {:?} were not captured",
                data.len(),
                self.ends
            );
            // The segment may repeat earlier bytes.
            let known = (data.len() - at).min(bytes.len());
            data.extend_from_slice(&bytes[known..]);
        }
        data
    }
}

/// All captured traffic.
#[derive(Default)]
pub(crate) struct Traffic {
    datagrams: Vec<(Ends, Vec<u8>)>,
    streams: Vec<Stream>,
    /// Index of the latest stream between two endpoints. There may be several, because ports are reused.
    current: HashMap<Ends, usize>,
}

impl Traffic {
    /// Number of bytes in a channel.
    pub(crate) fn bytes(&self, channel: Channel) -> usize {
        let payloads = self.payloads().into_iter();
        let in_channel = payloads.filter(|(of, _)| *of == channel);
        in_channel.map(|(_, bytes)| bytes.len()).sum()
    }

    /// The channels that contain a text.
    pub(crate) fn channels_with(&self, text: &[u8]) -> BTreeSet<Channel> {
        let payloads = self.payloads().into_iter();
        let with = payloads.filter(|(_, bytes)| bytes.windows(text.len()).any(|part| part == text));
        with.map(|(channel, _)| channel).collect()
    }

    /// The data of every datagram and stream.
    fn payloads(&self) -> Vec<(Channel, Vec<u8>)> {
        let datagrams = self.datagrams.iter();
        let datagrams = datagrams.map(|(ends, bytes)| (Channel::of(UDP, *ends), bytes.clone()));
        let streams = self.streams.iter();
        let streams = streams.map(|stream| (Channel::of(TCP, stream.ends), stream.data()));
        datagrams.chain(streams).collect()
    }

    /// Adds an IPv4 packet (RFC 791).
    fn add(&mut self, packet: &[u8]) {
        let header_len = usize::from(packet[0] & 0x0f) * 4;
        let total_len = usize::from(read_u16(packet, 2));
        let more_fragments_or_offset = read_u16(packet, 6) & 0x3fff;
        assert_eq!(
            more_fragments_or_offset, 0,
            "loopback does not fragment packets"
        );
        let address = |at: usize| {
            let bytes: [u8; 4] = packet[at..at + 4].try_into().expect("four bytes");
            Ipv4Addr::from(bytes)
        };
        let source = address(12);
        let target = address(16);
        let payload = &packet[header_len..total_len];
        let ends = || {
            (
                SocketAddrV4::new(source, read_u16(payload, 0)),
                SocketAddrV4::new(target, read_u16(payload, 2)),
            )
        };
        match packet[9] {
            // RFC 768.
            UDP => self.datagrams.push((ends(), payload[8..].to_vec())),
            TCP => self.add_segment(ends(), payload),
            // ICMP reports closed ports, and repeats the start of the packet.
            _ => {}
        }
    }

    /// Adds a TCP segment (RFC 9293).
    fn add_segment(&mut self, ends: Ends, segment: &[u8]) {
        let sequence = segment[4..8].try_into().expect("four bytes");
        let sequence = u32::from_be_bytes(sequence);
        let data = &segment[usize::from(segment[12] >> 4) * 4..];
        let opens = segment[13] & 0x02 != 0;
        if opens {
            let first = sequence.wrapping_add(1);
            let again = self.current.get(&ends).map(|at| self.streams[*at].first);
            if again != Some(first) {
                self.current.insert(ends, self.streams.len());
                self.streams.push(Stream {
                    ends,
                    first,
                    segments: Vec::new(),
                });
            }
        }
        if data.is_empty() {
            return;
        }
        let at = self.current.get(&ends);
        let at = at.unwrap_or_else(|| panic!("the start of {ends:?} was not captured"));
        let stream = &mut self.streams[*at];
        let offset = sequence.wrapping_sub(stream.first);
        stream.segments.push((offset, data.to_vec()));
    }
}

/// Reads a big-endian number of two bytes.
fn read_u16(bytes: &[u8], at: usize) -> u16 {
    u16::from_be_bytes([bytes[at], bytes[at + 1]])
}
