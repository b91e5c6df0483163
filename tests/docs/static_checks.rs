//! Checks commands that a test cannot run: programs must accept the arguments, and files and make targets must exist.

use std::fs;
use std::iter::Peekable;
use std::path::Path;
use std::process::Command;
use std::str::Chars;

/// Directories of the repository whose files appear in commands.
const FOLDERS: [&str; 6] = [
    "charts/",
    "crds/",
    "deploy/",
    "docs/",
    "operator/",
    "tests/",
];

/// Placeholder for a variable or command substitution, whose value is unknown.
const UNKNOWN: char = '\u{fffd}';

/// The problems of the commands in a block, one sentence each.
pub(crate) fn problems(root: &Path, bin: &Path, block: &str) -> Vec<String> {
    let mut problems = Vec::new();
    for line in block.replace("\\\n", " ").lines() {
        let words = words(line);
        let known = words.iter().filter(|word| !word.contains(UNKNOWN));
        let files = known.filter(|word| FOLDERS.iter().any(|folder| word.starts_with(folder)));
        let missing = files.filter(|file| !root.join(file).exists());
        problems.extend(missing.map(|file| format!("there is no {file}")));
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        problems.extend(match &words[..] {
            ["make", rest @ ..] => unknown_target(root, rest),
            ["agent", rest @ ..] => invalid_argument(bin, "agent", rest),
            ["operator", rest @ ..] => invalid_argument(bin, "operator", rest),
            ["kubectl", "consulcluster", rest @ ..] => {
                invalid_argument(bin, "kubectl-consulcluster", rest)
            }
            _ => None,
        });
    }
    problems
}

/// The words of a line's first command, as a shell splits them.
fn words(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word = None::<String>;
    let mut quote = None;
    let mut rest = line.chars().peekable();
    while let Some(c) = rest.next() {
        match (quote, c) {
            (None, '\'' | '"') => {
                quote = Some(c);
                word.get_or_insert_default();
            }
            (Some(open), _) if open == c => quote = None,
            (None | Some('"'), '$') => {
                skip_expansion(&mut rest);
                word.get_or_insert_default().push(UNKNOWN);
            }
            (None, '|' | '>' | '<' | ';' | '&') => break,
            (None, '#') if word.is_none() => break,
            (None, c) if c.is_whitespace() => words.extend(word.take()),
            (_, c) => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    words
}

/// Skips what follows a dollar sign: a name, or everything up to the matching bracket.
fn skip_expansion(rest: &mut Peekable<Chars<'_>>) {
    if !matches!(rest.peek(), Some('(' | '{')) {
        while rest.next_if(|c| c.is_alphanumeric() || *c == '_').is_some() {}
        return;
    }
    let mut depth = 0;
    for c in rest {
        match c {
            '(' | '{' => depth += 1,
            ')' | '}' => depth -= 1,
            _ => {}
        }
        if depth == 0 {
            return;
        }
    }
}

fn unknown_target(root: &Path, words: &[&str]) -> Option<String> {
    let makefile = fs::read_to_string(root.join("Makefile")).expect("a Makefile");
    let has = |target: &str| {
        makefile
            .lines()
            .any(|line| line.starts_with(&format!("{target}:")))
    };
    let mut targets = words.iter().filter(|word| !word.contains('='));
    let missing = targets.find(|target| !has(target))?;
    Some(format!("there is no make target {missing}"))
}

/// Compares arguments with the help of their program, and returns the first problem. The command itself is never run,
/// because some commands take `-help` as an argument.
fn invalid_argument(bin: &Path, program: &str, words: &[&str]) -> Option<String> {
    let help = |verbs: &[&str]| {
        let output = Command::new(bin.join(program))
            .args(verbs)
            .arg("--help")
            .output();
        let output = output.expect("the program runs");
        String::from_utf8_lossy(&output.stdout).into_owned()
    };

    // Without a command, `agent` starts the agent.
    let is_plain_agent =
        program == "agent" && words.first().is_none_or(|word| word.starts_with('-'));
    let mut verbs = if is_plain_agent {
        vec!["agent"]
    } else {
        Vec::new()
    };
    let mut rest = words;
    let mut text = help(&verbs);
    while let Some((_, commands)) = text.rsplit_once("\nCommands:\n") {
        let is_command = |name: &str| {
            let mut lines = commands.lines().map(str::trim_start);
            lines.any(|line| {
                line.strip_prefix(name)
                    .is_some_and(|line| line.starts_with("  "))
            })
        };
        // Some commands have two words, such as `raft list-peers`.
        let len = (1..=2).find(|len| {
            rest.get(..*len)
                .is_some_and(|name| is_command(&name.join(" ")))
        });
        let Some(len) = len else {
            let is_whole = rest.iter().all(|word| word.starts_with('-'));
            return (!is_whole).then(|| format!("{program} has no command {}", rest.join(" ")));
        };
        verbs.extend(&rest[..len]);
        rest = &rest[len..];
        text = help(&verbs);
    }

    let known: Vec<_> = text
        .split(|c: char| c.is_whitespace() || c == ',')
        .filter(|word| word.starts_with('-'))
        .map(|word| word.trim_start_matches('-'))
        .collect();
    let flags = rest.iter().take_while(|word| **word != "--");
    let flags = flags.filter_map(|word| {
        word.strip_prefix('-')?
            .trim_start_matches('-')
            .split('=')
            .next()
    });
    let mut flags = flags.filter(|flag| flag.starts_with(char::is_alphabetic));
    let unknown = flags.find(|flag| !known.contains(flag))?;
    Some(format!(
        "{program} {} has no flag {unknown}",
        verbs.join(" ")
    ))
}

#[test]
fn words_are_split_like_in_a_shell() {
    let split = |line| words(line).join("|");
    assert_eq!(
        split("agent kv put 'a b' \"c d\"  # why"),
        "agent|kv|put|a b|c d"
    );
    assert_eq!(split("agent info | grep x"), "agent|info");
    assert_eq!(
        split("a \"$(b \"c\" $(d))e\" ${F}g $h/i"),
        "a|\u{fffd}e|\u{fffd}g|\u{fffd}/i"
    );
}
