//! Versions of secrets and configs.
//!
//! The data of an object never changes, so a new version is another object. Its name is the name of the first
//! version and a number (`key.2`), and a label has the name that they share (`key`). For other clients, it is
//! an object like any other.

use protocol::wire::{Annotations, Secret, list_secrets_request::Filters};

/// The label with the name that all versions share. The first version has none.
pub const SHARED_NAME: &str = protocol::defaults::SHARED_NAME_LABEL;

fn annotations(object: &Secret) -> Option<&Annotations> {
    object.spec.as_ref()?.annotations.as_ref()
}

/// The name of a secret or config.
pub fn name(object: &Secret) -> &str {
    annotations(object).map_or("", |annotations| &annotations.name)
}

/// The name that all versions of an object share.
pub fn shared_name(object: &Secret) -> &str {
    let label = annotations(object).and_then(|annotations| annotations.labels.get(SHARED_NAME));
    label.map_or_else(|| name(object), String::as_str)
}

/// The number in the name of an object that begins with `shared`.
fn number(shared: &str, object: &Secret) -> Option<u64> {
    match name(object).strip_prefix(shared)? {
        "" => Some(1),
        rest => rest.strip_prefix('.')?.parse().ok(),
    }
}

/// Returns the name of a version without its number, as `key` for `key.2`.
pub fn without_number(name: &str) -> &str {
    match name.rsplit_once('.') {
        Some((shared, number)) if number.parse::<u64>().is_ok() => shared,
        Some(_) | None => name,
    }
}

/// The filters for all versions of an object, given the name of any of them. Other objects can match,
/// too.
pub fn filters(name: &str) -> Filters {
    let shared = without_number(name);
    let name_prefixes = vec![format!("{shared}.")];
    Filters { names: vec![shared.to_owned()], name_prefixes, ..Filters::default() }
}

/// Returns the newest of the versions that share a name.
pub fn newest<'o>(shared: &str, objects: &'o [Secret]) -> Option<&'o Secret> {
    let versions = objects.iter().filter(|one| shared_name(one) == shared);
    versions.max_by_key(|one| number(shared, one))
}

/// Returns the newest version of the object with an ID.
pub fn newest_of<'o>(id: &str, objects: &'o [Secret]) -> Option<&'o Secret> {
    let present = objects.iter().find(|one| one.id == id)?;
    newest(shared_name(present), objects)
}

/// Turns the name of a new object into that of the next version, if there is a version already.
pub fn name_next(new: &mut Annotations, objects: &[Secret]) {
    let same = objects.iter().find(|one| name(one) == new.name);
    let shared = same.map_or(&*new.name, shared_name).to_owned();
    if newest(&shared, objects).is_none() {
        return;
    }
    // The names of other objects can end in a number, too.
    let last = objects.iter().filter_map(|one| number(&shared, one)).max().unwrap_or(1);
    new.name = format!("{shared}.{}", last.saturating_add(1));
    new.labels.insert(SHARED_NAME.to_owned(), shared);
}
