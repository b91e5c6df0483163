//! Limits the output of checks.

/// The first bytes of a check's output. The rest is counted and dropped, so that memory stays bounded however much a check
/// writes.
#[derive(Debug)]
pub(super) struct Output {
    start: Vec<u8>,
    len: usize,
    max: usize,
}

impl Output {
    /// An empty output, of which at most `max` bytes are kept.
    pub(super) fn new(max: usize) -> Self {
        Self {
            start: Vec::new(),
            len: 0,
            max,
        }
    }

    /// Appends bytes.
    pub(super) fn push(&mut self, bytes: &[u8]) {
        let room = self.max - self.start.len();
        self.start
            .extend_from_slice(&bytes[..bytes.len().min(room)]);
        self.len += bytes.len();
    }

    /// Appends another output.
    pub(super) fn append(&mut self, other: &Self) {
        self.push(&other.start);
        self.len += other.len - other.start.len();
    }

    /// Number of bytes, including those that were dropped.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// The bytes that were kept.
    pub(super) fn start(&self) -> &[u8] {
        &self.start
    }

    /// The output as text. If it was truncated, a note with the original length is appended.
    pub(super) fn text(&self) -> String {
        if self.len == self.start.len() {
            return String::from_utf8_lossy(&self.start).into_owned();
        }
        let mut kept = &self.start[..];
        if let Err(error) = std::str::from_utf8(kept)
            && error.error_len().is_none()
        {
            // The last character was cut.
            kept = &kept[..error.valid_up_to()];
        }
        format!(
            "{} ... (captured {} of {} bytes)",
            String::from_utf8_lossy(kept),
            kept.len(),
            self.len
        )
    }
}

/// Limits a text to `max` bytes, and appends its original length.
pub(super) fn truncate(text: &str, max: usize) -> String {
    let mut output = Output::new(max);
    output.push(text.as_bytes());
    output.text()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_start_of_an_output_is_kept() {
        let mut output = Output::new(4);
        output.push(b"ab");
        assert_eq!(output.text(), "ab");
        let mut errors = Output::new(4);
        errors.push("cü, and more".as_bytes());
        output.append(&errors);
        assert_eq!((output.start().len(), output.len()), (4, 15));
        assert_eq!(output.text(), "abc ... (captured 3 of 15 bytes)");
        assert_eq!(truncate("long", 4), "long");
        assert_eq!(truncate("longer", 0), " ... (captured 0 of 6 bytes)");
    }
}
