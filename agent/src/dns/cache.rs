//! Cache of encoded answers to address queries. Pure.
//!
//! A service's addresses are queried far more often than they change, and each answer lists them in another random
//! order. Their records have equal lengths and refer to no name but the question's, so they can be shuffled as blocks
//! of bytes without encoding the answer again. The caller checks whether a cached answer is still valid.

use std::collections::HashMap;
use std::sync::Arc;

use hickory_proto::rr::RecordType;

use super::answer::{Basis, Content, Group};
use super::size::{Head, Limits, encode_first};

/// Largest size of the cache in bytes, questions included. When it is full, all entries are dropped: frequent questions
/// are soon cached again.
const BYTES_MAX: usize = 1 << 20;

/// Estimated overhead of an entry in bytes.
const ENTRY_OVERHEAD_BYTES: usize = 256;

/// Longest question that is cached, in bytes. One with a name of full length and EDNS has 286.
pub(super) const QUESTION_MAX: usize = 320;

/// An encoded answer whose records can be put into a new order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ShuffledAnswer {
    /// Header and question, with the id of the first query.
    start: Vec<u8>,
    /// The records, all of the same length.
    blocks: Vec<u8>,
    block_len: usize,
    /// Order of the records in the last answer.
    order: Vec<u16>,
    /// Number of records in an answer.
    shown: usize,
    /// Bytes after the records.
    end: Vec<u8>,
}

impl ShuffledAnswer {
    /// The same answer as [`super::size::encode`] makes; `None` unless it has addresses of one type and nothing else.
    pub(super) fn of(head: &Head<'_>, content: &Content, limits: Limits) -> Option<Self> {
        let groups = &content.groups;
        if !are_addresses(groups) || !content.authorities.is_empty() {
            return None;
        }
        let encode = |head: &Head<'_>, count| encode_first(head, content, limits, count, true).ok();
        let start = encode(
            &Head {
                edns: false,
                ..*head
            },
            0,
        )?
        .len();
        let end = encode(head, 0)?.len() - start;
        let all = encode(head, groups.len())?;
        let blocks = &all[start..all.len() - end];
        let block_len = blocks.len() / groups.len();
        let fit = limits.bytes.checked_sub(start + end)? / block_len;
        let shown = groups.len().min(limits.answers).min(fit);
        let whole = encode(head, shown)?;
        let shuffled = Self {
            start: whole[..start].to_vec(),
            blocks: blocks.to_vec(),
            block_len,
            order: (0..u16::try_from(groups.len()).ok()?).collect(),
            shown,
            end: whole[whole.len() - end..].to_vec(),
        };
        (shown > 0 && shuffled.bytes() == whole).then_some(shuffled)
    }

    /// The answer with the records in their current order.
    fn bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.write(&mut bytes);
        bytes
    }

    fn write(&self, into: &mut Vec<u8>) {
        into.clear();
        into.extend_from_slice(&self.start);
        for at in &self.order[..self.shown] {
            let from = usize::from(*at) * self.block_len;
            into.extend_from_slice(&self.blocks[from..from + self.block_len]);
        }
        into.extend_from_slice(&self.end);
    }

    /// Writes the answer to a question with this id, in a new order that `below(n)`, a number smaller than n, chooses.
    pub(super) fn next(
        &mut self,
        id: [u8; 2],
        mut below: impl FnMut(u64) -> u64,
        into: &mut Vec<u8>,
    ) {
        // Only the records that are shown need a random order.
        for at in 0..self.shown.min(self.order.len() - 1) {
            let other = at + below((self.order.len() - at) as u64) as usize;
            self.order.swap(at, other);
        }
        self.write(into);
        into[..2].copy_from_slice(&id);
    }

    fn size(&self) -> usize {
        self.start.len() + self.blocks.len() + 2 * self.order.len() + self.end.len()
    }
}

/// Whether there are groups, and each has exactly one address record of the same type.
fn are_addresses(groups: &[Group]) -> bool {
    let kind = |group: &Group| match (&*group.answers, &*group.additionals) {
        ([record], []) => Some(record.record_type()),
        _ => None,
    };
    let first = groups.first().and_then(kind);
    matches!(first, Some(RecordType::A | RecordType::AAAA))
        && groups.iter().all(|group| kind(group) == first)
}

/// A cached answer, and the state that it was made from.
pub(super) struct CachedAnswer {
    pub(super) basis: Basis,
    pub(super) answer: ShuffledAnswer,
    /// The service in the question, so that counting a query for `agent top` needs no decoding.
    pub(super) service: Option<Arc<str>>,
}

/// Cached answers, by the bytes of their questions without the id.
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

    /// Caches an answer, in place of an older one.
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

    use hickory_proto::op::{Edns, Message, Query as Question, ResponseCode};
    use hickory_proto::rr::rdata::{A, AAAA, CNAME};
    use hickory_proto::rr::{Name, RData, Record};

    use super::super::size::{encode, head};
    use super::*;
    use agent_state::Query;

    fn name() -> Name {
        Name::from_ascii("web.service.consul.").unwrap()
    }

    fn request(payload: Option<u16>) -> Message {
        let mut request = Message::query();
        request.add_query(Question::query(name(), RecordType::A));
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

    #[test]
    fn shuffled_answer_equals_encode_for_every_size() {
        for (payload, compress) in [(None, true), (Some(1232), true), (None, false)] {
            let request = request(payload);
            let head = head(&request);
            for count in [1, 2, 9, 40] {
                for (bytes, answers) in [(512, 3), (512, 100), (200, 100), (4096, 100)] {
                    let limits = limits(bytes, answers, compress);
                    let content = addresses(count);
                    let shuffled =
                        ShuffledAnswer::of(&head, &content, limits).expect("plain addresses");
                    assert_eq!(shuffled.bytes(), encode(&head, &content, limits).unwrap());
                }
            }
        }
    }

    #[test]
    fn every_record_comes_first_eventually_and_none_is_repeated() {
        let request = request(None);
        let mut shuffled =
            ShuffledAnswer::of(&head(&request), &addresses(6), limits(512, 3, true)).unwrap();
        let (mut random, mut bytes) = (7_u64, Vec::new());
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
    fn answers_with_other_records_are_not_cached() {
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
        let mixed = [
            RData::A(A::new(10, 0, 0, 1)),
            RData::AAAA(AAAA::new(1, 0, 0, 0, 0, 0, 0, 1)),
        ];
        assert_eq!(of(&content(mixed)), None);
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
