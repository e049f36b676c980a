//! Reads and writes typed state: the messages that this project stores beside SwarmKit's objects.
//! Each value is a resource with the ID `KIND/KEY`, such as `swarm.state.stack/shop`, so the table
//! of resources is also the index by kind and key.

use std::{ops::Bound, sync::Arc};

use prost_types::Any;
use protocol::{
    id::{Id, ResourceId},
    objects::{Extension, Kind, Resource},
    state::State,
    wire,
};

use super::{Error, Transaction, View};

fn resource_id<T: State>(key: &str) -> ResourceId {
    format!("{}/{key}", T::KIND).into()
}

/// Returns a unique name for a resource. The store compares names without regard to case, and keys
/// may differ only in case, so capitals are escaped: `Shop` becomes `^Shop`.
fn resource_name(id: &ResourceId) -> String {
    const ESCAPE: char = '^';

    let mut name = String::with_capacity(id.as_str().len());
    for character in id.as_str().chars() {
        if character.is_uppercase() || character == ESCAPE {
            name.push(ESCAPE);
        }
        name.push(character);
    }
    name
}

/// Returns the `KEY` of a resource ID whose kind begins with `T::KIND`. For `swarm.state.stack`
/// this includes `swarm.state.stack-part`, because one control loop handles such related kinds.
pub fn state_key<T: State>(id: &ResourceId) -> Option<&str> {
    let (_rest_of_kind, key) = id.as_str().strip_prefix(T::KIND)?.split_once('/')?;
    Some(key)
}

impl View {
    /// Returns the value under a key; `None` if it is missing or cannot be decoded.
    pub fn state<T: State>(&self, key: &str) -> Option<T> {
        let resource = self.resource(&resource_id::<T>(key))?;
        let payload = resource.body.payload.as_ref()?;
        T::decode(&*payload.value).ok()
    }

    /// Returns all values of a kind, ordered by their keys.
    pub fn all_states<T: State>(&self) -> impl Iterator<Item = T> + use<'_, T> {
        self.states::<T>("").filter_map(|(key, _)| self.state(key))
    }

    /// Returns the index of the log at which the value under a key was last written.
    pub fn state_version<T: State>(&self, key: &str) -> Option<u64> {
        let resource = self.resource(&resource_id::<T>(key))?;
        Some(resource.meta.version)
    }

    /// Returns the keys that begin with `prefix`, in order, with their undecoded resources.
    pub fn states<T: State>(
        &self,
        prefix: &str,
    ) -> impl Iterator<Item = (&str, &Arc<Resource>)> + use<'_, T> {
        self.resources_from(resource_id::<T>(prefix), None).filter_map(|resource| {
            let key = state_key::<T>(&resource.id)?;
            Some((key, resource))
        })
    }

    /// Returns the resources whose IDs begin with `prefix`, in order. A scan in pages passes the
    /// last ID that it has seen as `after`.
    pub(crate) fn resources_from(
        &self,
        prefix: ResourceId,
        after: Option<Id>,
    ) -> impl Iterator<Item = &Arc<Resource>> {
        let start = match after {
            Some(id) => Bound::Excluded(id.into()),
            None => Bound::Included(prefix.clone()),
        };

        let entries = self.moment.tables.resources.range((start, Bound::Unbounded));
        entries
            .map(|(_, resource)| resource)
            .take_while(move |resource| resource.id.as_str().starts_with(prefix.as_str()))
    }
}

impl Transaction {
    /// Creates or replaces the value under a key.
    pub fn put_state<T: State>(&mut self, key: &str, value: &T) -> Result<(), Error> {
        self.ensure_extension(T::KIND)?;

        let id = resource_id::<T>(key);
        let resource = Resource::from(wire::Resource {
            id: id.to_string(),
            meta: None,
            annotations: Some(wire::Annotations { name: resource_name(&id), ..Default::default() }),
            kind: T::KIND.to_owned(),
            payload: Some(Any { type_url: T::KIND.to_owned(), value: value.encode_to_vec() }),
        });

        // An update must carry the version that it replaces.
        match self.resource(&id).map(|stored| stored.meta) {
            Some(meta) => self.update(Resource { meta, ..resource }),
            None => self.create(resource),
        }
    }

    /// Creates the extension object that declares a kind of resources, unless it exists. Every
    /// resource needs the extension of its kind.
    fn ensure_extension(&mut self, kind: &str) -> Result<(), Error> {
        if self.named(Kind::Extension, kind).is_some() {
            return Ok(());
        }

        self.create(Extension::from(wire::Extension {
            id: kind.to_owned(),
            annotations: Some(wire::Annotations { name: kind.to_owned(), ..Default::default() }),
            ..Default::default()
        }))
    }

    /// Removes the value under a key, if there is one.
    pub fn remove_state<T: State>(&mut self, key: &str) -> Result<(), Error> {
        match self.remove(Kind::Resource, resource_id::<T>(key).as_id()) {
            Err(Error::NotExist) => Ok(()),
            removed => removed,
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::swarm::{Stack, StackPart};

    use super::*;

    fn stack(name: &str) -> Stack {
        Stack { name: name.into(), ..Default::default() }
    }

    /// Returns a transaction that has a stack under each of these names.
    fn with_stacks(names: &[&str]) -> Transaction {
        let mut tx = Transaction::begin(&View::default());
        for name in names {
            tx.put_state(name, &stack(name)).unwrap();
        }
        tx
    }

    #[test]
    fn keys_are_found_by_kind_and_prefix() {
        let mut tx = with_stacks(&["a", "A", "ab", "b"]);
        tx.put_state("ac", &StackPart::default()).unwrap();

        let keys: Vec<&str> = tx.states::<Stack>("a").map(|(key, _)| key).collect();
        // `ac` has the prefix but is of another kind, and `A` differs in case.
        assert_eq!(keys, ["a", "ab"]);
    }

    #[test]
    fn second_write_replaces_the_value() {
        let mut tx = with_stacks(&["a"]);

        tx.put_state("a", &stack("new")).unwrap();

        assert_eq!(Vec::from_iter(tx.all_states::<Stack>()), [stack("new")]);
    }

    #[test]
    fn keys_that_differ_only_in_case_have_separate_values() {
        let mut tx = with_stacks(&["a", "A"]);

        tx.remove_state::<Stack>("a").unwrap();

        assert_eq!(tx.state::<Stack>("a"), None);
        assert_eq!(tx.state("A"), Some(stack("A")));
    }
}
