//! Parses a Markdown page into fenced blocks, headings and links.

use std::fs;
use std::path::Path;

/// What the test does with a block, from the info string of its fence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Kind {
    /// `sh`, or `sh terminal NAME`: run it.
    Run {
        /// The terminal in which the last command stays in the foreground.
        terminal: Option<String>,
    },
    /// `sh` and any other word: check it without running it.
    ReadOnly,
    /// `text output`: lines that the block before it prints.
    Output,
    /// `text terminal NAME`: the next lines that the program in that terminal prints, in order.
    Progress {
        /// The name of the terminal.
        terminal: String,
    },
    /// `hcl`: a part of an agent's configuration.
    Hcl,
    /// Anything else.
    Other,
}

impl Kind {
    fn of(info: &str) -> Self {
        match info.split_whitespace().collect::<Vec<_>>()[..] {
            ["sh"] => Kind::Run { terminal: None },
            ["sh", "terminal", name] => Kind::Run {
                terminal: Some(name.to_owned()),
            },
            ["sh", ..] => Kind::ReadOnly,
            ["text", "output"] => Kind::Output,
            ["text", "terminal", name] => Kind::Progress {
                terminal: name.to_owned(),
            },
            ["hcl"] => Kind::Hcl,
            _ => Kind::Other,
        }
    }
}

/// A fenced block.
#[derive(Debug)]
pub(crate) struct Block {
    /// Line number of the opening fence, starting at 1.
    pub(crate) line: usize,
    pub(crate) kind: Kind,
    pub(crate) text: String,
}

/// A page.
#[derive(Debug)]
pub(crate) struct Page {
    /// Path below the root of the repository.
    pub(crate) name: String,
    pub(crate) blocks: Vec<Block>,
    /// Everything outside of blocks.
    prose: String,
}

impl Page {
    /// README.md and all pages below docs/.
    ///
    /// # Panics
    /// If a page cannot be read.
    pub(crate) fn all(root: &Path) -> Vec<Self> {
        let mut names = vec!["README.md".to_owned()];
        find(root, "docs", &mut names);
        let read = |name: String| {
            let text = fs::read_to_string(root.join(&name)).expect("a page");
            Self::parse(name, &text)
        };
        names.into_iter().map(read).collect()
    }

    fn parse(name: String, text: &str) -> Self {
        let mut blocks = Vec::new();
        let mut prose = String::new();
        let mut lines = text.lines().enumerate();
        while let Some((number, line)) = lines.next() {
            let Some(info) = line.trim_start().strip_prefix("```") else {
                prose.push_str(line);
                prose.push('\n');
                continue;
            };
            let inside = lines.by_ref().map(|(_, line)| line);
            let inside = inside.take_while(|line| !line.trim_start().starts_with("```"));
            blocks.push(Block {
                line: number + 1,
                kind: Kind::of(info),
                text: inside.map(|line| format!("{line}\n")).collect(),
            });
        }
        Self {
            name,
            blocks,
            prose,
        }
    }

    /// Whether the page has blocks to run.
    pub(crate) fn has_commands(&self) -> bool {
        let run = |block: &Block| matches!(block.kind, Kind::Run { .. } | Kind::Hcl);
        self.blocks.iter().any(run)
    }

    /// Returns the targets of the page's links within the repository, as they are written.
    pub(crate) fn links(&self) -> Vec<String> {
        // Brackets in inline code are not links.
        let text = self
            .prose
            .lines()
            .flat_map(|line| line.split('`').step_by(2));
        let text: String = text.collect();
        let links = text.split("](").skip(1);
        let links = links.filter_map(|rest| rest.split(')').next());
        let inside = links.filter(|link| !link.contains("://") && !link.starts_with("mailto:"));
        inside.map(str::to_owned).collect()
    }

    /// Links to files or headings that do not exist.
    pub(crate) fn broken_links(&self, root: &Path) -> Vec<String> {
        let folder = Path::new(&self.name).parent().expect("a file");
        let broken = self.links().into_iter().filter(|link| {
            let (file, heading) = link.split_once('#').unwrap_or((link, ""));
            let own = root.join(&self.name);
            let path = if file.is_empty() {
                own
            } else {
                root.join(folder).join(file)
            };
            !path.exists() || !(heading.is_empty() || has_heading(&path, heading))
        });
        broken
            .map(|link| format!("{}: {link}", self.name))
            .collect()
    }
}

/// Collects all pages below a directory.
fn find(root: &Path, folder: &str, names: &mut Vec<String>) {
    let entries = fs::read_dir(root.join(folder)).expect("a folder of pages");
    let mut found: Vec<_> = entries
        .map(|entry| entry.expect("a folder of pages").file_name())
        .map(|name| format!("{folder}/{}", name.to_string_lossy()))
        .collect();
    found.sort();
    for name in found {
        if root.join(&name).is_dir() {
            find(root, &name, names);
        } else if name.ends_with(".md") {
            names.push(name);
        }
    }
}

/// Whether a page has a heading with this anchor, as websites derive it from the text.
pub(crate) fn has_heading(path: &Path, anchor: &str) -> bool {
    let text = fs::read_to_string(path).expect("a page");
    let headings = text.lines().filter(|line| line.starts_with('#'));
    headings
        .map(|line| line.trim_start_matches('#').trim())
        .any(|heading| {
            let kept = heading.to_lowercase();
            let kept = kept
                .chars()
                .filter(|c| c.is_alphanumeric() || " -_".contains(*c));
            kept.map(|c| if c == ' ' { '-' } else { c })
                .eq(anchor.chars())
        })
}
