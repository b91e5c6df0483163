//! Rewrites syntax that Go's regular expressions allow, but `regex_lite` rejects. Pure.

/// Replaces `\Q...\E`, and escapes characters that Go treats as literals in their position.
pub(super) fn translate(pattern: &str) -> String {
    let mut out = String::new();
    let mut rest = pattern;
    let mut in_class = false;
    while let Some(first) = rest.chars().next() {
        if !in_class && let Some(quoted) = rest.strip_prefix(r"\Q") {
            let (literal, after) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
            out.push_str(&regex_lite::escape(literal));
            rest = after;
            continue;
        }

        let is_literal = match first {
            '{' => !is_repetition(&rest[1..]),
            '[' => in_class && !rest.starts_with("[:"),
            '&' | '~' => in_class,
            '-' => in_class && CLASS_ENDS.iter().any(|end| out.ends_with(end)),
            _ => false,
        };

        let up_to = |end: char| rest.find(end).map_or(rest.len(), |at| at + 1);
        let len = match first {
            _ if is_literal => 1,
            '\\' if rest.starts_with(r"\x{") => up_to('}'),
            '\\' => 1 + rest[1..].chars().next().map_or(0, char::len_utf8),
            '[' if in_class => up_to(']'),
            // A bracket at the start of a class does not end it.
            '[' => ["[]", "[^]"]
                .into_iter()
                .find(|start| rest.starts_with(start))
                .map_or(1, str::len),
            _ => first.len_utf8(),
        };

        in_class = first == '[' || (in_class && first != ']');
        if is_literal {
            out.push('\\');
        }
        out.push_str(&rest[..len]);
        rest = &rest[len..];
    }
    out
}

/// The suffixes of character classes, such as `\d` and `[:alpha:]`. A `-` after one of them does not form a range.
const CLASS_ENDS: [&str; 7] = [r"\d", r"\D", r"\s", r"\S", r"\w", r"\W", ":]"];

/// Whether the text after a brace begins like `2}`, `2,}` or `2,3}`.
fn is_repetition(text: &str) -> bool {
    let is_digit = |c: char| c.is_ascii_digit();
    let rest = text.trim_start_matches(is_digit);
    let rest = rest.strip_prefix(',').unwrap_or(rest);
    text.starts_with(is_digit) && rest.trim_start_matches(is_digit).starts_with('}')
}

#[cfg(test)]
mod tests {
    use crate::pattern;

    #[test]
    fn go_patterns_match_as_in_go() {
        for (text, matching, other) in [
            (r"^[\w-.]+$", "a-b.c", "a/b"),
            (r"^\Qa.b[\E+$", "a.b[[", "axb["),
            (r"^\Qä.", "ä.", "äx"),
            (r"^{a{2,3}}$", "{aa}", "{a}"),
            (r"^a{,2}\x{41}$", "a{,2}A", "aaA"),
            (r"^[][[:digit:]{]+$", "][1{", "a"),
        ] {
            let regex = pattern(text).expect(text);
            assert!(regex.is_match(matching) && !regex.is_match(other), "{text}");
        }
        for wrong in ["(", "[a", "\\", "a{3,2}", "[[:"] {
            assert!(pattern(wrong).is_err(), "{wrong}");
        }
    }
}
