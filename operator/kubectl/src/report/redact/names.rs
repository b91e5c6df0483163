//! Decides from a name whether its value is secret.

/// Endings of the words that name a secret.
const SECRET_ENDINGS: [&str; 8] = [
    "accesskey",
    "apikey",
    "credential",
    "passwd",
    "password",
    "privatekey",
    "secret",
    "token",
];

/// Other words that name a secret. Headers often contain one.
const SECRET_WORDS: [&str; 9] = [
    "authorization",
    "cookie",
    "encrypt",
    "header",
    "jwt",
    "pass",
    "passphrase",
    "pwd",
    "signature",
];

/// Words that name a secret if the next word is `key`.
const SECRET_KEYS: [&str; 10] = [
    "access",
    "api",
    "encrypt",
    "encryption",
    "gossip",
    "master",
    "private",
    "secret",
    "shared",
    "signing",
];

/// Last words of names that only describe or locate a secret, such as `secretName` or `token_ttl`.
const PUBLIC_ENDINGS: [&str; 9] = [
    "file", "files", "name", "names", "path", "ref", "refs", "seconds", "ttl",
];

/// Other names whose values are not secret: a settings block, a request to rotate a key, and the name of a Secret.
const PUBLIC_NAMES: [&str; 3] = [
    "auto_encrypt",
    "consulcluster.dev/rotate-gossip-key",
    "credentialsSecret",
];

/// Whether an argument is a flag whose value, a secret, is the next argument.
pub(super) fn is_secret_flag(argument: &str) -> bool {
    argument.starts_with('-') && !argument.contains('=') && names_secret(argument)
}

/// Whether values with this name are secret.
pub(super) fn names_secret(name: &str) -> bool {
    let words = words(name);
    let last = words.last().map(String::as_str).unwrap_or_default();
    if PUBLIC_ENDINGS.contains(&last) || PUBLIC_NAMES.contains(&name) {
        return false;
    }
    let is_secret = |word: &String| {
        let word = word.trim_end_matches(|c: char| c.is_ascii_digit());
        let singular = word.strip_suffix('s').unwrap_or(word);
        SECRET_WORDS.contains(&word)
            || SECRET_WORDS.contains(&singular)
            || SECRET_ENDINGS.iter().any(|end| singular.ends_with(*end))
    };
    let is_key = |pair: &[String]| match pair {
        [kind, key] => key.starts_with("key") && SECRET_KEYS.contains(&kind.as_str()),
        _ => false,
    };
    words.iter().any(is_secret) || words.windows(2).any(is_key)
}

/// Words of a name in lower case. They are the same in `secretAccessKey` and `SECRET_ACCESS_KEY`.
pub(super) fn words(name: &str) -> Vec<String> {
    let mut words: Vec<String> = Vec::new();
    let mut before = '_';
    let mut chars = name.chars().peekable();
    while let Some(c) = chars.next() {
        let begins_word = c.is_ascii_uppercase()
            && (!before.is_ascii_uppercase() || chars.peek().is_some_and(char::is_ascii_lowercase));
        if c.is_ascii_alphanumeric() {
            match words.last_mut() {
                Some(word) if before.is_ascii_alphanumeric() && !begins_word => {
                    word.push(c.to_ascii_lowercase());
                }
                _ => words.push(c.to_ascii_lowercase().to_string()),
            }
        }
        before = c;
    }
    words
}
