//! Generic operations on ACL objects: find, show, write, replace and delete.

use std::sync::Arc;

use hyper::StatusCode;
use serde::Serialize;
use uuid::Uuid;

use super::{LinkBody, change, changed_again, parse_id};
use crate::Context;
use crate::blocking::{Headers, read};
use crate::error::Error;
use crate::request::{Params, Request};
use crate::response::Response;
use agent_node::ReadOptions;
use agent_state::AclCommand;
/// Names of referenced objects, by id; empty for types without references.
pub(super) use agent_state::AclNames as Names;
use agent_state::queries::{AclRow, AclRows, TypedQuery};

/// Maximum number of attempts when an object is modified concurrently.
const TRIES: u32 = 8;

/// A type of ACL object: token, policy, role, auth method or binding rule.
pub(super) trait AclObject: AclRow + Clone {
    /// The type's name in error messages.
    const NOUN: &'static str;

    /// The key in request paths.
    type Key: Clone;

    /// The JSON representation.
    type View<'a>: Serialize
    where
        Self: 'a;

    fn key(&self) -> Self::Key;
    fn modify_index(&self) -> u64;
    fn view<'a>(&'a self, names: &'a Names) -> Self::View<'a>;

    fn query(key: Self::Key) -> TypedQuery<AclRows<Self>>;
    fn set(row: Box<Self>, cas: u64) -> AclCommand;

    /// The IDs of the policies and roles that the object links to.
    fn links(&self) -> Vec<Uuid> {
        Vec::new()
    }

    /// Removes the links that `stored` already had and whose policy or role has been deleted. `names` lists the policies and
    /// roles of `stored` that still exist.
    fn drop_dead_links(&mut self, _stored: &Self, _names: &Names) {}

    /// Whether the object has expired, and is treated as missing.
    fn is_over(&self, _now_ms: u64) -> bool {
        false
    }

    fn missing() -> Error {
        Error {
            status: StatusCode::NOT_FOUND,
            text: format!("Requested {} does not exist: ACL not found", Self::NOUN).into(),
        }
    }
}

/// An ACL object type that other objects can reference by ID or by name.
pub(super) trait NamedAclObject: AclObject<Key = Uuid> {
    fn query_named(name: String) -> TypedQuery<AclRows<Self>>;
}

/// Reads the objects that have not expired, with the request's consistency mode and `?index=`.
pub(super) async fn list<K: AclObject>(
    context: &Context,
    params: &Params,
    query: TypedQuery<AclRows<K>>,
) -> Result<(AclRows<K>, Headers), Error> {
    let (found, headers) = read(context, params, &query).await?;
    Ok((unexpired(context, found), headers))
}

/// Reads the objects that have not expired from the leader, in order to change them.
pub(super) async fn list_now<K: AclObject>(
    context: &Context,
    query: TypedQuery<AclRows<K>>,
) -> Result<AclRows<K>, Error> {
    let reply = context.node().read(query, ReadOptions::default()).await?;
    Ok(unexpired(context, reply.answer))
}

fn unexpired<K: AclObject>(context: &Context, mut found: AclRows<K>) -> AclRows<K> {
    let now_ms = context.unix_ms();
    found.rows.retain(|row| !row.is_over(now_ms));
    found
}

/// The only object in a result.
pub(super) fn only<K: AclObject>(mut found: AclRows<K>) -> Result<(Arc<K>, Names), Error> {
    Ok((found.rows.pop().ok_or_else(K::missing)?, found.names))
}

/// Reads the current object from the leader.
pub(super) async fn find<K: AclObject>(
    context: &Context,
    key: K::Key,
) -> Result<(Arc<K>, Names), Error> {
    only(list_now(context, K::query(key)).await?)
}

/// Like [`find`], but a missing object gives the error "Cannot find ... to delete".
pub(super) async fn find_to_delete<K: AclObject>(
    context: &Context,
    key: K::Key,
) -> Result<Arc<K>, Error> {
    match find::<K>(context, key).await {
        Ok((row, _)) => Ok(row),
        Err(error) if error == K::missing() => Err(Error::not_found(format!(
            "Cannot find {} to delete",
            K::NOUN
        ))),
        Err(error) => Err(error),
    }
}

/// Responds with the only object that the query returns.
pub(super) async fn show<K: AclObject>(
    context: &Context,
    request: &Request,
    query: TypedQuery<AclRows<K>>,
) -> Result<Response, Error> {
    let (found, headers) = list(context, &request.params, query).await?;
    let (row, names) = only(found)?;
    Ok(headers.add_to(context.json(&request.params, &row.view(&names))))
}

/// Responds with the object of that name.
pub(super) async fn show_named<K: NamedAclObject>(
    context: &Context,
    request: &Request,
) -> Result<Response, Error> {
    let name = request.rest().to_owned();
    if name.is_empty() {
        return Err(Error::bad_request(format!("Missing {} Name", K::NOUN)));
    }
    show::<K>(context, request, K::query_named(name)).await
}

/// Writes an object and responds with it; `None` if it was modified concurrently.
pub(super) async fn write<K: AclObject>(
    context: &Context,
    request: &Request,
    row: K,
    cas: u64,
) -> Result<Option<Response>, Error> {
    if !change(context, K::set(Box::new(row.clone()), cas)).await? {
        return Ok(None);
    }
    let (row, names) = read_back(context, row).await;
    Ok(Some(context.json(&request.params, &row.view(&names))))
}

/// Reads back an object that was just written, for its indexes and link names. If the read fails, the written object is returned,
/// because the write may have removed the caller's own permission and the response may hold the only copy of a secret.
pub(super) async fn read_back<K: AclObject>(context: &Context, row: K) -> (Arc<K>, Names) {
    let key = row.key();
    find::<K>(context, key).await.unwrap_or_else(|_| {
        let names: Names = row
            .links()
            .into_iter()
            .map(|id| (id, String::new()))
            .collect();
        (Arc::new(row), names)
    })
}

/// Replaces an object by the result of `make`, and responds with it.
pub(super) async fn replace<K: AclObject>(
    context: &Context,
    request: &Request,
    key: K::Key,
    make: impl Fn(&K) -> Result<K, Error>,
) -> Result<Response, Error> {
    for _ in 0..TRIES {
        let (known, names) = find::<K>(context, key.clone()).await?;
        let mut row = make(&known)?;
        row.drop_dead_links(&known, &names);
        let written = write(context, request, row, known.modify_index());
        if let Some(response) = written.await? {
            return Ok(response);
        }
    }
    Err(changed_again())
}

/// [`AclObject::drop_dead_links`] for one list of links.
pub(super) fn drop_dead(links: &mut Vec<Uuid>, stored: &[Uuid], names: &Names) {
    links.retain(|id| names.contains_key(id) || !stored.contains(id));
}

/// Deletes an object by proposing `step`. Fails with 404 if the object does not exist.
pub(super) async fn delete<K: AclObject>(
    context: &Context,
    request: &Request,
    key: K::Key,
    step: AclCommand,
) -> Result<Response, Error> {
    find_to_delete::<K>(context, key).await?;
    change(context, step).await?;
    Ok(context.json(&request.params, &true))
}

/// Parses the id in a path.
pub(super) fn id_in_path<K: AclObject<Key = Uuid>>(rest: &str) -> Result<Uuid, Error> {
    let what = format!("{} ID", K::NOUN);
    match rest {
        "" => Err(Error::bad_request(format!("Missing {what}"))),
        id => parse_id(id, &what),
    }
}

/// Refuses an id in the body of a create request.
pub(super) fn refuse_id<K: AclObject>(id: &str) -> Result<(), Error> {
    match id {
        "" => Ok(()),
        _ => Err(Error::bad_request(format!(
            "Cannot specify the ID when creating a new {}",
            K::NOUN
        ))),
    }
}

/// Resolves references to ids, without duplicates.
pub(super) async fn ids_of<K: NamedAclObject>(
    context: &Context,
    links: Vec<LinkBody>,
) -> Result<Vec<Uuid>, Error> {
    let mut ids = Vec::new();
    for link in links {
        let id = match link.id.as_str() {
            "" => id_of::<K>(context, link.name).await?,
            id => parse_id(id, &format!("{} ID", K::NOUN))?,
        };
        if !ids.contains(&id) {
            ids.push(id);
        }
    }
    Ok(ids)
}

async fn id_of<K: NamedAclObject>(context: &Context, name: String) -> Result<Uuid, Error> {
    let mut found = list_now(context, K::query_named(name.clone())).await?;
    match found.rows.pop() {
        Some(row) => Ok(row.key()),
        None => Err(Error::internal(format!(
            "No such ACL {} with name {name:?}",
            K::NOUN
        ))),
    }
}
