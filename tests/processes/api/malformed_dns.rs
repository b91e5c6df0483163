//! Malformed messages to the DNS port: they get FORMERR, NOTIMP, REFUSED or no answer, and the next query is answered.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

use tests::{Cluster, Random, eventually, seed};

/// Read timeout: long enough for any machine.
const TIMEOUT: Duration = Duration::from_secs(60);

const FORMERR: u8 = 1;
const NXDOMAIN: u8 = 3;
const NOTIMP: u8 = 4;
const REFUSED: u8 = 5;

/// The expected answer to a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Answer {
    /// No response, because one could start a loop, or because the message has no ID to respond to.
    Nothing,
    /// An answer with this response code.
    Code(u8),
}

use Answer::{Code, Nothing};

/// A header with an id, flags, and the counts of questions, answers, authorities and additionals.
fn header(flags: u16, counts: [u16; 4]) -> Vec<u8> {
    let words = [0x4242, flags].into_iter().chain(counts);
    words.flat_map(u16::to_be_bytes).collect()
}

fn name(labels: &[&[u8]]) -> Vec<u8> {
    let mut name = Vec::new();
    for label in labels {
        name.push(u8::try_from(label.len()).expect("short"));
        name.extend(*label);
    }
    name.push(0);
    name
}

const TYPE_A: [u8; 4] = [0, 1, 0, 1];

/// A valid query.
fn valid_query() -> Vec<u8> {
    let name = name(&[b"a", b"node", b"consul"]);
    [header(0x0100, [1, 0, 0, 0]), name, TYPE_A.to_vec()].concat()
}

fn message(flags: u16, counts: [u16; 4], rest: &[u8]) -> Vec<u8> {
    [header(flags, counts), rest.to_vec()].concat()
}

/// Malformed messages, with a description and the expected answer.
fn malformed_messages() -> Vec<(&'static str, Vec<u8>, Answer)> {
    let one_question = [1, 0, 0, 0];
    let question = |name: &[u8]| message(0x0100, one_question, &[name, &TYPE_A].concat());
    let opcode = |opcode: u16| {
        let mut packet = valid_query();
        packet[2..4].copy_from_slice(&(opcode << 11).to_be_bytes());
        packet
    };
    let sixty_three = [b'a'; 63];
    let long = name(&[&sixty_three[..]; 5]);
    let plain = name(&[b"a", b"node", b"consul"]);
    let opt = |rest: &[u8]| {
        let body = [&plain[..], &TYPE_A, &[0, 0, 41, 0x10, 0, 0, 0, 0, 0], rest].concat();
        message(0x0100, [1, 0, 0, 1], &body)
    };
    vec![
        ("nothing", vec![], Nothing),
        ("a byte", vec![0x42], Nothing),
        ("half a header", valid_query()[..11].to_vec(), Nothing),
        (
            "an answer",
            message(0x8180, one_question, &[&plain[..], &TYPE_A].concat()),
            Nothing,
        ),
        (
            "a header alone",
            valid_query()[..12].to_vec(),
            Code(FORMERR),
        ),
        ("half a name", valid_query()[..20].to_vec(), Code(FORMERR)),
        (
            "no type",
            valid_query()[..valid_query().len() - 3].to_vec(),
            Code(FORMERR),
        ),
        (
            "no question",
            message(0x0100, [0, 0, 0, 0], &[]),
            Code(FORMERR),
        ),
        (
            "two questions",
            message(
                0x0100,
                [2, 0, 0, 0],
                &[&plain[..], &TYPE_A, &plain, &TYPE_A].concat(),
            ),
            Code(FORMERR),
        ),
        (
            "65,535 questions",
            message(0x0100, [0xffff; 4], &[&plain[..], &TYPE_A].concat()),
            Code(FORMERR),
        ),
        (
            "answers that are not there",
            message(0x0100, [1, 9, 9, 9], &[&plain[..], &TYPE_A].concat()),
            Code(FORMERR),
        ),
        (
            "a name that points to itself",
            question(&[0xc0, 12]),
            Code(FORMERR),
        ),
        (
            "a name that points ahead",
            question(&[0xc0, 40]),
            Code(FORMERR),
        ),
        (
            "a name that points behind the end",
            question(&[0xff, 0xff]),
            Code(FORMERR),
        ),
        (
            "two names that point to each other",
            question(&[1, b'a', 0xc0, 12]),
            Code(FORMERR),
        ),
        (
            "a label of a reserved kind",
            question(&[0x80, 0]),
            Code(FORMERR),
        ),
        (
            "a label longer than the message",
            question(&[63, b'a', 0]),
            Code(FORMERR),
        ),
        ("a name of 321 bytes", question(&long), Code(FORMERR)),
        ("the root", question(&[0]), Code(REFUSED)),
        (
            "bytes that are no text",
            question(&name(&[&[0xff, 0xfe], b"node", b"consul"])),
            Code(NXDOMAIN),
        ),
        (
            "a zero and a dot in a label",
            question(&name(&[b"a\0.b", b"node", b"consul"])),
            Code(NXDOMAIN),
        ),
        ("IQUERY", opcode(1), Code(NOTIMP)),
        ("STATUS", opcode(2), Code(NOTIMP)),
        ("NOTIFY", opcode(4), Code(NOTIMP)),
        ("UPDATE", opcode(5), Code(NOTIMP)),
        ("opcode 15", opcode(15), Code(NOTIMP)),
        (
            "EDNS with an option longer than itself",
            opt(&[0, 4, 0, 10, 0xff, 0xff]),
            Code(FORMERR),
        ),
        ("EDNS that is cut", opt(&[0xff, 0xff]), Code(FORMERR)),
        (
            "a transfer of the zone",
            message(
                0x0100,
                one_question,
                &[&plain[..], &[0, 252, 0, 1]].concat(),
            ),
            Code(NOTIMP),
        ),
        (
            "another class",
            message(0x0100, one_question, &[&plain[..], &[0, 1, 0, 3]].concat()),
            Code(REFUSED),
        ),
    ]
}

fn with_id(mut packet: Vec<u8>, id: u16) -> Vec<u8> {
    let len = packet.len().min(2);
    packet[..len].copy_from_slice(&id.to_be_bytes()[..len]);
    packet
}

/// A UDP client that gives each message an id of its own.
struct Client {
    socket: UdpSocket,
    next: u16,
}

impl Client {
    fn connect(server: SocketAddr) -> Self {
        let socket = UdpSocket::bind("127.0.0.1:0").expect("a socket");
        socket.connect(server).expect("an address");
        socket.set_read_timeout(Some(TIMEOUT)).expect("a time");
        Self { socket, next: 1 }
    }

    fn send(&mut self, packet: Vec<u8>) -> u16 {
        let id = self.next;
        self.next = self.next.wrapping_add(1);
        self.socket.send(&with_id(packet, id)).expect("sent");
        id
    }

    /// Sends a valid query, and returns the responses that arrive before the response to that query. They belong to earlier
    /// messages, because datagrams from one socket are answered in order.
    #[track_caller]
    fn answers_until_valid(&mut self, what: &str) -> Vec<Vec<u8>> {
        let id = self.send(valid_query());
        let mut others = Vec::new();
        let mut buffer = [0; 65_535];
        loop {
            let len = self.socket.recv(&mut buffer);
            let len = len.unwrap_or_else(|error| panic!("after {what}, no answer: {error}"));
            let answer = buffer[..len].to_vec();
            assert!(len >= 12 && answer[2] & 0x80 != 0, "{what}: {answer:?}");
            if answer[..2] == id.to_be_bytes() {
                assert_eq!(answer[3] & 0x0f, 0, "after {what}");
                assert_eq!(answer[7], 1, "after {what}: one address");
                return others;
            }
            others.push(answer);
        }
    }
}

/// Sends a message over TCP. Returns the answer, or `None` when the server closes the connection.
fn over_tcp(server: SocketAddr, packet: &[u8]) -> Option<Vec<u8>> {
    let mut stream = TcpStream::connect(server).expect("a connection");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a time");
    let len = u16::try_from(packet.len()).expect("short");
    let framed = [&len.to_be_bytes()[..], packet].concat();
    stream.write_all(&framed).expect("sent");
    answer(&mut stream)
}

fn answer(stream: &mut TcpStream) -> Option<Vec<u8>> {
    let mut len = [0; 2];
    match stream.read_exact(&mut len) {
        Ok(()) => {}
        Err(error)
            if matches!(
                error.kind(),
                ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset
            ) =>
        {
            return None;
        }
        Err(error) => panic!("no answer: {error}"),
    }
    let mut answer = vec![0; u16::from_be_bytes(len).into()];
    stream.read_exact(&mut answer).expect("a whole answer");
    Some(answer)
}

fn outcome(answer: Option<&Vec<u8>>) -> Answer {
    answer.map_or(Nothing, |answer| Code(answer[3] & 0x0f))
}

/// Starts one agent, and returns it with the address of its DNS server.
fn server() -> (Cluster, SocketAddr) {
    let mut cluster = Cluster::new();
    cluster["A"].start(&["-dev"]);
    cluster["A"].wait_until_up();
    let server = cluster.block.socket(1, 8600);
    eventually("the node has a name", || {
        match over_tcp(server, &valid_query()) {
            Some(answer) if answer[7] == 1 => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    (cluster, server)
}

#[test]
fn malformed_messages_are_refused_or_dropped_and_the_next_query_is_answered() {
    let (cluster, server) = server();
    let mut client = Client::connect(server);
    for (what, packet, wanted) in malformed_messages() {
        let id = client.send(packet.clone());
        let others = client.answers_until_valid(what);
        assert!(others.len() <= 1, "{what}: {others:?}");
        assert_eq!(outcome(others.first()), wanted, "{what} over UDP");
        for answer in &others {
            assert_eq!(
                answer[..2],
                id.to_be_bytes(),
                "{what}: the answer has another id"
            );
        }
        let answer = over_tcp(server, &packet);
        assert_eq!(outcome(answer.as_ref()), wanted, "{what} over TCP");
        assert_eq!(
            outcome(over_tcp(server, &valid_query()).as_ref()),
            Code(0),
            "after {what}"
        );
    }
    assert!(cluster["A"].is_running());
    assert_eq!(cluster["A"].count("panicked"), 0);
}

#[test]
fn incomplete_messages_over_tcp_do_not_affect_later_queries() {
    let (cluster, server) = server();
    for half in [
        &[0][..],
        &[0, 0],
        &[0, 40],
        &[0xff, 0xff, 1, 2, 3],
        &[0, 12, 0x42],
    ] {
        let mut stream = TcpStream::connect(server).expect("a connection");
        stream.write_all(half).expect("sent");
        stream.shutdown(std::net::Shutdown::Write).expect("open");
        stream.set_read_timeout(Some(TIMEOUT)).expect("a time");
        assert_eq!(answer(&mut stream), None, "{half:?}");
    }
    // A query that arrives byte by byte, and two queries at once, are answered like others.
    let mut stream = TcpStream::connect(server).expect("a connection");
    stream.set_nodelay(true).expect("an option");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a time");
    let framed = [
        &[0, u8::try_from(valid_query().len()).expect("short")][..],
        &valid_query(),
    ]
    .concat();
    for byte in &framed {
        stream.write_all(&[*byte]).expect("sent");
    }
    assert_eq!(outcome(answer(&mut stream).as_ref()), Code(0));
    stream.write_all(&framed.repeat(2)).expect("sent");
    for _ in 0..2 {
        assert_eq!(outcome(answer(&mut stream).as_ref()), Code(0));
    }
    assert!(cluster["A"].is_running());
}

/// Idle connections use slots only until their timeout, and never affect queries over UDP.
#[test]
#[ignore = "make test-all"]
fn tcp_connections_over_the_limit_are_closed_at_once() {
    // Must match the limit in the DNS server.
    const CONNECTIONS_MAX: usize = 1024;
    let (cluster, server) = server();
    let connect = || {
        let stream = TcpStream::connect(server).expect("a connection");
        stream.set_read_timeout(Some(TIMEOUT)).expect("a time");
        stream
    };
    let ask = |stream: &mut TcpStream| {
        let len = u8::try_from(valid_query().len()).expect("short");
        // If the server has closed the connection, this write or the read below fails.
        let _ = stream.write_all(&[&[0, len][..], &valid_query()].concat());
        answer(stream)
    };
    let mut idle: Vec<_> = (0..CONNECTIONS_MAX).map(|_| connect()).collect();
    assert_eq!(
        ask(&mut connect()),
        None,
        "one more connection must be closed"
    );
    Client::connect(server).answers_until_valid("idle connections");
    // Idle connections are closed after a while, the oldest first.
    assert_eq!(answer(&mut idle[0]), None);
    eventually("there are free slots again", || {
        ask(&mut connect()).map(drop).ok_or("no answer")
    });
    assert!(cluster["A"].is_running());
}

/// Sends all kinds of messages with bytes changed, removed and added.
#[test]
fn agent_survives_thousands_of_mutated_messages() {
    const ROUNDS: usize = 100;
    // A batch of this size fits into a socket buffer.
    const BATCH: usize = 30;
    let (cluster, server) = server();
    let seed = seed();
    println!("SEED={seed}");
    let mut random = Random::new(seed);
    let mut client = Client::connect(server);
    let mut templates: Vec<_> = malformed_messages()
        .into_iter()
        .map(|(_, packet, _)| packet)
        .collect();
    templates.push(valid_query());
    for _ in 0..ROUNDS {
        let mut last = Vec::new();
        for _ in 0..BATCH {
            let mut packet = random.pick(&templates).clone();
            for _ in 0..=random.below(4) {
                let at = random.below(packet.len() as u64 + 1) as usize;
                let byte = random.below(256) as u8;
                match random.below(3) {
                    0 => packet.truncate(at),
                    1 => packet.insert(at, byte),
                    _ => packet.iter_mut().skip(at).take(1).for_each(|of| *of = byte),
                }
            }
            client.send(packet.clone());
            last = packet;
        }
        let others = client.answers_until_valid("broken messages");
        assert!(others.len() <= BATCH, "more answers than messages");
        over_tcp(server, &last);
    }
    assert_eq!(outcome(over_tcp(server, &valid_query()).as_ref()), Code(0));
    assert!(cluster["A"].is_running());
    assert_eq!(cluster["A"].count("panicked"), 0);
}
