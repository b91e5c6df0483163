//! A cursor over source text, which also scans the tokens that JSON and HCL share.

use std::str::Chars;

use super::tree::{Position, TreeError, Value};

/// Maximum nesting depth. Real files have three levels; the limit prevents a stack overflow.
pub(crate) const MAX_DEPTH: usize = 64;

/// Whether a character is whitespace. This includes non-ASCII and zero-width spaces, which text copied from a web page may
/// contain, and the byte order mark, which the body of a request may start with.
pub(crate) fn is_blank(c: char) -> bool {
    c.is_whitespace() || matches!(c, '\u{200b}' | '\u{feff}')
}

pub(crate) struct Cursor<'a> {
    rest: Chars<'a>,
    at: Position,
}

impl<'a> Cursor<'a> {
    pub(crate) fn new(text: &'a str) -> Self {
        Self {
            rest: text.chars(),
            at: Position { line: 1, column: 1 },
        }
    }

    pub(crate) fn at(&self) -> Position {
        self.at
    }

    pub(crate) fn rest(&self) -> &'a str {
        self.rest.as_str()
    }

    pub(crate) fn peek(&self) -> Option<char> {
        self.rest.clone().next()
    }

    pub(crate) fn bump(&mut self) -> Option<char> {
        let c = self.rest.next()?;
        if c == '\n' {
            self.at.line = self.at.line.saturating_add(1);
            self.at.column = 1;
        } else {
            self.at.column = self.at.column.saturating_add(1);
        }
        Some(c)
    }

    /// Consumes `c` if it is the next character.
    pub(crate) fn eat(&mut self, c: char) -> bool {
        let found = self.peek() == Some(c);
        if found {
            self.bump();
        }
        found
    }

    /// Consumes `text` if the input starts with it.
    pub(crate) fn eat_str(&mut self, text: &str) -> bool {
        let found = self.rest().starts_with(text);
        if found {
            text.chars().for_each(|_| {
                self.bump();
            });
        }
        found
    }

    /// Consumes characters as long as `wanted` returns true.
    pub(crate) fn take_while(&mut self, wanted: impl Fn(char) -> bool) -> &'a str {
        let start = self.rest();
        while self.peek().is_some_and(&wanted) {
            self.bump();
        }
        &start[..start.len() - self.rest().len()]
    }

    pub(crate) fn error(&self, message: impl Into<String>) -> TreeError {
        TreeError::new(self.at, message)
    }

    /// An error of the form "expected X, found Y" at the current position.
    pub(crate) fn expected(&self, wanted: &str) -> TreeError {
        match self.peek() {
            None => self.error(format!("expected {wanted}, but the file ends here")),
            Some('\n') => self.error(format!("expected {wanted}, but the line ends here")),
            Some('`') if self.rest().starts_with("```") => self.error(format!(
                "expected {wanted}, found a Markdown code fence: remove it"
            )),
            Some(c @ ('\'' | '`' | '‘'..='‟' | '«' | '»')) => self.error(format!(
                "expected {wanted}, found {c:?}: use straight double quotes"
            )),
            Some(c) => self.error(format!("expected {wanted}, found {c:?}")),
        }
    }

    /// Parses a decimal number in JSON syntax.
    pub(crate) fn number(&mut self) -> Result<Value, TreeError> {
        let start = self.at;
        let text =
            self.take_while(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '+' | '-' | '_'));
        // `text` includes any trailing letters, so that `1x` is reported as an invalid number instead of being split into two
        // tokens.
        if serde_json::from_str::<serde_json::Number>(text).is_ok() {
            if let Ok(n) = text.parse() {
                return Ok(Value::Integer(n));
            }
            if let Some(n) = text.parse().ok().filter(|n: &f64| n.is_finite()) {
                // Templating tools may print an integer as `8500.0` or `1e6`, so treat a float without a fraction as an integer.
                return Ok(if n.fract() == 0.0 && n.abs() < 1e15 {
                    Value::Integer(n as i64)
                } else {
                    Value::Float(n)
                });
            }
        }
        // Do not echo the text: it may be an unquoted ACL token that starts with a digit.
        Err(TreeError::new(start, "not a number: text needs quotes"))
    }

    /// A string in double quotes, with JSON's escapes.
    pub(crate) fn string(&mut self) -> Result<String, TreeError> {
        let start = self.at;
        if !self.eat('"') {
            return Err(self.expected("a string in double quotes"));
        }
        let mut text = String::new();
        loop {
            match self.peek() {
                None | Some('\n') => {
                    return Err(TreeError::new(start, "this string has no closing quote"));
                }
                Some('"') => {
                    self.bump();
                    return Ok(text);
                }
                Some('\\') => text.push(self.escape()?),
                Some(c) => {
                    self.bump();
                    text.push(c);
                }
            }
        }
    }

    fn escape(&mut self) -> Result<char, TreeError> {
        let start = self.at;
        self.bump();
        let escaped = self.bump();
        Ok(match escaped {
            Some(c @ ('"' | '\\' | '/')) => c,
            Some('b') => '\u{8}',
            Some('f') => '\u{c}',
            Some('n') => '\n',
            Some('r') => '\r',
            Some('t') => '\t',
            Some('u') => self.unicode(start)?,
            _ => {
                let text = "invalid escape in a string: write a literal backslash as two";
                return Err(TreeError::new(start, text));
            }
        })
    }

    /// Parses the digits of a `\uXXXX` escape, and the second escape if the two form a surrogate pair.
    fn unicode(&mut self, start: Position) -> Result<char, TreeError> {
        let error = || TreeError::new(start, "\\u must be followed by four hexadecimal digits");
        let high = self.hex4().ok_or_else(error)?;
        let code = if (0xd800..0xdc00).contains(&high) {
            let low = self.eat_str("\\u").then(|| self.hex4()).flatten();
            let low = low
                .filter(|l| (0xdc00..0xe000).contains(l))
                .ok_or_else(error)?;
            0x10000 + ((high - 0xd800) << 10) + (low - 0xdc00)
        } else {
            high
        };
        char::from_u32(code).ok_or_else(error)
    }

    fn hex4(&mut self) -> Option<u32> {
        let mut code = 0;
        for _ in 0..4 {
            code = code * 16 + self.peek()?.to_digit(16)?;
            self.bump();
        }
        Some(code)
    }
}
