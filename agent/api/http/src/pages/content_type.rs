//! The media types of files. Pure.

const HTML: &str = "text/html; charset=utf-8";

/// The media type of a file, from its extension or, if it has none, from its first bytes.
pub(super) fn content_type(name: &str, bytes: &[u8]) -> &'static str {
    let file = name.rsplit('/').next().unwrap_or(name);
    let ending = file.rsplit_once('.').map(|(_, ending)| ending);
    let ending = ending.unwrap_or_default().to_ascii_lowercase();
    match ending.as_str() {
        "css" => "text/css; charset=utf-8",
        "gif" => "image/gif",
        "htm" | "html" => HTML,
        "ico" => "image/x-icon",
        "jpeg" | "jpg" => "image/jpeg",
        "js" | "mjs" => "text/javascript; charset=utf-8",
        "json" | "map" => "application/json",
        "png" => "image/png",
        "svg" => "image/svg+xml",
        "txt" => "text/plain; charset=utf-8",
        "wasm" => "application/wasm",
        "webp" => "image/webp",
        "woff" => "font/woff",
        "woff2" => "font/woff2",
        "" if bytes.trim_ascii_start().starts_with(b"<") => HTML,
        _ => "application/octet-stream",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_type_is_derived_from_the_file_name() {
        for (name, bytes, wanted) in [
            ("assets/main.js", "", "text/javascript; charset=utf-8"),
            ("assets/main.js.map", "", "application/json"),
            ("LOGO.SVG", "", "image/svg+xml"),
            ("a.js/b", "", "application/octet-stream"),
            ("oidc/callback", "\n<!DOCTYPE html>", HTML),
            ("a.bin", "<", "application/octet-stream"),
        ] {
            assert_eq!(content_type(name, bytes.as_bytes()), wanted, "{name}");
        }
    }
}
