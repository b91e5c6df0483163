//! MessagePack values as Consul writes them: strings and bytes share one type, and times are bytes in Go's binary format.
//! MessagePack's own timestamps, which later Consul versions write, are supported too.

use std::io::{self, Read};

use jiff::Timestamp;
use rmpv::Value;
use serde_json::{Map, Value as Json};

/// Seconds from Go's zero time, the beginning of year 1, to the Unix epoch.
const ZERO_TIME_SECONDS: i64 = 62_135_596_800;

/// Type of the extension for times.
const TIMESTAMP: i8 = -1;

/// Maximum number of reads for one value, including its nested values. This bounds memory: each value takes at least one read and
/// about 40 bytes, even if it is a single byte in the snapshot.
const READS_MAX: u32 = 4 << 20;

/// Reads a value. Values may be nested about 80 levels deep.
pub(crate) fn decode(bytes: &mut impl Read) -> Result<Value, rmpv::decode::Error> {
    decode_within(bytes, READS_MAX)
}

fn decode_within(bytes: &mut impl Read, reads_max: u32) -> Result<Value, rmpv::decode::Error> {
    let mut limited = Limited {
        inner: bytes,
        reads_left: reads_max,
    };
    rmpv::decode::read_value_with_max_depth(&mut limited, 256)
}

/// Fails after a number of reads.
struct Limited<'a, R> {
    inner: &'a mut R,
    reads_left: u32,
}

impl<R: Read> Read for Limited<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let left = self.reads_left.checked_sub(1);
        self.reads_left = left.ok_or_else(|| io::Error::other("the record has too many values"))?;
        self.inner.read(buffer)
    }
}

/// Takes a field out of an object.
pub(crate) fn take(value: Value, name: &str) -> Option<Value> {
    let Value::Map(fields) = value else {
        return None;
    };
    let mut fields = fields.into_iter();
    let found = fields.find(|(key, _)| key.as_str() == Some(name));
    found.map(|(_, value)| value)
}

/// A text field of an object; empty if there is none.
pub(crate) fn text_field<'a>(value: &'a Value, name: &str) -> &'a str {
    let mut fields = value.as_map().into_iter().flatten();
    let found = fields.find(|(key, _)| key.as_str() == Some(name));
    found
        .and_then(|(_, value)| value.as_str())
        .unwrap_or_default()
}

/// The bytes of a text or byte string; `None` for other values.
pub(crate) fn into_bytes(value: Value) -> Option<Vec<u8>> {
    match value {
        Value::String(text) => Some(text.into_bytes()),
        Value::Binary(bytes) => Some(bytes),
        _ => None,
    }
}

/// The value in JSON, as Consul's API shows it. Fields that are nil or the zero time are omitted.
pub(crate) fn into_json(value: Value) -> Json {
    match value {
        Value::Ext(TIMESTAMP, bytes) => extension_time(&bytes).map_or(Json::Null, time_json),
        Value::Nil | Value::Ext(..) => Json::Null,
        Value::Boolean(is) => is.into(),
        Value::Integer(number) => match number.as_u64() {
            Some(number) => number.into(),
            None => number.as_i64().into(),
        },
        // Convert via a string, because a direct conversion would turn 33.3 into 33.29999923706055.
        Value::F32(number) => number_json(number.to_string().parse().unwrap_or_default()),
        Value::F64(number) => number_json(number),
        Value::String(text) => text_json(text.into_bytes()),
        Value::Binary(bytes) => text_json(bytes),
        Value::Array(items) => items.into_iter().map(into_json).collect(),
        Value::Map(fields) => {
            let fields = fields.into_iter().map(|(key, value)| {
                let key = into_bytes(key).unwrap_or_default();
                (String::from_utf8_lossy(&key).into_owned(), into_json(value))
            });
            let fields = fields.filter(|(_, value)| !value.is_null());
            Json::Object(fields.collect::<Map<_, _>>())
        }
    }
}

/// Converts a number that a client sent as JSON. Go decodes integers as floats too, so whole numbers become integers again.
fn number_json(number: f64) -> Json {
    if number.fract() == 0.0 && number.abs() < 9e15 {
        (number as i64).into()
    } else {
        number.into()
    }
}

fn text_json(bytes: Vec<u8>) -> Json {
    match time(&bytes) {
        Some(time) => time_json(time),
        None => match String::from_utf8(bytes) {
            Ok(text) => text.into(),
            Err(error) => String::from_utf8_lossy(error.as_bytes()).into(),
        },
    }
}

fn time_json(time: Timestamp) -> Json {
    if time.as_second() == -ZERO_TIME_SECONDS {
        Json::Null
    } else {
        time.to_string().into()
    }
}

/// Decodes a MessagePack timestamp in any of its three lengths.
fn extension_time(bytes: &[u8]) -> Option<Timestamp> {
    let (seconds, nanoseconds) = match bytes.len() {
        4 => (i64::from(u32::from_be_bytes(bytes.try_into().ok()?)), 0),
        8 => {
            let both = u64::from_be_bytes(bytes.try_into().ok()?);
            let seconds = both & ((1 << 34) - 1);
            (
                i64::try_from(seconds).ok()?,
                i32::try_from(both >> 34).ok()?,
            )
        }
        _ => {
            let (nanoseconds, seconds) = bytes.split_first_chunk()?;
            let seconds = i64::from_be_bytes(seconds.try_into().ok()?);
            (seconds, i32::from_be_bytes(*nanoseconds))
        }
    };
    Timestamp::new(seconds, nanoseconds).ok()
}

/// Decodes a time in Go's binary format: a version, seconds since year 1, nanoseconds and the time zone. Text cannot be mistaken
/// for a time, because the highest bytes of the seconds are 0.
fn time(bytes: &[u8]) -> Option<Timestamp> {
    let (version, rest) = bytes.split_first()?;
    let (seconds, rest) = rest.split_first_chunk()?;
    let (nanoseconds, zone) = rest.split_first_chunk()?;
    if !matches!((version, zone.len()), (1, 2) | (2, 3)) {
        return None;
    }
    let seconds = i64::from_be_bytes(*seconds).checked_sub(ZERO_TIME_SECONDS)?;
    Timestamp::new(seconds, i32::from_be_bytes(*nanoseconds)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const TIME: [u8; 15] = [
        1, 0, 0, 0, 0x0e, 0xe2, 0xbe, 0x51, 0xea, 0x2a, 0x96, 0x5b, 0x27, 0xff, 0xff,
    ];

    #[test]
    fn values_are_shown_as_in_consuls_api() {
        let text = |text: &str| Value::from(text);
        let fields = vec![
            (text("nil"), Value::Nil),
            (text("zero"), Value::Binary([&[1][..], &[0; 14]].concat())),
            (text("time"), Value::Binary(TIME.to_vec())),
            (text("weight"), Value::F32(33.3)),
            (text("whole"), Value::F64(2000.0)),
            (text("large"), Value::from(u64::MAX)),
            (text("negative"), Value::from(-5)),
            (text("bytes"), Value::Binary(vec![b'a', 0xff])),
            (text("list"), Value::Array(vec![Value::Nil, text("ü")])),
        ];
        assert_eq!(
            into_json(Value::Map(fields)),
            json!({
                "time": "2026-12-23T23:36:10.714496807Z", "weight": 33.3, "whole": 2000, "large": u64::MAX,
                "negative": -5, "bytes": "a\u{fffd}", "list": [null, "ü"],
            })
        );
    }

    #[test]
    fn number_of_nested_values_is_limited() {
        let list = [&[0xdc, 0, 100][..], &[0xc0; 100]].concat();
        assert!(decode(&mut list.as_slice()).is_ok());
        let refused = decode_within(&mut list.as_slice(), 100).expect_err("too many");
        assert!(refused.to_string().contains("too many values"), "{refused}");
    }

    #[test]
    fn messagepack_timestamps_of_all_three_lengths_are_decoded() {
        let seconds = 1_800_000_000_u32;
        let long = (500_000_000_u64 << 34) | u64::from(seconds);
        let longest = [&5_u32.to_be_bytes()[..], &(-1_i64).to_be_bytes()].concat();
        for (bytes, wanted) in [
            (
                seconds.to_be_bytes().to_vec(),
                json!("2027-01-15T08:00:00Z"),
            ),
            (long.to_be_bytes().to_vec(), json!("2027-01-15T08:00:00.5Z")),
            (longest, json!("1969-12-31T23:59:59.000000005Z")),
            (vec![1, 2, 3], Json::Null),
        ] {
            assert_eq!(into_json(Value::Ext(-1, bytes)), wanted);
        }
        assert_eq!(into_json(Value::Ext(5, vec![0; 4])), Json::Null);
    }

    #[test]
    fn strings_are_not_mistaken_for_timestamps() {
        for text in ["", "\u{1}", "fifteen letters", "\u{1}fifteen bytes!"] {
            assert_eq!(time(text.as_bytes()), None, "{text:?}");
        }
        assert_eq!(time(&TIME[..14]), None);
    }
}
