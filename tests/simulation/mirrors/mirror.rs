//! A program that keeps a copy of a prefix, written as the manual describes it. It sends one request at a time.

use std::collections::BTreeMap;

use agent_client::Response;
use agent_env::{Random as _, SeededRandom};
use serde::Deserialize;
use serde_json::Value;

/// Each name with its entry, or with `null` in a list of keys.
pub(super) type Content = BTreeMap<String, Value>;

#[derive(Debug)]
pub(super) struct Mirror {
    pub(super) host: u8,
    /// The secret of its token.
    pub(super) token: String,
    /// Whether it compares the cursors of its pages. The manual of 0.7.0 did not ask for that.
    pub(super) compares_cursors: bool,
    pub(super) is_stale: bool,
    form: &'static str,
    page_size: u64,
    pub(super) content: Content,
    /// Number of responses that were `Whole`.
    pub(super) listings: usize,
    cursor: String,
    index: u64,
    next: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Page {
    whole: bool,
    cursor: String,
    next: String,
    deleted: Vec<String>,
    #[serde(rename = "Entries", alias = "Keys")]
    rows: Vec<Value>,
}

impl Mirror {
    pub(super) fn draw(random: &SeededRandom, host: u8, token: &str) -> Self {
        let forms = ["recurse", "recurse", "keys", "keys&separator=/"];
        Self {
            host,
            token: token.to_owned(),
            compares_cursors: random.below(3) == 0,
            is_stale: random.below(3) == 0,
            form: forms[random.below(4) as usize],
            page_size: [1, 2, 3, 100][random.below(4) as usize],
            content: Content::new(),
            listings: 0,
            cursor: String::new(),
            index: 0,
            next: String::new(),
        }
    }

    /// Starts again with the first page.
    pub(super) fn restart(&mut self) {
        self.cursor.clear();
        self.next.clear();
        self.index = 0;
    }

    pub(super) fn is_between_pages(&self) -> bool {
        !self.next.is_empty()
    }

    /// The path of a plain read of the same keys.
    pub(super) fn plain_path(&self) -> String {
        format!("/v1/kv/app/?{}", self.form)
    }

    /// The path of the next request, which waits for a change for at most `wait`.
    pub(super) fn next_path(&self, wait: &str) -> String {
        let path = format!("{}&page-size={}", self.plain_path(), self.page_size);
        if self.is_between_pages() {
            return format!("{path}&page-after={}", self.next);
        }
        let stale = if self.is_stale { "&stale" } else { "" };
        let Self { cursor, index, .. } = self;
        format!("{path}&changes-since={cursor}&index={index}&wait={wait}{stale}")
    }

    /// Applies the successful response to [`Self::next_path`].
    pub(super) fn apply(&mut self, response: &Response) {
        let page: Page = serde_json::from_slice(&response.body).expect("a page");
        if !self.is_between_pages() {
            self.cursor = page.cursor;
            self.index = response.index().expect("an index");
        } else if self.compares_cursors && view(&page.cursor) != view(&self.cursor) {
            return self.restart();
        }

        if page.whole {
            self.listings += 1;
            self.content.clear();
        }
        self.content.retain(|name, _| !page.deleted.contains(name));
        self.content.extend(content_of(page.rows));
        self.next = page.next;
    }
}

pub(super) fn content_of(rows: Vec<Value>) -> Content {
    let named = rows.into_iter().map(|row| match row {
        Value::String(name) => (name, Value::Null),
        entry => (entry["Key"].as_str().expect("a key").to_owned(), entry),
    });
    named.collect()
}

fn view(cursor: &str) -> Option<&str> {
    Some(cursor.split_once('-')?.1)
}
