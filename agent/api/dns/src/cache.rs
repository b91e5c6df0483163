//! Cache of encoded answers to A, AAAA and SRV queries. Pure.
//!
//! A service's instances are queried far more often than they change, and each answer lists them in another random
//! order. The records of one instance do not refer to those of another, so they can be shuffled as blocks of bytes
//! without encoding the answer again. The caller checks whether a cached answer is still valid.

use std::collections::HashMap;
use std::sync::Arc;

use hickory_proto::op::Query as Question;
use hickory_proto::rr::{RData, Record, RecordType};

use super::answer::{Basis, Content, Group};
use super::records::{OFFSET_MAX, POINTER, Writer};
use super::size::{Head, Limits, encode_first};

/// Largest size of the cache in bytes, questions included. When it is full, all entries are dropped: frequent questions
/// are soon cached again.
const BYTES_MAX: usize = 1 << 20;

/// Estimated overhead of an entry in bytes.
const ENTRY_OVERHEAD_BYTES: usize = 256;

/// Maximum size of a cached question in bytes. A question with a maximum-length name and EDNS takes 286.
pub(super) const QUESTION_MAX: usize = 320;

/// Offsets in the header of a message (RFC 1035, section 4.1.1), and the offset of the question that follows it.
const FLAGS_OFFSET: usize = 2;
const ANSWER_COUNT_OFFSET: usize = 6;
const ADDITIONAL_COUNT_OFFSET: usize = 10;
const QUESTION_OFFSET: u16 = 12;

/// The TC (truncated) flag in the byte at [`FLAGS_OFFSET`].
const TRUNCATED: u8 = 0x02;

/// Offset of the target in an SRV record whose name is a pointer.
const SRV_TARGET_OFFSET: usize = 18;

/// An encoded answer whose records can be put into a new order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ShuffledAnswer {
    /// The header and the question.
    start: Vec<u8>,
    /// The encoded records of all instances.
    records: Vec<u8>,
    /// The instances, in the order of the last answer.
    instances: Vec<Instance>,
    /// The EDNS record, if the client supports EDNS.
    end: Vec<u8>,
    limits: Limits,
}

/// The position of one instance's records in [`ShuffledAnswer::records`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Instance {
    offset: u32,
    answer_len: u16,
    /// Length of the address record for an SRV target, which is stored after the answer record. 0 for other answers.
    additional_len: u16,
}

impl Instance {
    fn len(self) -> usize {
        usize::from(self.answer_len) + usize::from(self.additional_len)
    }

    /// The answer record and the additional record.
    fn records(self, all: &[u8]) -> (&[u8], &[u8]) {
        all[self.offset as usize..][..self.len()].split_at(self.answer_len.into())
    }
}

impl ShuffledAnswer {
    /// Encodes `content` for shuffling. The resulting answers are equivalent to those of [`super::size::encode`]. Returns `None`
    /// unless the content has only address records, or SRV records with the addresses of their targets.
    pub(super) fn of(head: &Head<'_>, content: &Content, limits: Limits) -> Option<Self> {
        let question = head.question?;
        let is_plain = |group| is_plain_instance(group, question);
        if !content.authorities.is_empty() || !content.groups.iter().all(is_plain) {
            return None;
        }

        let empty = Content::without_records(content.code);
        let without_edns = Head {
            edns: false,
            ..*head
        };
        let start = encode_first(&without_edns, &empty, limits, 0, true).ok()?;
        let with_edns = encode_first(head, &empty, limits, 0, true).ok()?;
        let end = with_edns[start.len()..].to_vec();

        let mut writer = Writer::new(Vec::new(), false);
        let mut instances = Vec::with_capacity(content.groups.len());
        for group in &content.groups {
            instances.push(Instance {
                offset: writer.len().try_into().ok()?,
                answer_len: write_records(&mut writer, &group.answers, limits.compress)?,
                additional_len: write_records(&mut writer, &group.additionals, limits.compress)?,
            });
        }
        let records = writer.finish();

        let longest = instances.iter().copied().map(Instance::len).max()?;
        let each_fits = limits.answers > 0 && start.len() + longest + end.len() <= limits.bytes;
        let has_pointers = limits.compress && question.query_type() == RecordType::SRV;
        let exceeds_pointers = limits.bytes.min(start.len() + records.len()) > OFFSET_MAX;
        if !each_fits || (has_pointers && exceeds_pointers) {
            return None;
        }
        Some(Self {
            start,
            records,
            instances,
            end,
            limits,
        })
    }

    /// Writes a freshly shuffled answer with the message ID `id`. `below(n)` must return a random number less than n.
    pub(super) fn next(&mut self, id: [u8; 2], below: impl FnMut(u64) -> u64, into: &mut Vec<u8>) {
        let count = self.shuffle(below);
        let shown = &self.instances[..count];

        into.clear();
        into.extend_from_slice(&self.start);
        for instance in shown {
            into.extend_from_slice(instance.records(&self.records).0);
        }

        let mut additionals = usize::from(!self.end.is_empty());
        let mut answer_offset = self.start.len();
        for instance in shown.iter().filter(|shown| shown.additional_len > 0) {
            let (answer, additional) = instance.records(&self.records);
            let name_offset = into.len();
            into.extend_from_slice(additional);
            if self.limits.compress {
                let target = (answer_offset + SRV_TARGET_OFFSET) as u16;
                set_number(into, name_offset, POINTER | target);
            }
            answer_offset += answer.len();
            additionals += 1;
        }
        into.extend_from_slice(&self.end);

        into[..2].copy_from_slice(&id);
        set_number(into, ANSWER_COUNT_OFFSET, count as u16);
        set_number(into, ADDITIONAL_COUNT_OFFSET, additionals as u16);
        if self.limits.report_truncation && count < self.instances.len() {
            into[FLAGS_OFFSET] |= TRUNCATED;
        }
    }

    /// Moves random instances to the front until the answer is full, and returns their number.
    fn shuffle(&mut self, mut below: impl FnMut(u64) -> u64) -> usize {
        let count_max = self.instances.len().min(self.limits.answers);
        let mut bytes = self.start.len() + self.end.len();
        for position in 0..count_max {
            let remaining = self.instances.len() - position;
            let drawn = position + below(remaining as u64) as usize;
            self.instances.swap(position, drawn);
            bytes += self.instances[position].len();
            if bytes > self.limits.bytes {
                return position;
            }
        }
        count_max
    }

    fn size(&self) -> usize {
        self.start.len() + self.records.len() + size_of_val(&*self.instances) + self.end.len()
    }
}

/// Whether a group has exactly one answer for the requested name: an address, or an SRV record with its target's address.
fn is_plain_instance(group: &Group, question: &Question) -> bool {
    let [answer] = &*group.answers else {
        return false;
    };
    if !answer.name.eq_case(question.name()) {
        return false;
    }
    match (&answer.data, &*group.additionals) {
        (RData::A(_) | RData::AAAA(_), []) => true,
        (RData::SRV(srv), [address]) => {
            address.record_type().is_ip_addr() && address.name.eq_case(&srv.target)
        }
        _ => false,
    }
}

/// Appends records, and returns their length.
///
/// With compression, each name points to the question. [`ShuffledAnswer::next`] corrects that for additional records.
fn write_records(writer: &mut Writer, records: &[Record], compress: bool) -> Option<u16> {
    let before = writer.len();
    for record in records {
        if compress {
            writer.numbers(&[POINTER | QUESTION_OFFSET]);
        } else {
            writer.name(&record.name);
        }
        writer.record_without_name(record).ok()?;
    }
    (writer.len() - before).try_into().ok()
}

fn set_number(message: &mut [u8], offset: usize, number: u16) {
    message[offset..offset + 2].copy_from_slice(&number.to_be_bytes());
}

/// A cached answer, and the state that it was made from.
pub(super) struct CachedAnswer {
    pub(super) basis: Basis,
    pub(super) answer: ShuffledAnswer,
    /// The service in the question, so that counting a query for `agent top` needs no decoding.
    pub(super) service: Option<Arc<str>>,
}

/// Cached answers, keyed by the query's bytes without the message ID.
#[derive(Default)]
pub(super) struct AnswerCache {
    answers: HashMap<Box<[u8]>, CachedAnswer>,
    bytes: usize,
}

impl AnswerCache {
    /// The cached answer to this question.
    pub(super) fn get(&mut self, question: &[u8]) -> Option<&mut CachedAnswer> {
        self.answers.get_mut(question)
    }

    /// Caches an answer, replacing any older one.
    pub(super) fn put(&mut self, question: &[u8], cached: CachedAnswer) {
        let size = |cached: &CachedAnswer| {
            let service = cached.service.as_deref().map_or(0, str::len);
            ENTRY_OVERHEAD_BYTES + question.len() + cached.answer.size() + service
        };
        if let Some(old) = self.answers.remove(question) {
            self.bytes -= size(&old);
        }
        let new = size(&cached);
        if new > BYTES_MAX {
            return;
        }
        if self.bytes + new > BYTES_MAX {
            self.answers.clear();
            self.bytes = 0;
        }
        self.bytes += new;
        self.answers.insert(question.into(), cached);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use hickory_proto::op::{Edns, Message, ResponseCode};
    use hickory_proto::rr::Name;
    use hickory_proto::rr::rdata::{A, AAAA, CNAME, SRV};

    use super::super::size::{encode, head};
    use super::*;
    use agent_state::Query;

    fn name() -> Name {
        Name::from_ascii("web.service.consul.").unwrap()
    }

    fn request(payload: Option<u16>) -> Message {
        request_for(RecordType::A, payload)
    }

    fn request_for(kind: RecordType, payload: Option<u16>) -> Message {
        let mut request = Message::query();
        request.add_query(Question::query(name(), kind));
        if let Some(payload) = payload {
            let mut edns = Edns::new();
            edns.set_max_payload(payload);
            request.set_edns(edns);
        }
        request
    }

    fn content(data: impl IntoIterator<Item = RData>) -> Content {
        let group = |data| Group {
            answers: vec![Record::from_rdata(name(), 5, data)],
            additionals: Vec::new(),
        };
        Content {
            groups: data.into_iter().map(group).collect(),
            ..Content::without_records(ResponseCode::NoError)
        }
    }

    fn addresses(count: u8) -> Content {
        content((0..count).map(|n| RData::A(A::new(10, 0, 0, n))))
    }

    fn limits(bytes: usize, answers: usize, compress: bool) -> Limits {
        Limits {
            bytes,
            answers,
            report_truncation: true,
            compress,
        }
    }

    /// SRV records whose targets differ in length.
    fn services(count: u8) -> Content {
        let group = |n: u8| {
            let padding = "x".repeat(usize::from(n % 60));
            let target = Name::from_ascii(format!("n{padding}.{n}.node.dc1.consul.")).unwrap();
            let srv = RData::SRV(SRV::new(1, 1, n.into(), target.clone()));
            Group {
                answers: vec![Record::from_rdata(name(), 5, srv)],
                additionals: vec![Record::from_rdata(target, 5, RData::A(A::new(10, 0, 0, n)))],
            }
        };
        Content {
            groups: (0..count).map(group).collect(),
            ..Content::without_records(ResponseCode::NoError)
        }
    }

    /// Generates three shuffled answers, and compares each with the regular encoding of the content in the same order.
    fn assert_equals_encode(request: &Message, mut content: Content, limits: Limits) {
        let head = head(request);
        let mut shuffled = ShuffledAnswer::of(&head, &content, limits).expect("plain instances");
        for step in 0..3 {
            let mut position = 0;
            let below = |bound: u64| {
                let drawn = step * 7 % bound;
                content.groups.swap(position, position + drawn as usize);
                position += 1;
                drawn
            };
            let mut bytes = Vec::new();
            shuffled.next(request.metadata.id.to_be_bytes(), below, &mut bytes);
            assert_eq!(bytes, encode(&head, &content, limits).unwrap());
        }
    }

    #[test]
    fn cached_answer_equals_a_freshly_encoded_one_for_every_size_and_order() {
        for (payload, compress) in [(None, true), (Some(1232), true), (None, false)] {
            for count in [1, 2, 9, 40] {
                for (bytes, answers) in [(512, 3), (512, 100), (300, 100), (4096, 100)] {
                    let limits = limits(bytes, answers, compress);
                    assert_equals_encode(&request(payload), addresses(count), limits);
                    let request = request_for(RecordType::SRV, payload);
                    assert_equals_encode(&request, services(count), limits);
                }
            }
        }
    }

    #[test]
    fn addresses_of_both_families_are_shuffled_together() {
        let mixed = content([
            RData::A(A::new(10, 0, 0, 1)),
            RData::AAAA(AAAA::new(1, 0, 0, 0, 0, 0, 0, 1)),
        ]);
        let request = request_for(RecordType::ANY, None);
        assert_equals_encode(&request, mixed, limits(512, 9, true));
    }

    #[test]
    fn srv_answer_is_not_cached_if_it_exceeds_the_size_or_compression_pointer_limits() {
        let request = request_for(RecordType::SRV, Some(u16::MAX));
        let is_cached = |count, bytes| {
            ShuffledAnswer::of(&head(&request), &services(count), limits(bytes, 999, true))
                .is_some()
        };
        assert!(is_cached(1, 120));
        assert!(!is_cached(50, 120));
        assert!(is_cached(250, 4096));
        assert!(is_cached(50, 60_000));
        assert!(!is_cached(250, 60_000));
    }

    #[test]
    fn shuffled_answers_have_no_duplicates_and_every_record_is_sometimes_first() {
        let request = request(None);
        let mut shuffled =
            ShuffledAnswer::of(&head(&request), &addresses(6), limits(512, 3, true)).unwrap();
        let mut random = 7_u64;
        let mut bytes = Vec::new();
        let mut first = BTreeSet::new();
        for id in 0..200_u16 {
            let below = |bound| {
                random = random
                    .wrapping_mul(6_364_136_223_846_793_005)
                    .wrapping_add(1);
                (random >> 33) % bound
            };
            shuffled.next(id.to_be_bytes(), below, &mut bytes);
            let message = Message::from_vec(&bytes).unwrap();
            assert_eq!(message.metadata.id, id);
            assert!(message.metadata.truncation, "three of six");
            let shown: Vec<String> = message.answers.iter().map(|r| r.data.to_string()).collect();
            assert_eq!(shown.iter().collect::<BTreeSet<_>>().len(), 3);
            first.insert(shown[0].clone());
        }
        assert_eq!(first.len(), 6);
    }

    #[test]
    fn only_plain_address_and_srv_answers_are_cached() {
        let request = request(None);
        let of =
            |content: &Content| ShuffledAnswer::of(&head(&request), content, limits(512, 9, true));
        let alias = |text| RData::CNAME(CNAME(Name::from_ascii(text).unwrap()));
        // The second name would be compressed with a pointer into the first one, and recursors may resolve both.
        assert_eq!(
            of(&content([alias("a.example."), alias("b.example.")])),
            None
        );
        assert_eq!(of(&content([alias("a.example.")])), None);
        assert_eq!(of(&content([])), None);
        let mut with_extras = addresses(2);
        with_extras.groups[0].additionals = with_extras.groups[1].answers.clone();
        assert_eq!(of(&with_extras), None);
        let mut with_authority = addresses(2);
        with_authority.authorities = with_authority.groups[0].answers.clone();
        assert_eq!(of(&with_authority), None);
    }

    #[test]
    fn cache_stays_below_its_size_limit() {
        let request = request(None);
        let mut cache = AnswerCache::default();
        let answer =
            ShuffledAnswer::of(&head(&request), &addresses(100), limits(4096, 100, true)).unwrap();
        let cached = |index| CachedAnswer {
            service: None,
            basis: Basis {
                query: Query::Noop,
                index,
            },
            answer: answer.clone(),
        };
        let mut max = 0;
        for n in 0..2000_u64 {
            cache.put(&n.to_be_bytes(), cached(n));
            cache.put(&n.to_be_bytes(), cached(n + 1));
            let found = cache.get(&n.to_be_bytes()).expect("just put there");
            assert_eq!(found.basis.index, n + 1);
            max = max.max(cache.answers.len());
            let size = 8 + ENTRY_OVERHEAD_BYTES + answer.size();
            assert_eq!(cache.bytes, cache.answers.len() * size);
        }
        assert!(max > 100 && cache.bytes <= BYTES_MAX, "{max}");
    }
}
