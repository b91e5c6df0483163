//! Checks that the index links to every page, and that the pages named in messages, samples and comments exist.

use std::fs;
use std::path::{Path, PathBuf};

use crate::ROOT;
use crate::page::{Page, has_heading};

const DIRECTORY: &str = "docs/";
const INDEX: &str = "docs/README.md";
const GENERATED: [&str; 3] = [".git", "node_modules", "target"];

/// Returns the pages that `text` names by their path in the repository, each with its anchor, which may be empty.
fn named_pages(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let is_in_name = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
    let words = text.split(move |c: char| !is_in_name(c) && !"/.#:".contains(c));
    let own = words.filter(|word| !word.contains("://") || word.contains("/consulcluster/"));
    own.filter_map(move |word| {
        let (before, _) = word.split_once(DIRECTORY)?;
        if before.ends_with(is_in_name) {
            return None;
        }
        let path = &word[before.len()..];
        let (page, rest) = path.split_at(path.find(".md")? + ".md".len());
        let anchor = rest.strip_prefix('#').unwrap_or_default();
        Some((page, anchor.trim_end_matches(['.', ':'])))
    })
}

/// Lists the files below a directory, except generated ones. Does not use git, because a source archive is not a repository.
fn source_files(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).expect("a directory") {
        let path = entry.expect("an entry").path();
        if !path.is_dir() {
            files.push(path);
        } else if !GENERATED.iter().any(|name| path.ends_with(name)) {
            files.extend(source_files(&path));
        }
    }
    files
}

#[test]
fn pages_named_in_source_files_exist() {
    let root = Path::new(ROOT);
    let mut found = 0;
    let mut broken = Vec::new();
    for file in source_files(root) {
        // Binary files name no pages.
        let Ok(text) = fs::read_to_string(&file) else {
            continue;
        };
        let file = file.display();
        let lines = (1..).zip(text.lines());
        for (number, line) in lines.filter(|(_, line)| line.contains(DIRECTORY)) {
            for (page, anchor) in named_pages(line) {
                found += 1;
                let path = root.join(page);
                if !path.is_file() {
                    broken.push(format!("{file}:{number}: there is no {page}"));
                } else if !anchor.is_empty() && !has_heading(&path, anchor) {
                    broken.push(format!("{file}:{number}: {page} has no heading #{anchor}"));
                }
            }
        }
    }
    assert!(found > 50, "only {found} names of pages were found");
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

#[test]
fn references_to_doc_pages_are_recognised_in_sentences_links_and_urls() {
    // `@` keeps these examples from being checked as pages.
    let text = "See @a/b.md. [c](../@c.md#one-two), `@d.md#three`: \
        https://example.com/consulcluster/blob/main/@e.md https://example.com/@no.md tests/@no.rs api-@no.md"
        .replace('@', DIRECTORY);
    let found = named_pages(&text).map(|(page, anchor)| (&page[DIRECTORY.len()..], anchor));
    assert_eq!(
        found.collect::<Vec<_>>(),
        [
            ("a/b.md", ""),
            ("c.md", "one-two"),
            ("d.md", "three"),
            ("e.md", "")
        ]
    );
}

#[test]
fn index_links_to_every_page() {
    let pages = Page::all(Path::new(ROOT));
    let index = pages.iter().find(|page| page.name == INDEX).expect(INDEX);
    let links = index.links();
    let is_linked = |name: &str| {
        let mut files = links.iter().filter_map(|link| link.split('#').next());
        files.any(|file| file == name)
    };
    let others = pages.iter().filter(|page| page.name != INDEX);
    let names = others.filter_map(|page| page.name.strip_prefix(DIRECTORY));
    let missing: Vec<_> = names.filter(|name| !is_linked(name)).collect();
    assert!(missing.is_empty(), "{INDEX} lacks {missing:?}");
}
