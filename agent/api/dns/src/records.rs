//! Writes the records of a response, with name compression (RFC 1035, section 4.1.4). Pure.
//!
//! hickory compresses only the first 120 names of a message, but the answer for a large service has thousands.

use std::collections::HashMap;

use hickory_proto::ProtoError;
use hickory_proto::rr::{Name, RData, Record};
use hickory_proto::serialize::binary::{BinEncodable, BinEncoder, NameEncoding};

/// Largest offset that a compression pointer can hold.
pub(super) const OFFSET_MAX: usize = 0x3fff;

/// The high bits that mark two bytes as a compression pointer.
pub(super) const POINTER: u16 = 0xc000;

/// A message that is being written.
pub(super) struct Writer {
    bytes: Vec<u8>,
    /// Offsets of the names and suffixes written so far, keyed by wire form. `None` if compression is disabled.
    offsets: Option<HashMap<Vec<u8>, u16>>,
    /// The wire form of the current name or record data.
    scratch: Vec<u8>,
}

impl Writer {
    /// Creates a writer that appends to an encoded header.
    pub(super) fn new(header: Vec<u8>, compress: bool) -> Self {
        Self {
            bytes: header,
            offsets: compress.then(HashMap::new),
            scratch: Vec::new(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn finish(self) -> Vec<u8> {
        self.bytes
    }

    pub(super) fn numbers(&mut self, numbers: &[u16]) {
        let bytes = numbers.iter().flat_map(|number| number.to_be_bytes());
        self.bytes.extend(bytes);
    }

    /// Writes a name, replacing its longest already written suffix with a pointer.
    pub(super) fn name(&mut self, name: &Name) {
        self.write_name(name, true);
    }

    fn write_name(&mut self, name: &Name, may_point: bool) {
        self.scratch.clear();
        for label in name.iter() {
            self.scratch.push(label.len() as u8);
            self.scratch.extend_from_slice(label);
        }
        let mut rest = &self.scratch[..];
        while let Some(len) = rest.first() {
            if let Some(offsets) = &mut self.offsets {
                match offsets.get(rest) {
                    Some(offset) if may_point => {
                        return self.bytes.extend((POINTER | offset).to_be_bytes());
                    }
                    None if self.bytes.len() <= OFFSET_MAX => {
                        offsets.insert(rest.to_vec(), self.bytes.len() as u16);
                    }
                    _ => {}
                }
            }
            let (label, suffix) = rest.split_at(usize::from(*len) + 1);
            self.bytes.extend_from_slice(label);
            rest = suffix;
        }
        self.bytes.push(0);
    }

    /// Writes a record.
    ///
    /// # Errors
    /// When its data cannot be encoded.
    pub(super) fn record(&mut self, record: &Record) -> Result<(), ProtoError> {
        self.name(&record.name);
        self.record_without_name(record)
    }

    /// Writes the part of a record that follows its name.
    ///
    /// # Errors
    /// When its data cannot be encoded.
    pub(super) fn record_without_name(&mut self, record: &Record) -> Result<(), ProtoError> {
        self.numbers(&[record.record_type().into(), record.dns_class.into()]);
        self.bytes.extend(record.ttl.to_be_bytes());
        let length_at = self.bytes.len();
        self.numbers(&[0]);
        match &record.data {
            RData::CNAME(target) => self.name(target),
            RData::NS(target) => self.name(target),
            RData::PTR(target) => self.name(target),
            RData::SRV(srv) => {
                self.numbers(&[srv.priority, srv.weight, srv.port]);
                // RFC 2782 forbids a pointer here. Other names may point to the target.
                self.write_name(&srv.target, false);
            }
            RData::SOA(soa) => {
                self.name(&soa.mname);
                self.name(&soa.rname);
                let times = [soa.refresh, soa.retry, soa.expire].map(i32::cast_unsigned);
                let numbers = [soa.serial].into_iter().chain(times).chain([soa.minimum]);
                self.bytes.extend(numbers.flat_map(u32::to_be_bytes));
            }
            other => self.uncompressed(other)?,
        }
        let length = (self.bytes.len() - length_at - 2) as u16;
        self.bytes[length_at..length_at + 2].copy_from_slice(&length.to_be_bytes());
        Ok(())
    }

    /// Encodes a value with hickory, without name compression.
    ///
    /// # Errors
    /// When hickory cannot encode the value.
    pub(super) fn uncompressed(&mut self, value: &impl BinEncodable) -> Result<(), ProtoError> {
        self.scratch.clear();
        let mut encoder = BinEncoder::new(&mut self.scratch);
        encoder.set_name_encoding(NameEncoding::Uncompressed);
        value.emit(&mut encoder)?;
        self.bytes.extend_from_slice(&self.scratch);
        Ok(())
    }
}
