use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use foca::{Codec as _, Header, Member, Message, State};
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;

use super::super::foca_codec::Codec;
use super::super::metadata::SharedMetadata;
use super::*;

fn identities() -> impl Strategy<Value = Identity> {
    let addresses = (any::<std::net::IpAddr>(), any::<u16>());
    let names = proptest::string::string_regex("[a-zA-Zé.-]{1,60}").unwrap();
    (any::<u128>(), names, addresses, any::<u64>()).prop_map(|(id, name, addr, generation)| {
        Identity::new(Uuid::from_u128(id), &name, addr.into(), generation)
    })
}

fn members() -> impl Strategy<Value = Member<Identity>> {
    let states = prop_oneof![Just(State::Alive), Just(State::Suspect), Just(State::Down)];
    (identities(), any::<u16>(), states).prop_map(|(id, inc, state)| Member::new(id, inc, state))
}

fn intents() -> impl Strategy<Value = Intent> {
    (1_u8..=4).prop_map(|byte| Intent::decode(byte).unwrap())
}

fn records() -> impl Strategy<Value = Record> {
    let tags = btree_map("[a-z_]{0,20}", "\\PC{0,40}", 0..8);
    (any::<u64>(), any::<u64>(), tags).prop_map(|(generation, version, tags)| Record {
        generation,
        version,
        tags: tags.into_iter().collect(),
    })
}

fn entries() -> impl Strategy<Value = Entry> {
    let intent = proptest::option::of((any::<u64>(), intents()));
    let record = proptest::option::of(records());
    (members(), any::<u64>(), intent, record).prop_map(|(member, down, intent, record)| Entry {
        member,
        down_for: Duration::from_millis(down),
        intent,
        record,
    })
}

fn exchanges() -> impl Strategy<Value = Exchange> {
    let hello = (
        any::<u64>(),
        identities(),
        proptest::option::of(any::<u128>()),
        "[a-z0-9-]{0,20}",
    );
    let events = (any::<u64>(), vec(user_events(), 0..4));
    let digest = (any::<u64>(), any::<u64>());
    let digest = digest.prop_map(|(states, events)| Digest { states, events });
    let rest = (events, proptest::option::of(digest));
    (hello, vec(entries(), 0..6), rest).prop_map(|(hello, entries, rest)| {
        let ((event_clock, events), digest) = rest;
        let (instance, identity, to, datacenter) = hello;
        Exchange {
            hello: Hello {
                instance,
                identity,
                to: to.map(Uuid::from_u128),
                datacenter,
            },
            entries,
            event_clock,
            events,
            digest,
            paging: None,
            summary: digest
                .filter(|digest| digest.states % 2 == 0)
                .map(|digest| Summary {
                    voters: digest.states as u32,
                    last_index: digest.events,
                    age: Duration::from_secs(event_clock),
                }),
        }
    })
}

fn coordinates() -> impl Strategy<Value = Coordinate> {
    let numbers = proptest::array::uniform11(-1e3..1e3_f64);
    numbers.prop_map(|numbers| Coordinate::from_numbers(numbers).unwrap())
}

fn user_events() -> impl Strategy<Value = UserEvent> {
    let texts = ("[a-z]{1,20}", "\\PC{0,9}", "\\PC{0,9}", "\\PC{0,9}");
    let rest = (any::<u128>(), any::<u64>(), vec(any::<u8>(), 0..100));
    (rest, texts).prop_map(
        |((id, ltime, payload), (name, node, service, tag))| UserEvent {
            id: Uuid::from_u128(id),
            ltime,
            name,
            payload: payload.into(),
            node,
            service,
            tag,
        },
    )
}

fn items() -> impl Strategy<Value = Item> {
    let id = any::<u128>().prop_map(Uuid::from_u128);
    prop_oneof![
        (id.clone(), records()).prop_map(|(id, record)| Item::Record(id, record)),
        (id.clone(), any::<u64>(), any::<u64>()).prop_map(|(id, g, v)| Item::Notice(id, g, v)),
        (id, any::<u64>(), intents()).prop_map(|(id, g, intent)| Item::Intent(id, g, intent)),
        user_events().prop_map(Item::User),
        coordinates().prop_map(Item::Coordinate),
    ]
}

fn messages() -> impl Strategy<Value = Message<Identity>> {
    let with_number = |make: fn(u8) -> Message<Identity>| any::<u8>().prop_map(make);
    let with_both =
        |make: fn((Identity, u8)) -> Message<Identity>| (identities(), any::<u8>()).prop_map(make);
    prop_oneof![
        with_number(Message::Ping),
        with_number(Message::Ack),
        with_both(|(target, probe_number)| Message::PingReq {
            target,
            probe_number
        }),
        with_both(|(origin, probe_number)| Message::IndirectPing {
            origin,
            probe_number
        }),
        with_both(|(target, probe_number)| Message::IndirectAck {
            target,
            probe_number
        }),
        with_both(|(origin, probe_number)| Message::ForwardedAck {
            origin,
            probe_number
        }),
        Just(Message::Announce),
        Just(Message::Feed),
        Just(Message::Gossip),
        Just(Message::Broadcast),
        Just(Message::TurnUndead),
    ]
}

fn codec() -> Codec {
    let bind = ([127, 0, 0, 1], 1).into();
    Codec {
        settings: Arc::new(crate::Settings {
            // The tests draw any address.
            allowed_cidrs: vec!["0.0.0.0/0".parse().unwrap(), "::/0".parse().unwrap()],
            ..crate::Settings::lan("a".to_owned(), Uuid::nil(), bind, "snapshot".into())
        }),
        sender: None,
        incarnation: Arc::new(AtomicU16::new(0)),
        metadata: SharedMetadata::new(super::super::metadata::MemberMetadata::new(Uuid::nil())),
    }
}

proptest! {
    #[test]
    fn exchanges_round_trip(exchange in exchanges()) {
        prop_assert_eq!(Exchange::decode(&exchange.encode()), Ok(exchange));
    }

    #[test]
    fn truncated_exchange_is_an_error(exchange in exchanges(), cut in any::<prop::sample::Index>()) {
        let bytes = exchange.encode();
        // The digest and the summary at the end are optional.
        let decoded = Exchange::decode(&bytes[..cut.index(bytes.len())]);
        prop_assert!(decoded.map_or(true, |found| found.summary.is_none() && found != exchange));
    }

    #[test]
    fn items_round_trip(item in items()) {
        prop_assert_eq!(Item::decode(&item.encode()), Ok(Some(item)));
    }

    #[test]
    fn header_round_trips_and_the_codec_remembers_the_senders_incarnation(
        src in identities(),
        src_incarnation in any::<u16>(),
        dst in identities(),
        message in messages(),
    ) {
        let header = Header { src, src_incarnation, dst, message };
        let mut codec = codec();
        let mut bytes = Vec::new();
        codec.encode_header(&header, &mut bytes).unwrap();
        prop_assert_eq!(codec.incarnation.load(Ordering::Relaxed), src_incarnation);
        bytes.extend_from_slice(b"rest");
        let mut rest = &bytes[..];
        prop_assert_eq!(codec.decode_header(&mut rest), Ok(header));
        prop_assert_eq!(rest, b"rest");
    }

    #[test]
    fn member_is_encoded_completely_or_not_at_all(member in members(), capacity in 0_usize..120) {
        let mut codec = codec();
        let mut bytes = Vec::new();
        match codec.encode_member(&member, (&mut bytes).limit(capacity)) {
            Ok(()) => prop_assert_eq!(codec.decode_member(&mut &bytes[..]), Ok(member)),
            Err(e) => {
                prop_assert_eq!(e, DecodeError::Full);
                prop_assert!(bytes.is_empty());
            }
        }
    }

    #[test]
    fn decoding_random_bytes_never_panics(bytes in vec(any::<u8>(), 0..300)) {
        let _ = Exchange::decode(&bytes);
        let _ = Item::decode(&bytes);
        let _ = decode_datagram(&bytes);
        let _ = codec().decode_header(&mut &bytes[..]);
        let _ = codec().decode_member(&mut &bytes[..]);
    }

    #[test]
    fn decoding_a_damaged_exchange_never_panics(
        exchange in exchanges(),
        at in any::<prop::sample::Index>(),
        byte in any::<u8>(),
    ) {
        let mut bytes = exchange.encode();
        let at = at.index(bytes.len());
        bytes[at] = byte;
        let _ = Exchange::decode(&bytes);
    }

    #[test]
    fn datagrams_round_trip(bytes in vec(any::<u8>(), 0..100)) {
        let datagram = encode_datagram(&bytes);
        prop_assert_eq!(decode_datagram(&datagram), Ok(&bytes[..]));
    }
}

/// Members of the previous release send and expect these bytes.
#[test]
fn messages_keep_their_wire_format() {
    let tags = Tags::from([("dc", "dc1"), ("port", "8300")]);
    let record = Record {
        generation: 1,
        version: 2,
        tags,
    };
    let item = Item::Record(Uuid::from_bytes([7; 16]), record);
    let parts: [&[u8]; 6] = [
        &[1],
        &[7; 16],
        &[0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 2],
        b"\x00\x02",
        b"\x02dc\x00\x03dc1",
        b"\x04port\x00\x048300",
    ];
    assert_eq!(item.encode(), parts.concat());
    let frame = encode_frame(FrameKind::Join, b"x").unwrap();
    assert_eq!(frame, b"\xC7gsp\x01\x01\x00\x00\x00\x01x");
    assert_eq!(encode_datagram(b"x"), b"\xC7\x5E\x01x");
}

#[test]
fn frame_header_has_kind_and_length() {
    let frame = encode_frame(FrameKind::Sync, b"payload").unwrap();
    let head = frame[..FRAME_HEAD].try_into().unwrap();
    assert_eq!(decode_frame_head(head), Ok((FrameKind::Sync, 7)));
}

#[test]
fn invalid_frame_headers_are_refused() {
    let good = encode_frame(FrameKind::Join, b"").unwrap();
    let altered = |at: usize, byte: u8| {
        let mut head: [u8; FRAME_HEAD] = good[..].try_into().unwrap();
        head[at] = byte;
        decode_frame_head(&head)
    };
    assert_eq!(decode_frame_head(b"HTTP/1.1 4"), Err(DecodeError::Magic));
    assert_eq!(altered(4, 9), Err(DecodeError::Version(9)));
    assert_eq!(altered(5, 77), Err(DecodeError::Invalid("frame kind")));
    assert_eq!(altered(6, 0xFF), Err(DecodeError::TooLong("frame")));
}

#[test]
fn huge_announced_entry_count_causes_no_allocation() {
    let exchange = Exchange {
        hello: Hello {
            instance: 1,
            identity: Identity::new(Uuid::nil(), "A", "127.0.0.1:1".parse().unwrap(), 1),
            to: None,
            datacenter: String::new(),
        },
        entries: Vec::new(),
        event_clock: 7,
        summary: None,
        paging: None,
        events: Vec::new(),
        digest: None,
    };
    let bytes = exchange.encode();
    // Corrupt the event count first, then the entry count.
    for end in [bytes.len(), bytes.len() - 12] {
        let mut cut = bytes[..end].to_vec();
        cut[end - 4..].copy_from_slice(&u32::MAX.to_be_bytes());
        assert_eq!(Exchange::decode(&cut), Err(DecodeError::Truncated));
    }
}

#[test]
fn unknown_items_and_trailing_fields_are_skipped() {
    assert_eq!(Item::decode(&[200, 1, 2]), Ok(None));
    let mut longer = Item::Notice(Uuid::nil(), 1, 2).encode();
    longer.push(9);
    assert_eq!(
        Item::decode(&longer),
        Ok(Some(Item::Notice(Uuid::nil(), 1, 2)))
    );
}

#[test]
fn tags_fit_rejects_tags_beyond_the_size_and_count_limits() {
    let tags = |name: usize, value: usize| Tags::from([("n".repeat(name), "v".repeat(value))]);
    assert!(tags_fit(&tags(255, 20_000)));
    assert!(!tags_fit(&tags(256, 1)));
    assert!(!tags_fit(&tags(1, RECORD_MAX)));
    let many = (0..=TAGS_MAX).map(|n| (n.to_string(), String::new()));
    assert!(!tags_fit(&many.collect()));
}

/// Describes the outcome of decoding a value.
fn outcome<T, E: std::fmt::Display>(kind: &str, result: std::result::Result<T, E>) -> String {
    match result {
        Ok(_) => format!("{kind}: ok"),
        Err(error) => format!("{kind}: {error}"),
    }
}

#[test]
fn decoding_a_mutated_datagram_never_panics() {
    let src = Identity::new(
        uuid::Uuid::from_u128(1),
        "A",
        "127.0.0.1:8301".parse().unwrap(),
        3,
    );
    let header = Header {
        src: src.clone(),
        src_incarnation: 1,
        dst: src,
        message: Message::Gossip,
    };
    let mut plain = Vec::new();
    codec().encode_header(&header, &mut plain).unwrap();
    agent_testing::fuzz::run("gossip-datagram", &[encode_datagram(&plain)], |bytes| {
        let plain = match decode_datagram(bytes) {
            Ok(plain) => plain,
            Err(error) => return error.to_string(),
        };
        let mut codec = codec();
        let mut rest = plain;
        let header = outcome("header", codec.decode_header(&mut rest));
        let member = outcome("member", codec.decode_member(&mut rest));
        let item = match Item::decode(plain) {
            Ok(item) => format!("item: {}", item.is_some()),
            Err(error) => error.to_string(),
        };
        format!("{header}, {member}, {item}")
    });
}

#[test]
fn decoding_a_mutated_exchange_frame_never_panics() {
    use proptest::strategy::{Strategy as _, ValueTree as _};
    let mut runner = proptest::test_runner::TestRunner::deterministic();
    let seeds = (0..4).map(|_| {
        let tree = exchanges().new_tree(&mut runner).unwrap();
        tree.current().encode()
    });
    agent_testing::fuzz::run("gossip-exchange", &seeds.collect::<Vec<_>>(), |bytes| {
        if let Some(head) = bytes.first_chunk() {
            let _ = decode_frame_head(head);
        }
        outcome("exchange", Exchange::decode(bytes))
    });
}

proptest! {
    #[test]
    fn paging_field_is_appended_to_the_message(exchange in exchanges(), hashes in vec(any::<u64>(), 0..4)) {
        let page = Page { first: Uuid::nil(), last: Uuid::max(), hashes };
        for paging in [Paging::Offer, Paging::Partial, Paging::Page(page)] {
            let paged = exchange.clone().with_paging(paging);
            let plain = Exchange { paging: None, ..paged.clone() };
            prop_assert!(paged.encode().starts_with(&plain.encode()));
            prop_assert_eq!(Exchange::decode(&paged.encode()), Ok(paged));
        }
    }
}

#[test]
fn an_update_about_a_member_outside_of_the_allowed_networks_is_dropped() {
    let at = |network: u8| {
        Identity::new(
            Uuid::from_u128(network.into()),
            "b",
            ([127, network, 0, 1], 1).into(),
            1,
        )
    };
    let mut codec = codec();
    Arc::make_mut(&mut codec.settings).allowed_cidrs = vec!["127.0.0.0/14".parse().unwrap()];
    codec.sender = Some(at(1));
    for (sent, applied) in [(2, 2), (9, 1)] {
        let mut bytes = Vec::new();
        wire::put_member(&mut bytes, &Member::alive(at(sent)));
        assert_eq!(
            codec.decode_member(&bytes[..]),
            Ok(Member::alive(at(applied)))
        );
    }
}
