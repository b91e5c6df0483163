//! Reads the keys with a prefix page by page, and follows their changes.

use hyper::StatusCode;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Serialize};

use super::{Client, Error, KvPair, escape_path, query};

/// How long a blocking query waits. The timeout of the client must be longer.
const WAIT: &str = "300s";

/// Maximum number of times that a listing starts again within one call.
const RESTARTS_MAX: usize = 2;

/// A page of the entries with a prefix.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct KvPage {
    /// Sorted by key.
    pub entries: Vec<KvPair>,
    /// The key to pass as `after` to read the next page; empty on the last page.
    pub next: String,
}

/// The changes below a prefix. `E` is the type of an entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct KvChanges<E = KvPair> {
    /// Whether `entries` is a complete listing instead of only the changes. If so, every key that is missing from it has been
    /// deleted.
    pub whole: bool,
    /// The new and changed entries.
    pub entries: Vec<E>,
    /// The deleted keys.
    pub deleted: Vec<String>,
}

/// A reader's position in the changes below a prefix. The default is the position before the first read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KvPosition {
    /// The index for the next blocking query. With 0, that query returns at once.
    pub index: u64,
    cursor: String,
    /// Whether the cursor is that of a listing of several pages. The next election invalidates such a cursor, unless a read
    /// without `stale` has confirmed it.
    is_provisional: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct PageJson<E> {
    whole: bool,
    entries: Vec<E>,
    deleted: Vec<String>,
    next: String,
    cursor: String,
}

impl<E> PageJson<E> {
    /// The part of the cursor that is the same in all pages that fit together.
    fn view(&self) -> Option<&str> {
        Some(self.cursor.split_once('-')?.1)
    }
}

impl Client {
    /// Reads up to `size` entries below `prefix` whose keys sort after `after`. Pass an empty `after` for the first page.
    /// `params` are as for [`Client::kv_get`].
    ///
    /// # Errors
    /// Any [`Error`].
    pub async fn kv_page(
        &self,
        prefix: &str,
        after: &str,
        size: usize,
        params: &[(&str, Option<&str>)],
    ) -> Result<KvPage, Error> {
        let size = size.to_string();
        let own = [("page-after", after), ("page-size", size.as_str())];
        Ok(self.get_page(&path(prefix, &own, params)).await?.0)
    }

    /// Waits up to five minutes for changes below `prefix`, and advances `position` past them. The result may be empty. The first
    /// call returns all entries, as does any call for which the server cannot determine the changes.
    ///
    /// # Errors
    /// Any [`Error`]. The position is then unchanged.
    pub async fn kv_changes<E: DeserializeOwned>(
        &self,
        prefix: &str,
        position: &mut KvPosition,
        params: &[(&str, Option<&str>)],
    ) -> Result<KvChanges<E>, Error> {
        // Later pages must not be stale. A lagging server could return a page that is older than the cursor, and the changes in
        // between would never be reported.
        let mut current = params.to_vec();
        current.retain(|(name, _)| !["stale", "max_stale"].contains(name));
        let params = if position.is_provisional {
            &current
        } else {
            params
        };

        let index = position.index.to_string();
        let own = [
            ("changes-since", position.cursor.as_str()),
            ("index", index.as_str()),
            ("wait", WAIT),
        ];
        let (mut first, mut index) = self.get_page(&path(prefix, &own, params)).await?;

        let mut restarts = 0;
        while !self.add_later_pages(prefix, &mut first, &current).await? {
            if restarts == RESTARTS_MAX {
                return Err(Error::UnstableListing);
            }
            restarts += 1;
            let path = path(prefix, &[("changes-since", "")], &current);
            (first, index) = self.get_page(&path).await?;
        }

        // Keep the first page's cursor, so that the next call returns the changes made while the later pages were read.
        *position = KvPosition {
            index,
            cursor: first.cursor,
            is_provisional: !first.next.is_empty(),
        };
        Ok(KvChanges {
            whole: first.whole,
            entries: first.entries,
            deleted: first.deleted,
        })
    }

    /// Adds the entries of the remaining pages to the first one. Returns false if a page does not fit, because it was read with
    /// other permissions or under another leader.
    async fn add_later_pages<E: DeserializeOwned>(
        &self,
        prefix: &str,
        first: &mut PageJson<E>,
        params: &[(&str, Option<&str>)],
    ) -> Result<bool, Error> {
        let mut next = first.next.clone();
        while !next.is_empty() {
            let path = path(prefix, &[("page-after", &next)], params);
            let (page, _): (PageJson<E>, _) = self.get_page(&path).await?;
            if page.view() != first.view() {
                return Ok(false);
            }
            first.entries.extend(page.entries);
            next = page.next;
        }
        Ok(true)
    }

    /// Fetches a page and returns it with its `X-Consul-Index`.
    async fn get_page<T: DeserializeOwned>(&self, path: &str) -> Result<(T, u64), Error> {
        let response = self.get(path).await?;
        // Consul ignores the paging parameters, and responds as to an ordinary KV read: with a 404 or a JSON array.
        if response.status == StatusCode::NOT_FOUND || response.body.starts_with(b"[") {
            return Err(Error::Decode {
                url: self.inner.endpoint.url(path),
                source: serde_json::Error::custom(
                    "paging and following KV changes need an agent of consulcluster, not of Consul",
                ),
            });
        }

        let response = response.success()?;
        Ok((self.decode(path, &response)?, response.index().unwrap_or(0)))
    }
}

fn path(prefix: &str, own: &[(&str, &str)], params: &[(&str, Option<&str>)]) -> String {
    let own = own.iter().map(|(name, value)| (*name, Some(*value)));
    let all = [("recurse", None)].into_iter().chain(own);
    let query = query(all.chain(params.iter().copied()));
    format!("/v1/kv/{}{query}", escape_path(prefix))
}

#[cfg(test)]
mod tests {
    use agent_testing::ScriptedServer;

    use super::*;

    /// A response with one entry, which is a plain string.
    fn page(whole: bool, cursor: &str, entry: &str, next: &str) -> (u16, &'static str) {
        let page = serde_json::json!({
            "Whole": whole, "Cursor": cursor, "Entries": [entry], "Deleted": [], "Next": next,
        });
        (200, page.to_string().leak())
    }

    async fn serve(pages: &[(u16, &'static str)]) -> (ScriptedServer, Client) {
        let server = ScriptedServer::start(pages).await;
        let client = Client::new(&server.address).expect("an address");
        (server, client)
    }

    #[tokio::test]
    async fn later_pages_and_the_first_changes_after_them_are_not_stale() {
        for param in [("stale", None), ("max_stale", Some("5s"))] {
            let (server, client) = serve(&[
                page(true, "5-a1", "a", "a"),
                page(false, "6-a1", "b", ""),
                page(false, "6-a0", "c", ""),
                page(false, "7-a0", "d", ""),
            ])
            .await;
            let mut position = KvPosition::default();
            for _ in 0..3 {
                let changes = client
                    .kv_changes::<String>("", &mut position, &[param])
                    .await;
                changes.expect("changes");
            }

            let lines = server.lines();
            let are_stale: Vec<_> = lines.iter().map(|line| line.contains("stale")).collect();
            assert_eq!(are_stale, [true, false, false, true], "{lines:?}");
        }
    }

    #[tokio::test]
    async fn listing_starts_again_without_waiting_if_a_page_does_not_fit() {
        let (server, client) = serve(&[
            page(true, "5-a1", "old", "old"),
            page(false, "6-b1", "other", ""),
            page(true, "6-b1", "a", "a"),
            page(false, "7-b1", "b", ""),
        ])
        .await;
        let mut position = KvPosition::default();
        let changes = client.kv_changes::<String>("", &mut position, &[]).await;

        assert_eq!(changes.expect("a listing").entries, ["a", "b"]);
        assert_eq!(position.cursor, "6-b1");
        assert!(!server.lines()[2].contains("index"));
    }
}
