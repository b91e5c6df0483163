//! Parses and formats sizes in bytes. Pure.

const UNITS: [(&str, u64); 4] = [
    ("Ti", 1 << 40),
    ("Gi", 1 << 30),
    ("Mi", 1 << 20),
    ("Ki", 1 << 10),
];

/// Parses a whole number with an optional unit: `64MiB`, or as in Kubernetes `64Mi`; `MB` and `M` are decimal.
pub fn parse(text: &str) -> Option<u64> {
    let (number, unit) = text.split_at(
        text.find(|c: char| !c.is_ascii_digit())
            .unwrap_or(text.len()),
    );
    let unit = unit.trim_start().to_ascii_lowercase();
    let factor = match unit.strip_suffix('b').unwrap_or(&unit) {
        "" => 1,
        "k" => 1_000,
        "m" => 1_000_000,
        "g" => 1_000_000_000,
        "t" => 1_000_000_000_000,
        unit => {
            UNITS
                .iter()
                .find(|(name, _)| name.eq_ignore_ascii_case(unit))?
                .1
        }
    };
    number.parse::<u64>().ok()?.checked_mul(factor)
}

/// Formats a size with a binary unit, such as `1.5 MiB`.
pub fn print(bytes: u64) -> String {
    match UNITS.iter().find(|(_, size)| bytes >= *size) {
        Some((unit, size)) => {
            let number = format!("{:.1}", bytes as f64 / *size as f64);
            format!("{} {unit}B", number.trim_end_matches(".0"))
        }
        None => format!("{bytes} B"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_parsed_with_binary_and_decimal_units() {
        for text in ["64MiB", "64Mi", "64 mib", "67108864"] {
            assert_eq!(parse(text).map(print).as_deref(), Some("64 MiB"), "{text}");
        }
        assert_eq!(parse("2GB"), Some(2_000_000_000));
        for text in ["", "MiB", "-1", "1.5Gi", "1x", "99999999999Ti"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
