//! Validation of `service-intentions`.

use std::collections::BTreeSet;

use super::routing::{headers, relative_path};
use super::{ValidationError, count_set};
use crate::intentions::{ANY, TYPE, is_partial_wildcard};
use crate::model::{Permission, ServiceIntentions};

pub(super) fn service_intentions(
    name: &str,
    entry: &ServiceIntentions,
) -> Result<(), ValidationError> {
    if is_partial_wildcard(name) {
        return Err(ValidationError::PartialWildcardDestination);
    }
    if entry.sources.is_empty() && !entry.jwt.is_set() {
        return Err(ValidationError::NoSources);
    }

    let mut names = BTreeSet::new();
    for (at, source) in entry.sources.iter().enumerate() {
        let path = || format!("Sources[{at}]");
        if source.name.is_empty() {
            return Err(ValidationError::SourceWithoutName { path: path() });
        }
        if is_partial_wildcard(&source.name) {
            return Err(ValidationError::PartialWildcardSource { path: path() });
        }
        if !names.insert((&source.name, &source.peer)) {
            let name = source.name.clone();
            return Err(ValidationError::DuplicateSource { path: path(), name });
        }
        if source.r#type != TYPE {
            return Err(ValidationError::InvalidSourceType { path: path() });
        }

        let has_permissions = !source.permissions.is_empty();
        match (&*source.action, has_permissions) {
            ("allow" | "deny", false) | ("", true) => {}
            (_, true) => return Err(ValidationError::ActionWithPermissions { path: path() }),
            (_, false) => return Err(ValidationError::InvalidAction { path: path() }),
        }
        if name == ANY && has_permissions {
            return Err(ValidationError::PermissionsForWildcard { path: path() });
        }
        for (number, permission) in source.permissions.iter().enumerate() {
            check_permission(
                || format!("Sources[{at}].Permissions[{number}]"),
                permission,
            )?;
        }
    }
    Ok(())
}

fn check_permission(
    path: impl Fn() -> String,
    permission: &Permission,
) -> Result<(), ValidationError> {
    if !matches!(&*permission.action, "allow" | "deny") {
        return Err(ValidationError::InvalidAction { path: path() });
    }
    let http = &*permission.http;
    if count_set([&http.path_exact, &http.path_prefix, &http.path_regex]) > 1 {
        return Err(ValidationError::PermissionWithSeveralPaths { path: path() });
    }
    if let Some((field, given)) = relative_path(&http.path_exact, &http.path_prefix) {
        return Err(ValidationError::PermissionWithRelativePath {
            given,
            path: path(),
            field,
        });
    }

    headers(|| format!("{}.HTTP.Header", path()), &http.header)?;
    for (index, header) in http.header.iter().enumerate() {
        let has_text = count_set([
            &header.exact,
            &header.prefix,
            &header.suffix,
            &header.contains,
        ]) > 0;
        if header.ignore_case && !has_text {
            return Err(ValidationError::IgnoreCaseWithoutText {
                path: path(),
                index,
            });
        }
    }
    Ok(())
}
