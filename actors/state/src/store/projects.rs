//! Reads and writes the record of a project, in the form that all managers can read.
//!
//! Release 0.6 keeps it as two kinds of state, [`ProjectData`] and [`StackPlaces`]. This file calls them the *split form*.
//! No other code sees that form (`docs/internals/design/project-facts.md`).

use std::{collections::BTreeSet, sync::Arc};

use protocol::{
    id::ResourceId,
    state::State,
    swarm::{ProjectData, ProjectRecord, StackPlaces},
};

use super::{Error, Transaction, View, state_key};

/// Returns the name of the project whose data a resource records, in either form.
pub fn project_key(id: &ResourceId) -> Option<&str> {
    state_key::<ProjectRecord>(id).or(state_key::<ProjectData>(id))
}

impl View {
    /// Returns the record of a project, which costs no copy unless it has the split form. Code that runs for each task or service uses this.
    pub fn shared_project(&self, name: &str) -> Option<Arc<ProjectRecord>> {
        let stored = self.moment.tables.project_records.get(name).cloned();
        let Some(split) = self.split_project(name) else { return stored };

        Some(Arc::new(match stored {
            Some(stored) => merge(Arc::unwrap_or_clone(stored), split),
            None => split,
        }))
    }

    /// Returns a copy of the record of a project.
    pub fn project(&self, name: &str) -> Option<ProjectRecord> {
        self.shared_project(name).map(Arc::unwrap_or_clone)
    }

    /// Returns a copy of the uses and the protection of a project's data.
    pub fn project_data(&self, name: &str) -> Option<ProjectData> {
        self.shared_project(name)?.data.clone()
    }

    /// Returns all records with the names of their projects, ordered by these.
    pub fn projects(&self) -> impl Iterator<Item = (String, ProjectRecord)> + use<'_> {
        let names = self.project_names().into_iter();
        names.filter_map(|name| Some((name.to_owned(), self.project(name)?)))
    }

    /// Returns the names of all projects that have a record, without decoding any.
    pub fn project_names(&self) -> BTreeSet<&str> {
        let whole = self.states::<ProjectRecord>("").map(|(name, _)| name);
        whole.chain(self.split_project_names()).collect()
    }

    /// Returns the names of the projects whose record is stored in the split form. A name can occur twice.
    pub fn split_project_names(&self) -> impl Iterator<Item = &str> {
        let parts = self.states::<ProjectData>("").chain(self.states::<StackPlaces>(""));
        parts.map(|(name, _)| name)
    }

    fn split_project(&self, name: &str) -> Option<ProjectRecord> {
        match (self.state(name), self.state(name)) {
            (None, None) => None,
            (places, data) => Some(lift(places.unwrap_or_default(), data)),
        }
    }
}

impl Transaction {
    /// Replaces the record of a project, and removes its other form. An empty record is removed, and an unchanged one is
    /// not written.
    pub fn put_project(&mut self, name: &str, record: &ProjectRecord) -> Result<(), Error> {
        if self.is_upgraded() {
            self.set_state(name, unless_empty(record))?;
            self.remove_state::<ProjectData>(name)?;
            self.remove_state::<StackPlaces>(name)
        } else {
            self.set_state(name, record.data.as_ref())?;
            self.set_state(name, unless_empty(&places_of(record)))?;
            self.remove_state::<ProjectRecord>(name)
        }
    }

    /// Replaces or removes the part of a record that describes the data. The places stay.
    pub fn put_project_data(
        &mut self,
        name: &str,
        data: Option<&ProjectData>,
    ) -> Result<(), Error> {
        let stored = self.project(name).unwrap_or_default();
        self.put_project(name, &ProjectRecord { data: data.cloned(), ..stored })
    }

    /// Makes a key have this value or none, and writes nothing if that is so already.
    fn set_state<T: State + PartialEq>(
        &mut self,
        key: &str,
        value: Option<&T>,
    ) -> Result<(), Error> {
        match value {
            Some(value) if self.state::<T>(key).as_ref() == Some(value) => Ok(()),
            Some(value) => self.put_state(key, value),
            None => self.remove_state::<T>(key),
        }
    }
}

fn unless_empty<T: Default + PartialEq>(value: &T) -> Option<&T> {
    (*value != T::default()).then_some(value)
}

/// Joins the split form. A place gets its key as its ID, so that every reader finds the same ID before and after the migration.
fn lift(places: StackPlaces, data: Option<ProjectData>) -> ProjectRecord {
    let StackPlaces { mut paths, services, folder, former_nodes } = places;
    for (key, place) in &mut paths {
        place.id.clone_from(key);
    }

    ProjectRecord { places: paths, homes: services, folder, former_homes: former_nodes, data }
}

/// Returns the half of the split form that has the places.
fn places_of(record: &ProjectRecord) -> StackPlaces {
    let mut paths = record.places.clone();
    for place in paths.values_mut() {
        place.id.clear();
    }

    StackPlaces {
        paths,
        services: record.homes.clone(),
        folder: record.folder.clone(),
        former_nodes: record.former_homes.clone(),
    }
}

/// Both forms exist if release 0.6 has led again after the migration, and so has not seen the stored record. That record
/// decides, but the split form adds the places and the data that it lacks, and the protection of either counts.
fn merge(mut stored: ProjectRecord, split: ProjectRecord) -> ProjectRecord {
    for (key, place) in split.places {
        stored.places.entry(key).or_insert(place);
    }
    for (service, node_id) in split.homes {
        stored.homes.entry(service).or_insert(node_id);
    }

    match (&mut stored.data, split.data) {
        (Some(data), Some(other)) => {
            data.is_protected |= other.is_protected;
            add_missing(&mut data.uses, other.uses);
            add_missing(&mut data.own_volumes, other.own_volumes);
            data.restored_folders = data.restored_folders.take().or(other.restored_folders);
        }
        (data @ None, other) => *data = other,
        (Some(_), None) => {}
    }
    stored
}

fn add_missing<T: PartialEq>(list: &mut Vec<T>, others: Vec<T>) {
    for other in others {
        if !list.contains(&other) {
            list.push(other);
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::swarm::MountPlace;

    use super::*;
    use crate::store::testing::add_manager;

    fn record() -> ProjectRecord {
        let place = MountPlace { id: "./pg".into(), path: "/srv/pg".into(), ..Default::default() };

        ProjectRecord {
            places: [("./pg".into(), place)].into(),
            homes: [("shop_db".into(), "b".into())].into(),
            folder: "/srv".into(),
            former_homes: [("shop_db".into(), "a".into())].into(),
            data: Some(ProjectData { own_volumes: vec!["logs".into()], ..Default::default() }),
        }
    }

    fn store_with_manager(release: &str) -> Transaction {
        let mut tx = Transaction::begin(&View::default());
        add_manager(&mut tx, "m", release);
        tx
    }

    #[test]
    fn record_is_split_beside_a_manager_of_the_previous_release() {
        let mut tx = store_with_manager("0.6.0");

        tx.put_project("shop", &record()).unwrap();

        assert_eq!(tx.state::<ProjectRecord>("shop"), None);
        assert_eq!(tx.state::<ProjectData>("shop"), record().data);
        assert_eq!(tx.state::<StackPlaces>("shop").unwrap().former_nodes["shop_db"], "a");
        assert_eq!(Vec::from_iter(tx.projects()), [("shop".to_owned(), record())]);
    }

    #[test]
    fn readers_share_one_record_until_it_is_written() {
        let mut tx = store_with_manager("0.7.0");
        tx.put_project("shop", &record()).unwrap();
        let first = tx.shared_project("shop").unwrap();
        assert!(Arc::ptr_eq(&first, &tx.shared_project("shop").unwrap()));

        tx.put_project_data("shop", None).unwrap();

        assert_eq!(tx.shared_project("shop").unwrap().data, None);
        tx.verify_indices();
    }

    #[test]
    fn unchanged_record_is_not_written() {
        for release in ["0.6.0", "0.7.0"] {
            let mut tx = store_with_manager(release);
            tx.put_project("shop", &record()).unwrap();
            let writes = tx.len();

            tx.put_project("shop", &record()).unwrap();

            assert_eq!(tx.len(), writes, "{release}");
        }
    }

    #[test]
    fn places_outlast_the_data_and_an_empty_record_is_removed() {
        for release in ["0.6.0", "0.7.0"] {
            let mut tx = store_with_manager(release);
            tx.put_project("shop", &record()).unwrap();

            tx.put_project_data("shop", None).unwrap();
            assert_eq!(tx.project("shop"), Some(ProjectRecord { data: None, ..record() }));

            tx.put_project("shop", &ProjectRecord::default()).unwrap();
            assert_eq!(tx.resources().count(), 0, "{release}");
        }
    }

    #[test]
    fn protection_of_either_form_counts_until_the_next_write() {
        let mut tx = store_with_manager("0.7.0");
        tx.put_project("shop", &record()).unwrap();
        let own_volumes = vec!["rows".into()];
        let split = ProjectData { is_protected: true, own_volumes, ..Default::default() };
        tx.put_state("shop", &split).unwrap();

        let data = tx.project_data("shop").unwrap();
        assert!(data.is_protected);
        assert_eq!(data.own_volumes, ["logs", "rows"]);

        tx.put_project("shop", &record()).unwrap();
        assert_eq!(tx.project("shop"), Some(record()));
    }
}
