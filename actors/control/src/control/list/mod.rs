//! The filters and the order of list responses.
//!
//! An object must match every filter, and one matching value per filter is enough. The ordering filter is the
//! first one that a request sets of names, name prefixes and ID prefixes.

mod kinds;

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

pub use kinds::{clusters, configs, networks, nodes, resources, secrets, services, tasks, volumes};

type Labels = BTreeMap<String, String>;

/// The fields of an object that the common filters compare.
struct FilterTarget<'a> {
    id: &'a str,
    name: Cow<'a, str>,
    labels: Option<&'a Labels>,
}

/// The wanted prefixes of IDs. A request can contain the IDs of all nodes, so an object is not compared with
/// each of them.
struct IdPrefixes<'a> {
    /// The first position of each prefix in the request.
    positions: BTreeMap<&'a str, usize>,
    lengths: BTreeSet<usize>,
}

impl<'a> IdPrefixes<'a> {
    fn new(prefixes: &'a [String]) -> Self {
        let mut positions = BTreeMap::new();
        for (position, prefix) in prefixes.iter().enumerate() {
            positions.entry(prefix.as_str()).or_insert(position);
        }
        Self { positions, lengths: prefixes.iter().map(String::len).collect() }
    }

    fn is_empty(&self) -> bool {
        self.positions.is_empty()
    }

    /// Returns the position of the first prefix that matches an ID.
    fn position(&self, id: &str) -> Option<usize> {
        let beginnings = self.lengths.range(..=id.len()).filter_map(|length| id.get(..*length));
        beginnings.filter_map(|beginning| self.positions.get(beginning)).min().copied()
    }
}

/// The filters that all object kinds support. An empty filter matches every object.
struct Filters<'a> {
    names: &'a [String],
    name_prefixes: &'a [String],
    id_prefixes: IdPrefixes<'a>,
    labels: &'a Labels,
}

impl Filters<'_> {
    fn match_all(&self, subject: &FilterTarget<'_>) -> bool {
        any(self.names, |name| *name == subject.name)
            && any(self.name_prefixes, |prefix| subject.name.starts_with(prefix))
            && (self.id_prefixes.is_empty() || self.id_prefixes.position(subject.id).is_some())
            && labels_match(self.labels, subject.labels)
    }

    /// Returns the position of the first matching value in the ordering filter. Without an ordering filter,
    /// all objects have rank 0.
    fn rank(&self, subject: &FilterTarget<'_>) -> usize {
        let name = subject.name.to_lowercase();
        let rank = if !self.names.is_empty() {
            self.names.iter().position(|value| value.to_lowercase() == name)
        } else if !self.name_prefixes.is_empty() {
            self.name_prefixes.iter().position(|value| name.starts_with(&value.to_lowercase()))
        } else {
            self.id_prefixes.position(subject.id)
        };
        rank.unwrap_or_default()
    }

    /// Returns whether at least one name or ID filter matches, or none is set. Names match in any
    /// case.
    fn match_any(&self, subject: &FilterTarget<'_>) -> bool {
        let name = subject.name.to_lowercase();
        let all =
            self.names.is_empty() && self.name_prefixes.is_empty() && self.id_prefixes.is_empty();
        all || self.names.iter().any(|wanted| wanted.to_lowercase() == name)
            || self.name_prefixes.iter().any(|prefix| name.starts_with(&prefix.to_lowercase()))
            || self.id_prefixes.position(subject.id).is_some()
    }

    fn look_at_names(&self) -> bool {
        !self.names.is_empty() || !self.name_prefixes.is_empty()
    }
}

/// Returns every object that matches the filters and `rest` once. The order is that of the values in the
/// ordering filter, then by name if a name filter is set, then by ID.
fn select<'a, T: 'a>(
    objects: impl IntoIterator<Item = &'a T>,
    subject: impl Fn(&'a T) -> FilterTarget<'a>,
    filters: &Filters<'_>,
    rest: impl Fn(&T) -> bool,
) -> Vec<&'a T> {
    let mut ranked = Vec::new();
    for object in objects {
        let subject = subject(object);
        if filters.match_all(&subject) && rest(object) {
            let name = filters.look_at_names().then(|| subject.name.to_lowercase());
            ranked.push(((filters.rank(&subject), name, subject.id), object));
        }
    }
    ranked.sort_by(|(left, _), (right, _)| left.cmp(right));
    ranked.dedup_by_key(|((_, _, id), _)| *id);
    ranked.into_iter().map(|(_, object)| object).collect()
}

/// Returns every object of which the labels, `rest` and one name or ID filter match, ordered by ID.
/// Secrets, configs and resources are selected in this way.
fn select_any<'a, T: 'a>(
    objects: impl Iterator<Item = &'a T>,
    subject: impl Fn(&'a T) -> FilterTarget<'a>,
    filters: &Filters<'_>,
    rest: impl Fn(&T) -> bool,
) -> Vec<&'a T> {
    let fitting = objects.filter(|&object| {
        let subject = subject(object);
        filters.match_any(&subject) && labels_match(filters.labels, subject.labels) && rest(object)
    });
    fitting.collect()
}

/// Returns whether `fits` accepts one of the wanted values. An empty list matches everything.
fn any<T>(wanted: &[T], fits: impl Fn(&T) -> bool) -> bool {
    wanted.is_empty() || wanted.iter().any(fits)
}

/// Returns whether the labels contain every wanted key with its value. An empty value matches any.
fn labels_match(wanted: &Labels, labels: Option<&Labels>) -> bool {
    wanted.iter().all(|(key, value)| {
        let found = labels.and_then(|labels| labels.get(key));
        found.is_some_and(|found| value.is_empty() || found == value)
    })
}
