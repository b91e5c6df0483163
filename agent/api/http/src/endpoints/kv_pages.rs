//! `GET /v1/kv/PREFIX` with pagination or incremental changes. Consul does not have these parameters.

use std::sync::Arc;

use serde::Serialize;

use crate::Context;
use crate::blocking::Read;
use crate::error::Error;
use crate::list::json_in_object;
use crate::render;
use crate::request::Params;
use crate::response::Response;
use agent_node::Consistency;
use agent_state::{KV_PAGE_KEYS_MAX, KvCursor, KvForm, KvPage, KvPageQuery, KvStart, queries};

const CHANGES_SINCE: &str = "changes-since";
const PAGE_AFTER: &str = "page-after";
const PAGE_SIZE: &str = "page-size";

/// The response without its entries or keys.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Head {
    whole: bool,
    cursor: String,
    next: Arc<str>,
    deleted: Vec<Arc<str>>,
}

/// Whether a read of a prefix asks for a page or for changes.
pub(super) fn is_requested(params: &Params) -> bool {
    let mut names = [CHANGES_SINCE, PAGE_AFTER, PAGE_SIZE].into_iter();
    names.any(|name| params.has(name))
}

pub(super) async fn read(
    context: &Context,
    params: &Params,
    prefix: String,
    form: KvForm,
) -> Result<Response, Error> {
    let page_query = KvPageQuery {
        prefix,
        form: form.clone(),
        start: start(params)?,
        page_size: page_size(params)?,
    };
    let since = page_query.since();
    let query = queries::kv_page(page_query);

    let render = async |mut page: Box<KvPage>| {
        if let Some(since) = since
            && !page.is_whole
            && Read::new(context, params, query.query())?.consistency() == Consistency::Stale
        {
            page.cursor = page.cursor.as_provisional_as(since);
        }
        Ok(show(context, params, &form, *page))
    };
    render::list(context, params, &query, None, render).await
}

fn show(context: &Context, params: &Params, form: &KvForm, page: KvPage) -> Response {
    let head = Head {
        whole: page.is_whole,
        cursor: format!("{}-{:x}", page.cursor.index, page.cursor.view),
        next: page.next.unwrap_or_default(),
        deleted: page.deleted,
    };

    let pretty = context.is_pretty(params);
    let memory = context.memory();
    match form {
        KvForm::Entries => json_in_object(&head, "Entries", page.entries, pretty, memory),
        KvForm::Keys { .. } => json_in_object(&head, "Keys", page.keys, pretty, memory),
    }
}

fn start(params: &Params) -> Result<KvStart, Error> {
    let after = params.get(PAGE_AFTER).unwrap_or_default();
    let Some(text) = params.non_empty(CHANGES_SINCE) else {
        return Ok(KvStart::After(after.to_owned()));
    };
    if !after.is_empty() {
        return Err(Error::bad_request(
            "changes-since and page-after cannot be combined: ask for further pages without changes-since",
        ));
    }

    let cursor = text.split_once('-').and_then(|(index, view)| {
        Some(KvCursor {
            index: index.parse().ok()?,
            view: u64::from_str_radix(view, 16).ok()?,
        })
    });
    cursor.map(KvStart::Since).ok_or_else(|| {
        Error::bad_request(
            "Invalid changes-since: pass the Cursor of an earlier response, or nothing",
        )
    })
}

fn page_size(params: &Params) -> Result<usize, Error> {
    match params.get(PAGE_SIZE).map(str::parse) {
        None => Ok(KV_PAGE_KEYS_MAX),
        Some(Ok(size @ 1..=KV_PAGE_KEYS_MAX)) => Ok(size),
        Some(_) => Err(Error::bad_request(format!(
            "Invalid page-size: pass a number from 1 to {KV_PAGE_KEYS_MAX}"
        ))),
    }
}
