//! How flags change lists and maps: they replace, add or remove items.

use std::{collections::BTreeMap, fmt::Debug};
use swarm_client::Error;

use crate::value::{self, Invalid};

/// Parses the items of a map.
type ReadMap = fn(&[String]) -> Result<BTreeMap<String, String>, Invalid>;

/// The keys of the items that a list has after a change, or the error of the change.
pub(super) type ListKeys = Result<Vec<String>, Error>;

/// One change of a list.
pub(super) enum Edit {
    /// Changes nothing, so that the caller gets the present keys.
    Keep,
    /// Removes all items.
    Clear,
    /// Adds items. An item replaces the one with the same key.
    Add(Vec<String>),
    /// Removes items, given by their key or as when they were added. Each text must name an item.
    Remove { flag: String, texts: Vec<String> },
}

impl Edit {
    /// Changes a list whose items `read` parses and `key` identifies.
    pub(super) fn apply<T: PartialEq>(
        &self,
        list: &mut Vec<T>,
        read: impl Fn(&[String]) -> Result<Vec<T>, Invalid>,
        key: impl Fn(&T) -> String,
    ) -> ListKeys {
        let is_equal =
            |text: &str, item: &T| read(&[text.to_owned()]).is_ok_and(|items| items.contains(item));
        self.apply_matching(list, &read, key, is_equal)
    }

    /// The same for a list in which `is_named` selects the items to remove.
    pub(super) fn apply_matching<T>(
        &self,
        list: &mut Vec<T>,
        read: impl Fn(&[String]) -> Result<Vec<T>, Invalid>,
        key: impl Fn(&T) -> String,
        is_named: impl Fn(&str, &T) -> bool,
    ) -> ListKeys {
        match self {
            Self::Keep => {}
            Self::Clear => list.clear(),
            Self::Add(texts) => add(list, read(texts)?, &key),
            Self::Remove { flag, texts } => value::remove(flag, list, texts, &key, is_named)?,
        }
        Ok(list.iter().map(key).collect())
    }

    /// Changes a list of texts, each of which is its own key.
    pub(super) fn apply_to_texts(&self, list: &mut Vec<String>) -> ListKeys {
        self.apply(list, |texts| Ok(texts.to_vec()), String::clone)
    }

    /// Changes a map.
    pub(super) fn apply_to_map(
        &self,
        map: &mut BTreeMap<String, String>,
        read: ReadMap,
    ) -> ListKeys {
        let mut pairs: Vec<_> = std::mem::take(map).into_iter().collect();
        let read = |texts: &[String]| read(texts).map(|map| map.into_iter().collect());
        let keys = self.apply(&mut pairs, read, |(key, _)| key.clone())?;
        map.extend(pairs);
        Ok(keys)
    }
}

/// Adds items to a list, each in the place of the one with the same key. Items that do not change
/// keep their place, because another order would replace the tasks.
pub(super) fn add<T>(list: &mut Vec<T>, items: Vec<T>, key: impl Fn(&T) -> String) {
    let mut added = Vec::new();
    for item in items {
        // Of two variables with one name, a task gets the last.
        match list.iter_mut().rfind(|old| key(old) == key(&item)) {
            Some(old) => *old = item,
            None => added.push(item),
        }
    }
    list.append(&mut added);
}

/// Parses each item on its own.
pub(super) fn each<T>(
    read: fn(&str) -> Result<T, Invalid>,
) -> impl Fn(&[String]) -> Result<Vec<T>, Invalid> {
    move |texts| texts.iter().map(|text| read(text)).collect()
}

/// The key of items that nothing but their whole content identifies.
pub(super) fn content<T: Debug>(item: &T) -> String {
    format!("{item:?}")
}
