//! A syntax checker for RE2, Envoy's regular expression engine. Rust's regex crates cannot be used for this: unlike RE2, they
//! accept `a**` and `a{1001}`, and reject `\Q`, `\012` and a literal `{`.

/// Maximum repetition count. The counts of nested repetitions multiply.
const REPETITIONS_MAX: u32 = 1000;

const POSIX_CLASSES: [&str; 14] = [
    "alnum", "alpha", "ascii", "blank", "cntrl", "digit", "graph", "lower", "print", "punct",
    "space", "upper", "word", "xdigit",
];

type Parsed<T> = Result<T, &'static str>;

/// The unparsed remainder of a pattern.
struct Rest<'a>(&'a str);

/// Checks the syntax of a regular expression.
///
/// # Errors
/// A description of the syntax error.
pub fn check_regex(pattern: &str) -> Result<(), &'static str> {
    let mut rest = Rest(pattern);
    // Track the highest repetition count in each enclosing group (`outer`), in the current group (`most`), and in the operand of
    // the next operator (`operand`).
    let mut outer = Vec::new();
    let mut most = 1;
    let mut operand = None::<u32>;
    let mut follows_operator = false;
    while !rest.0.is_empty() {
        if let Some(count) = rest.repetition()? {
            let inner = if follows_operator { None } else { operand };
            let total = inner
                .ok_or("a repetition has nothing to repeat")?
                .saturating_mul(count.max(1));
            if total > REPETITIONS_MAX {
                return Err("it repeats more than 1000 times");
            }
            operand = Some(total);
            most = most.max(total);
            follows_operator = true;
            continue;
        }
        follows_operator = false;
        if rest.take("(") {
            if rest.opens_group()? {
                outer.push(most);
                most = 1;
                operand = None;
            }
        } else if rest.take(")") {
            operand = Some(most);
            most = most.max(outer.pop().ok_or("a `)` has no `(`")?);
        } else if rest.take("|") {
            operand = None;
        } else if rest.take(r"\Q") {
            let (quoted, after) = rest.0.split_once(r"\E").unwrap_or((rest.0, ""));
            rest.0 = after;
            if !quoted.is_empty() {
                operand = Some(1);
            }
        } else {
            rest.atom()?;
            operand = Some(1);
        }
    }
    outer.is_empty().then_some(()).ok_or("a `(` has no `)`")
}

impl<'a> Rest<'a> {
    fn take(&mut self, prefix: &str) -> bool {
        let after = self.0.strip_prefix(prefix);
        after.map(|after| self.0 = after).is_some()
    }

    fn take_any(&mut self, prefixes: &[&str]) -> bool {
        prefixes.iter().any(|prefix| self.take(prefix))
    }

    fn next(&mut self) -> Parsed<char> {
        let next = self.0.chars().next().ok_or("it ends too early")?;
        self.0 = &self.0[next.len_utf8()..];
        Ok(next)
    }

    fn until(&mut self, end: char) -> Parsed<&'a str> {
        let (before, after) = self.0.split_once(end).ok_or("it ends too early")?;
        self.0 = after;
        Ok(before)
    }

    /// Consumes a repetition operator, and returns its maximum count.
    fn repetition(&mut self) -> Parsed<Option<u32>> {
        let count = match self.counts() {
            Some((min, max, _)) if max < min => return Err("a repetition has its counts reversed"),
            Some((_, max, after)) => {
                self.0 = after;
                max
            }
            None if self.take_any(&["*", "+", "?"]) => 1,
            None => return Ok(None),
        };
        self.take("?");
        Ok(Some(count))
    }

    /// The counts of `{N}`, `{N,}` or `{N,M}`, and the remaining text. Any other `{` is a literal.
    fn counts(&self) -> Option<(u32, u32, &'a str)> {
        let inside = self.0.strip_prefix('{')?;
        let length = inside.find(|c: char| !c.is_ascii_digit() && c != ',')?;
        let (counts, after) = inside.split_at(length);
        let number = |text: &str| {
            let is_plain = text == "0" || !text.starts_with('0') && text.len() < 10;
            if is_plain { text.parse().ok() } else { None }
        };
        let (min, max) = counts.split_once(',').unwrap_or((counts, ""));
        let max = if max.is_empty() { min } else { max };
        Some((number(min)?, number(max)?, after.strip_prefix('}')?))
    }

    /// Consumes the name or the flags after a `(`. Flags alone, as in `(?i)`, open no group.
    fn opens_group(&mut self) -> Parsed<bool> {
        const UNKNOWN: &str = "RE2 has no lookaround, and only the flags i, m, s and U";
        if self.take_any(&["?P<", "?<"]) {
            let name = self.until('>').map_err(|_| UNKNOWN)?;
            let is_letter = |c: char| c.is_ascii_alphanumeric() || c == '_' || !c.is_ascii();
            return (!name.is_empty() && name.chars().all(is_letter))
                .then_some(true)
                .ok_or(UNKNOWN);
        }
        if !self.take("?") {
            return Ok(true);
        }
        let (flags, after) = self.0.split_at(self.0.find([':', ')']).ok_or(UNKNOWN)?);
        self.0 = &after[1..];
        let is_valid = flags
            .replacen('-', "", 1)
            .chars()
            .all(|c| "imsU".contains(c));
        (is_valid && !flags.ends_with('-'))
            .then_some(after.starts_with(':'))
            .ok_or(UNKNOWN)
    }

    fn atom(&mut self) -> Parsed<()> {
        if self.take("[") {
            return self.class();
        }
        if !self.take_any(&[r"\b", r"\B", r"\A", r"\z", r"\C"]) && !self.named_class()? {
            self.character()?;
        }
        Ok(())
    }

    fn named_class(&mut self) -> Parsed<bool> {
        if !self.take_any(&[r"\p", r"\P"]) {
            return Ok(self.take_any(&[r"\d", r"\D", r"\s", r"\S", r"\w", r"\W"]));
        }
        if self.next()? == '{' {
            self.until('}')?;
        }
        Ok(true)
    }

    /// Consumes a character class after its `[`. A `]` at the start is a literal.
    fn class(&mut self) -> Parsed<()> {
        self.take("^");
        loop {
            if let Some((name, after)) =
                (self.0.strip_prefix("[:")).and_then(|rest| rest.split_once(":]"))
            {
                if !POSIX_CLASSES.contains(&name.strip_prefix('^').unwrap_or(name)) {
                    return Err("it has an unknown class");
                }
                self.0 = after;
            } else if !self.named_class()? {
                let first = self.character()?;
                if !self.0.starts_with("-]") && self.take("-") && self.character()? < first {
                    return Err("a range has its ends reversed");
                }
            }
            if self.take("]") {
                return Ok(());
            }
        }
    }

    /// Consumes a character, which may be escaped, and returns its code.
    fn character(&mut self) -> Parsed<u32> {
        const UNKNOWN: &str = "it has an escape that RE2 does not know";
        if !self.take(r"\") {
            return self.next().map(u32::from);
        }
        let octal = self.0.chars().take(3).take_while(|c| c.is_digit(8)).count();
        let (digits, radix) = if octal > 1 || self.0.starts_with('0') {
            let (digits, after) = self.0.split_at(octal);
            self.0 = after;
            (digits, 8)
        } else if self.take("x{") {
            (self.until('}')?, 16)
        } else if self.take("x") {
            let (digits, after) = self.0.split_at_checked(2).ok_or(UNKNOWN)?;
            self.0 = after;
            (digits, 16)
        } else {
            let letter = self.next()?;
            // A letter's position in the string below, plus 7, is the code of its control character. The dot is only a
            // placeholder.
            let control = if letter == '.' {
                None
            } else {
                "a.tnvfr".find(letter)
            };
            let is_literal = letter.is_ascii() && !letter.is_ascii_alphanumeric();
            let code = control.map(|at| at as u32 + 7);
            return code.or(is_literal.then_some(letter.into())).ok_or(UNKNOWN);
        };
        let code = u32::from_str_radix(digits, radix).ok();
        let is_valid = |code: &u32| *code <= char::MAX.into() && !digits.starts_with('+');
        code.filter(is_valid).ok_or(UNKNOWN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn check_regex_follows_re2_syntax() {
        let valid = r"/a/[^/]+\.json$ /{id} a{,2} \Q*(\E+ []a-] [[:^alpha:]\d-z] \pL\p{Greek} \012\x41\x{263a}\_ (?i-s:a|)*? (?P<n>a{10}){100} ^*";
        for pattern in valid.split(' ') {
            assert_eq!(check_regex(pattern), Ok(()), "{pattern}");
        }
        let invalid = r"*.json a** a|+ (?i)* (a a) [a [] [z-a] [[:typo:]] [\b] (?=a) (?<!a)b> (?x)a (a)\1 \e \Z a\ \x4 a{1001} a{2,1} (a{10}b){101}";
        for pattern in invalid.split(' ') {
            assert!(check_regex(pattern).is_err(), "{pattern}");
        }
    }
}
