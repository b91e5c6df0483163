//! The headers of a request that only the audit log and the check of browsers need. Pure.

use super::request_head::FIELDS_MAX;

/// `Host` and `User-Agent`; empty if they are missing.
#[derive(Debug, Clone, Default)]
pub(crate) struct ClientHeaders {
    pub(crate) host: String,
    pub(crate) user_agent: String,
}

impl ClientHeaders {
    /// Extracts the headers from a complete request head.
    #[cold]
    pub(super) fn parse(head: &[u8]) -> Self {
        let mut fields = [httparse::EMPTY_HEADER; FIELDS_MAX];
        // Ignore the result, because this head has already been parsed successfully.
        let _ = httparse::Request::new(&mut fields).parse(head);
        let value = |name: &str| {
            let field = fields
                .iter()
                .find(|field| field.name.eq_ignore_ascii_case(name));
            field.map_or_else(String::new, |field| {
                String::from_utf8_lossy(field.value).into_owned()
            })
        };
        Self {
            host: value("host"),
            user_agent: value("user-agent"),
        }
    }
}
