//! Encodes responses within their size limit. Pure.

use hickory_proto::ProtoError;
use hickory_proto::op::{Edns, Message, MessageType, Metadata, Query, ResponseCode};
use hickory_proto::rr::Record;
use hickory_proto::rr::rdata::opt::{ClientSubnet, EdnsCode, EdnsOption};

use super::answer::{Content, Group};
use super::records::Writer;

/// Offset of the four counts in the header of a message.
const COUNTS_OFFSET: usize = 4;

/// Maximum size of a datagram that this server accepts (as advertised with EDNS) or relays from a recursor. Larger ones would
/// enable amplification attacks with names that an attacker controls.
pub(super) const DATAGRAM_MAX: u16 = 4096;

/// Maximum size of a datagram with this server's own answer. Source: Consul, which leaves room for the largest IP header.
const ANSWER_DATAGRAM_MAX: u16 = u16::MAX - 68;

/// Maximum size of a datagram to a client without EDNS.
const DATAGRAM_DEFAULT: usize = 512;

/// Limits of a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Limits {
    /// Maximum number of bytes.
    pub(super) bytes: usize,
    /// Maximum number of answer groups.
    pub(super) answers: usize,
    /// Whether the TC flag is set if answers are omitted.
    pub(super) report_truncation: bool,
    /// Whether names are compressed.
    pub(super) compress: bool,
}

impl Limits {
    /// Limits of a datagram, depending on the client's EDNS options.
    pub(super) fn datagram(edns: Option<&Edns>, answers: usize) -> Self {
        let (bytes, answers) = match edns {
            Some(edns) => (
                usize::from(edns.max_payload().min(ANSWER_DATAGRAM_MAX)).max(DATAGRAM_DEFAULT),
                usize::MAX,
            ),
            None => (DATAGRAM_DEFAULT, answers),
        };
        Self {
            bytes,
            answers,
            report_truncation: false,
            compress: true,
        }
    }

    /// Limits of a TCP connection.
    pub(super) fn stream() -> Self {
        Self {
            bytes: usize::from(u16::MAX),
            answers: usize::MAX,
            report_truncation: false,
            compress: true,
        }
    }
}

/// The parts of a response besides its content.
#[derive(Clone, Copy)]
pub(super) struct Head<'a> {
    /// Id and flags.
    pub(super) metadata: Metadata,
    /// The question from the query.
    pub(super) question: Option<&'a Query>,
    /// Whether the client supports EDNS.
    pub(super) edns: bool,
    /// The client subnet of the query (RFC 7871). Its scope tells resolvers for which clients the response is valid.
    pub(super) subnet: Option<ClientSubnet>,
}

/// Creates the head of the response to a query.
pub(super) fn head(request: &Message) -> Head<'_> {
    let mut metadata = Metadata::new(
        request.metadata.id,
        MessageType::Response,
        request.metadata.op_code,
    );
    metadata.recursion_desired = request.metadata.recursion_desired;
    let edns = request.edns.as_ref();
    let subnet = match edns.and_then(|edns| edns.option(EdnsCode::Subnet)) {
        Some(EdnsOption::Subnet(of)) => {
            // Scope 0 means valid for all clients. The caller narrows it if the answer depends on the client.
            Some(ClientSubnet::new(of.addr(), of.source_prefix(), 0))
        }
        _ => None,
    };
    Head {
        metadata,
        question: request.queries.first(),
        edns: edns.is_some(),
        subnet,
    }
}

/// Encodes a response with as many groups as fit.
///
/// # Errors
/// When even the question does not fit.
pub(super) fn encode(
    head: &Head<'_>,
    content: &Content,
    limits: Limits,
) -> Result<Vec<u8>, ProtoError> {
    let max = content.groups.len().min(limits.answers);
    let fitting = |count, additionals| {
        let bytes = encode_first(head, content, limits, count, additionals).ok()?;
        (bytes.len() <= limits.bytes).then_some(bytes)
    };
    if let Some(bytes) = fitting(max, true) {
        return Ok(bytes);
    }

    // Binary search for the largest number that fits: `fits` groups do, `too_many` do not.
    let mut fits = 0;
    let mut too_many = max;
    let mut best = None;
    while too_many - fits > 1 {
        let middle = fits.midpoint(too_many);
        match fitting(middle, true) {
            Some(bytes) => (fits, best) = (middle, Some(bytes)),
            None => too_many = middle,
        }
    }

    // If no whole group fits, drop the first group's additional records, or else send only some of its answers.
    if let Some(bytes) = best.or_else(|| fitting(1, false)) {
        return Ok(bytes);
    }

    if let Some(first) = content.groups.first()
        && first.answers.len() + content.authorities.len() > 1
    {
        let alone = |record: &Record| Group {
            answers: vec![record.clone()],
            additionals: Vec::new(),
        };
        let parts = Content {
            groups: first.answers.iter().map(alone).collect(),
            ..Content::without_records(content.code)
        };
        return encode(
            head,
            &parts,
            Limits {
                answers: usize::MAX,
                ..limits
            },
        );
    }

    // Always set the TC flag here. Without it, the response would mean that the name has no such records.
    encode_first(
        head,
        content,
        Limits {
            report_truncation: true,
            ..limits
        },
        0,
        true,
    )
}

/// Encodes a response with the first `count` groups of its content, regardless of its length.
///
/// # Errors
/// When it exceeds the maximum length of any response.
pub(super) fn encode_first(
    head: &Head<'_>,
    content: &Content,
    limits: Limits,
    count: usize,
    additionals: bool,
) -> Result<Vec<u8>, ProtoError> {
    let groups = &content.groups[..count.min(content.groups.len())];
    let answers = groups.iter().flat_map(|group| &group.answers);
    let with_additionals = if additionals { groups } else { &[] };
    let additionals = with_additionals.iter().flat_map(|group| &group.additionals);

    let mut message = Message::new(
        head.metadata.id,
        MessageType::Response,
        head.metadata.op_code,
    );
    message.metadata = head.metadata;
    message.metadata.response_code = content.code;
    message.metadata.truncation = limits.report_truncation && count < content.groups.len();
    let mut header = message.to_vec()?;
    header.truncate(COUNTS_OFFSET);
    let mut writer = Writer::new(header, limits.compress);

    let counts = [
        usize::from(head.question.is_some()),
        answers.clone().count(),
        content.authorities.len(),
        additionals.clone().count() + usize::from(head.edns),
    ];
    // A count can overflow only in a message that is rejected as too long below.
    writer.numbers(&counts.map(|count| count as u16));

    if let Some(question) = head.question {
        writer.name(question.name());
        writer.numbers(&[question.query_type().into(), question.query_class().into()]);
    }
    for record in answers.chain(&content.authorities).chain(additionals) {
        writer.record(record)?;
        if writer.len() > usize::from(u16::MAX) {
            return Err(ProtoError::MaxBufferSizeExceeded(writer.len()));
        }
    }

    if head.edns {
        let mut edns = Edns::new();
        edns.set_max_payload(DATAGRAM_MAX).set_version(0);
        edns.set_rcode_high(content.code.high());
        if let Some(subnet) = head.subnet {
            edns.options_mut().insert(EdnsOption::Subnet(subnet));
        }
        writer.uncompressed(&Record::from(&edns))?;
    }
    Ok(writer.finish())
}

/// A response without records.
pub(super) fn refuse(head: &Head<'_>, code: ResponseCode) -> Result<Vec<u8>, ProtoError> {
    encode(head, &Content::without_records(code), Limits::stream())
}

#[cfg(test)]
mod tests {
    use hickory_proto::rr::rdata::{A, SRV};
    use hickory_proto::rr::{Name, RData, RecordType};

    use super::*;

    fn request(payload: Option<u16>) -> Message {
        let mut request = Message::query();
        request.add_query(Query::query(
            Name::from_ascii("web.service.consul.").unwrap(),
            RecordType::A,
        ));
        if let Some(payload) = payload {
            let mut edns = Edns::new();
            edns.set_max_payload(payload);
            request.set_edns(edns);
        }
        request
    }

    fn content(answers: u8) -> Content {
        let name = Name::from_ascii("web.service.consul.").unwrap();
        let record = |n| Record::from_rdata(name.clone(), 0, RData::A(A::new(10, 0, 0, n)));
        let group = |n| Group {
            answers: vec![record(n)],
            additionals: vec![record(n)],
        };
        Content {
            groups: (0..answers).map(group).collect(),
            ..Content::without_records(ResponseCode::NoError)
        }
    }

    fn decode(bytes: &[u8]) -> (usize, usize, bool) {
        let message = Message::from_vec(bytes).unwrap();
        let answers = message.answers.len();
        let additionals = message.additionals.len();
        (answers, additionals, message.metadata.truncation)
    }

    #[test]
    fn truncation_drops_an_answer_together_with_its_additional_records() {
        let request = request(None);
        let head = head(&request);
        let datagram = |bytes, answers| Limits {
            bytes,
            answers,
            report_truncation: true,
            compress: true,
        };
        let encoded = encode(&head, &content(9), datagram(512, 3)).unwrap();
        assert_eq!(decode(&encoded), (3, 3, true));
        let whole = encode(&head, &content(9), datagram(512, 100)).unwrap();
        assert_eq!(decode(&whole), (9, 9, false));
        for bytes in 30..whole.len() {
            let encoded = encode(&head, &content(9), datagram(bytes, 100)).unwrap();
            let (answers, additionals, marked) = decode(&encoded);
            assert!(encoded.len() <= bytes.max(37), "{bytes}");
            assert!(
                answers == additionals || (answers, additionals) == (1, 0),
                "{bytes}"
            );
            assert!(marked || answers == 9, "{bytes}");
            // No more would fit: a group takes 32 bytes.
            assert!(answers == 0 || encoded.len() + 32 > bytes, "{bytes}");
        }
    }

    #[test]
    fn truncated_answer_keeps_some_records_or_sets_the_tc_flag() {
        let request = request(None);
        let mut content = content(1);
        content.groups[0].answers = vec![content.groups[0].answers[0].clone(); 40];
        for (bytes, wanted) in [(512, (29, 0, false)), (40, (0, 0, true))] {
            let limits = Limits {
                bytes,
                ..Limits::datagram(None, 3)
            };
            assert_eq!(
                decode(&encode(&head(&request), &content, limits).unwrap()),
                wanted
            );
        }
    }

    #[test]
    fn response_over_tcp_has_the_additional_records_of_all_its_answers() {
        let request = request(None);
        let group = content(1).groups.remove(0);
        let content = Content {
            groups: vec![group; 3000],
            ..content(0)
        };
        let encoded = encode(&head(&request), &content, Limits::stream()).unwrap();
        let (answers, additionals, marked) = decode(&encoded);
        assert_eq!((additionals, marked), (answers, false));
        assert!(encoded.len() > 65_000);
    }

    #[test]
    fn all_names_of_a_large_answer_are_compressed() {
        let name = |text: &str| Name::from_ascii(text).unwrap();
        let group = |number| {
            let target = name(&format!("host-{number}.node.dc1.consul."));
            let srv = RData::SRV(SRV::new(1, 1, 80, target.clone()));
            Group {
                answers: vec![Record::from_rdata(name("web.service.consul."), 0, srv)],
                additionals: vec![Record::from_rdata(target, 0, RData::A(A::new(10, 0, 0, 1)))],
            }
        };
        let content = Content {
            groups: (0..900).map(group).collect(),
            ..content(0)
        };
        let request = request(None);
        let encoded = encode(&head(&request), &content, Limits::stream()).unwrap();
        let message = Message::from_vec(&encoded).unwrap();
        let records = message.answers.into_iter().zip(message.additionals);
        let groups = records.map(|(answer, additional)| Group {
            answers: vec![answer],
            additionals: vec![additional],
        });
        assert!(groups.eq(content.groups));
    }

    #[test]
    fn edns_sets_the_size_limit_and_lifts_the_limit_on_the_number_of_answers() {
        for (payload, wanted) in [
            (None, (512, 3)),
            (Some(100), (512, usize::MAX)),
            (Some(8192), (8192, usize::MAX)),
            (Some(u16::MAX), (65_467, usize::MAX)),
        ] {
            let request = request(payload);
            let limits = Limits::datagram(request.edns.as_ref(), 3);
            assert_eq!((limits.bytes, limits.answers), wanted);
        }
        let request = request(Some(1232));
        let limits = Limits::datagram(request.edns.as_ref(), 3);
        assert_eq!(limits.bytes, 1232);
        let bytes = encode(&head(&request), &content(1), limits).unwrap();
        let edns = Message::from_vec(&bytes).unwrap().edns.unwrap();
        assert_eq!(edns.max_payload(), DATAGRAM_MAX);
    }

    #[test]
    fn name_compression_can_be_disabled() {
        let request = request(None);
        let long = |compress| {
            let limits = Limits {
                compress,
                ..Limits::stream()
            };
            encode(&head(&request), &content(3), limits).unwrap().len()
        };
        assert!(long(false) > long(true));
    }
}
