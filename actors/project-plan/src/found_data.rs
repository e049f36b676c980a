//! Decides when a deployment asks the nodes for the data of its project, and what in their answers the store lacks. The plan
//! of the mounts then takes that data, and the plan of the data stops a deployment that would start without it.

use std::collections::{BTreeMap, BTreeSet};

use protocol::{
    image_volume::VolumeOwner,
    injected_bug,
    local_volume::is_on_node,
    swarm::{FoundData, FoundVolume, LocalVolume, PrepareRequest, ProjectData, UsedPlace},
};

/// How many places, and how many volumes, one deployment considers.
const FOUND_MAX: usize = 2_000;

/// What the store knows about the data of a project.
#[derive(Debug, Default)]
pub struct StoredProject {
    pub name: String,
    pub data: ProjectData,
    /// The names of its deployed services.
    pub deployed: BTreeSet<String>,
    /// By their keys under `services`.
    pub idle: BTreeMap<String, IdleService>,
    /// Those of the listed volumes that are bound, or were released.
    pub known_volumes: BTreeSet<String>,
    /// When the cluster was founded, unless its managers were ever restored or repaired. What such a store has forgotten
    /// since then was given up on purpose, as with `down -v`.
    pub intact_since_unix_nanos: Option<i64>,
}

/// A service of the files that is not deployed, is stopped, or has never started. Docker Compose may have run it meanwhile.
#[derive(Debug, Default)]
pub struct IdleService {
    pub name: String,
    /// The generation of its last task that has started, if the store has one.
    pub last_generation: Option<i64>,
    /// Whether any of its anonymous volumes is bound.
    pub has_bound_volume: bool,
}

impl StoredProject {
    /// Whether the nodes may have data for a deployment that the record lacks. That is never so while all its services
    /// run, except after a restore.
    pub fn may_lack_data_of(&self, request: &PrepareRequest) -> bool {
        if request.is_for_restart || self.data.is_disposable() || injected_bug!(NodesNotAsked) {
            return false;
        }

        let mut specs = request.services.iter().filter_map(|service| service.spec.as_ref());
        self.data.complete_until_unix_nanos.is_some()
            || self.data.lost_places().next().is_some()
            || specs.any(|spec| self.is_idle(spec.name()))
    }

    fn is_idle(&self, service: &str) -> bool {
        !self.deployed.contains(service) || self.idle.values().any(|idle| idle.name == service)
    }

    /// Returns the folders and volumes of this project that exist on the nodes and that the managers do not know, as after a
    /// restore from an old backup. Each of the two lists has at most `FOUND_MAX` entries.
    ///
    /// `listed` has the answers of the nodes: their volumes, and their *notes*. A note says which folder or volume (a
    /// *place*) a service has mounted at a path of its container.
    pub fn unrecorded_data(
        &self,
        listed: &[LocalVolume],
        node_name: impl Fn(&str) -> String,
    ) -> FoundData {
        let copies = Vec::from_iter(listed.iter().filter(|copy| is_current_copy(copy)));
        let notes = collect_notes(listed, &node_name);

        // Choose the newest place of each container path before dropping the deleted ones. Otherwise an older place, which
        // the service has left on purpose, would take the role of a deleted one.
        let mut places = self.last_places(&notes);
        places.retain(|place| !place.is_missing);

        let mut volumes = Vec::new();
        for copy in copies {
            if self.is_candidate(&copy.name, &notes, &places) && volumes.len() < FOUND_MAX {
                volumes.push(FoundVolume {
                    name: copy.name.clone(),
                    node_id: copy.node_id.clone(),
                    node_name: node_name(&copy.node_id),
                    has_single_file: copy.has_single_file,
                });
            }
        }

        // The choice of volumes above needed all current places. The result has only those that the managers lack.
        places.retain(|place| self.may_be_lost(place) && !self.knows_location(&place.location));

        // The survey after a restore also knows of a return to a place that the record has as left or moved.
        let lost = Vec::from_iter(notes.iter().filter(|note| self.is_lost_and_present(note)));
        places.retain(|place| lost.iter().all(|note| !note.has_target_of(place)));
        places.extend(lost.into_iter().cloned());

        places.truncate(FOUND_MAX);
        let compose_volumes = self.compose_volumes(listed, &notes, &node_name);
        let unused_services = self.unused_services(listed, &notes);
        FoundData { places, volumes, compose_volumes, unused_services, ..Default::default() }
    }

    /// Returns the deployed services of whose anonymous volumes neither the store nor a node has a trace.
    fn unused_services(&self, listed: &[LocalVolume], notes: &[UsedPlace]) -> Vec<String> {
        let has_trace = |service: &&IdleService| {
            let mut owners = listed.iter().filter_map(|copy| VolumeOwner::of_volume(&copy.name));

            service.last_generation.is_some()
                || service.has_bound_volume
                || notes.iter().any(|note| note.service == service.name)
                || owners.any(|owner| owner.service == service.name)
        };

        let deployed = self.idle.values().filter(|service| self.deployed.contains(&service.name));
        deployed.filter(|service| !has_trace(service)).map(|service| service.name.clone()).collect()
    }

    /// Returns the volumes and folders that Docker Compose has for the idle services. A container
    /// does not count once a later task has run its service, because the deployment of that task has taken or left its volumes.
    fn compose_volumes(
        &self,
        listed: &[LocalVolume],
        notes: &[UsedPlace],
        node_name: &impl Fn(&str) -> String,
    ) -> Vec<UsedPlace> {
        let mut volumes = Vec::new();

        for answer in listed {
            for place in answer.used_places.iter().filter(|place| place.is_of_compose) {
                let Some(service) = self.idle.get(&place.service) else { continue };
                let own_notes = notes.iter().filter(|note| note.service == service.name);
                let mut generations =
                    own_notes.map(|note| note.generation).chain(service.last_generation);
                let has_later_task = generations.any(|generation| generation > place.generation);

                if volumes.len() < FOUND_MAX && !has_later_task {
                    volumes.push(UsedPlace {
                        service: service.name.clone(),
                        node_id: answer.node_id.clone(),
                        node_name: node_name(&answer.node_id),
                        ..place.clone()
                    });
                }
            }
        }
        volumes
    }

    fn is_lost_and_present(&self, note: &UsedPlace) -> bool {
        let is_on_its_node =
            |lost: &UsedPlace| lost.has_target_of(note) && lost.node_id == note.node_id;

        !note.is_missing && self.data.has_lost(note) && self.data.lost_places().any(is_on_its_node)
    }

    /// Returns the newest note about each path in a container. The recorded place of that path does not count, because a
    /// restored manager starts new tasks there, however outdated it is.
    fn last_places(&self, notes: &[UsedPlace]) -> Vec<UsedPlace> {
        let uses = self.data.uses.iter();
        let recorded = BTreeSet::from_iter(uses.map(|one| (&one.service, &one.location)));

        let mut last_by_target = BTreeMap::new();
        for note in notes.iter().filter(|note| !recorded.contains(&(&note.service, &note.location)))
        {
            let last = last_by_target.entry((&note.service, &note.target)).or_insert(note);
            if note.generation > last.generation {
                *last = note;
            }
        }
        last_by_target.into_values().cloned().collect()
    }

    /// Whether a volume may have data of the project that the store lacks, and no path has gone on to another place since.
    fn is_candidate(&self, volume: &str, notes: &[UsedPlace], last_places: &[UsedPlace]) -> bool {
        if self.known_volumes.contains(volume) {
            return false;
        }

        let own_notes = Vec::from_iter(notes.iter().filter(|note| note.location == volume));
        if own_notes.is_empty() {
            return volume.starts_with(&format!("{}_", self.name));
        }

        let has_successor = |note: &UsedPlace| {
            last_places.iter().any(|last| last.has_target_of(note) && last.location != volume)
        };
        !own_notes.into_iter().all(has_successor)
    }

    /// Whether the deployment that has led to a note may be missing from the record.
    fn may_be_lost(&self, place: &UsedPlace) -> bool {
        if self.intact_since_unix_nanos.is_some_and(|since| place.generation >= since) {
            return false;
        }

        let is_later_than_record =
            self.data.complete_until_unix_nanos.is_some_and(|until| place.generation > until);

        is_later_than_record || !self.knows_service(&place.service)
    }

    fn knows_service(&self, service: &str) -> bool {
        self.deployed.contains(service)
            || self.data.reserved_service_ids.contains_key(service)
            || self.data.uses.iter().any(|one| one.service == service)
    }

    /// Whether the store knows that a place is in use, was left on purpose, or has moved.
    fn knows_location(&self, location: &str) -> bool {
        let mut uses = self.data.uses.iter().chain(&self.data.left_uses);
        let mut moved = self.data.relocations.iter().flat_map(|relocation| &relocation.paths);

        self.known_volumes.contains(location)
            || uses.any(|one| one.location == location)
            || moved.any(|path| path.provides(location))
    }
}

/// Returns the notes in the `listed` answers, each with its node. A note about a volume of which no current copy is listed
/// is marked as missing.
pub fn collect_notes(
    listed: &[LocalVolume],
    node_name: &impl Fn(&str) -> String,
) -> Vec<UsedPlace> {
    let copies = listed.iter().filter(|copy| is_current_copy(copy));
    let existing = BTreeSet::from_iter(copies.map(|copy| copy.name.as_str()));

    let mut notes = Vec::new();
    for answer in listed {
        for mut note in answer.used_places.iter().filter(|note| !note.is_of_compose).cloned() {
            note.node_id.clone_from(&answer.node_id);
            note.node_name = node_name(&answer.node_id);
            note.is_missing |= !note.is_path() && !existing.contains(note.location.as_str());
            notes.push(note);
        }
    }
    notes
}

/// Whether an entry of a listing is a volume with data on its node, which no move has superseded.
fn is_current_copy(listed: &LocalVolume) -> bool {
    let is_superseded = listed.identity.as_ref().is_some_and(|identity| identity.is_superseded);

    !listed.name.is_empty() && !is_superseded && is_on_node(&listed.driver, &listed.options)
}

#[cfg(test)]
mod tests {
    use protocol::swarm::{StackService, data_use::Kind, last_use::Verdict};

    use super::*;

    const FOLDER: &str = "/srv/shop/data";
    const VOLUME: &str = "shop_data-1234";

    fn place(kind: Kind, location: &str, generation: i64) -> UsedPlace {
        let mounted = UsedPlace::at(kind, "/data", location);
        UsedPlace { service: "shop_db".into(), generation, ..mounted }
    }

    fn note(kind: Kind, location: &str, generation: i64) -> LocalVolume {
        LocalVolume { used_places: vec![place(kind, location, generation)], ..Default::default() }
    }

    fn volume() -> LocalVolume {
        LocalVolume { name: VOLUME.into(), driver: "local".into(), ..Default::default() }
    }

    fn shop() -> StoredProject {
        StoredProject { name: "shop".into(), ..Default::default() }
    }

    fn found_locations(stored: &StoredProject, listed: &[LocalVolume]) -> Vec<String> {
        let found = stored.unrecorded_data(listed, str::to_owned);
        found.places.into_iter().map(|place| place.location).collect()
    }

    #[test]
    fn volume_of_a_moved_folder_outranks_the_original() {
        let listed = [note(Kind::NodePath, FOLDER, 1), note(Kind::SentFolder, VOLUME, 2), volume()];

        assert_eq!(found_locations(&shop(), &listed), [VOLUME]);
    }

    #[test]
    fn volume_that_a_folder_has_replaced_is_no_candidate() {
        let listed = [note(Kind::SentFolder, VOLUME, 1), note(Kind::NodePath, FOLDER, 2), volume()];

        assert_eq!(found_locations(&shop(), &listed), [FOLDER]);
        assert!(shop().unrecorded_data(&listed, str::to_owned).volumes.is_empty());
    }

    #[test]
    fn deleted_volume_does_not_bring_back_an_earlier_place() {
        let listed = [note(Kind::NodePath, FOLDER, 1), note(Kind::SentFolder, VOLUME, 2)];

        assert!(found_locations(&shop(), &listed).is_empty());
    }

    #[test]
    fn data_that_was_left_on_purpose_is_not_found() {
        let mut stored = shop();
        stored.data.left_uses.push(place(Kind::NodePath, FOLDER, 1).to_use());

        assert!(found_locations(&stored, &[note(Kind::NodePath, FOLDER, 1)]).is_empty());
    }

    #[test]
    fn lost_return_to_data_that_was_left_is_found() {
        let mut stored = shop();
        stored.data.left_uses.push(place(Kind::NodePath, FOLDER, 1).to_use());
        let survey = stored.data.restored_folders.get_or_insert_default();
        survey.set_last_use(place(Kind::NodePath, FOLDER, 9), Verdict::Lost);

        assert_eq!(found_locations(&stored, &[note(Kind::NodePath, FOLDER, 9)]), [FOLDER]);
    }

    #[test]
    fn restored_record_lacks_only_the_places_from_after_its_backup() {
        let listed = [note(Kind::NodePath, "/srv/other", 5), note(Kind::NodePath, FOLDER, 9)];
        let mut stored = shop();
        stored.data.uses.push(place(Kind::NodePath, FOLDER, 1).to_use());

        for (until, count) in [(None, 0), (Some(6), 0), (Some(4), 1)] {
            stored.data.complete_until_unix_nanos = until;
            assert_eq!(found_locations(&stored, &listed).len(), count, "{until:?}");
        }
    }

    #[test]
    fn intact_store_lacks_only_the_places_of_an_earlier_cluster() {
        let stored = StoredProject { intact_since_unix_nanos: Some(5), ..shop() };

        assert!(found_locations(&stored, &[note(Kind::NodePath, FOLDER, 9)]).is_empty());
        assert_eq!(found_locations(&stored, &[note(Kind::NodePath, FOLDER, 1)]), [FOLDER]);
    }

    #[test]
    fn nodes_are_not_asked_about_deployed_services() {
        let mut service = StackService::default();
        service.spec.get_or_insert_default().annotations.get_or_insert_default().name =
            "shop_db".into();
        let request = PrepareRequest { services: vec![service], ..Default::default() };
        let deployed = StoredProject { deployed: ["shop_db".to_owned()].into(), ..shop() };

        assert!(shop().may_lack_data_of(&request));
        assert!(!deployed.may_lack_data_of(&request));
        assert!(shop_with_idle_database(None).may_lack_data_of(&request));
    }

    fn shop_with_idle_database(last_generation: Option<i64>) -> StoredProject {
        let database =
            IdleService { name: "shop_db".into(), last_generation, has_bound_volume: false };
        let idle = [("db".to_owned(), database)].into();
        StoredProject { idle, deployed: ["shop_db".to_owned()].into(), ..shop() }
    }

    #[test]
    fn deployed_service_is_unused_until_a_task_has_left_a_trace() {
        let is_unused = |last_generation, listed: &[LocalVolume]| {
            let found =
                shop_with_idle_database(last_generation).unrecorded_data(listed, str::to_owned);
            found.unused_services == ["shop_db"]
        };

        assert!(is_unused(None, &[]));
        assert!(!is_unused(Some(1), &[]));
        assert!(!is_unused(None, &[note(Kind::Volume, VOLUME, 1)]));
    }

    #[test]
    fn container_of_compose_counts_until_a_later_task_has_run_its_service() {
        let of_compose = UsedPlace {
            service: "db".into(),
            is_of_compose: true,
            ..place(Kind::Volume, &"a".repeat(64), 5)
        };
        let container = LocalVolume { used_places: vec![of_compose], ..Default::default() };

        for (generation, last_generation, count) in [(1, None, 1), (9, None, 0), (1, Some(9), 0)] {
            let stored = shop_with_idle_database(last_generation);
            let listed = [container.clone(), note(Kind::Volume, VOLUME, generation)];
            let found = stored.unrecorded_data(&listed, str::to_owned);

            assert_eq!(found.compose_volumes.len(), count, "{generation}");
        }
    }
}
