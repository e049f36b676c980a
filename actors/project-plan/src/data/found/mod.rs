//! Judges a deployment by the data that the nodes have and the record lacks (see [`crate::found_data`]). A path takes that
//! data if there is one candidate from the same origin. Otherwise the deployment stops, and names the candidates.

mod compose;
mod lost_switches;
#[cfg(test)]
mod tests;
mod unbound;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use protocol::{
    finding::{Finding, FindingCode},
    id::ID_CHARS,
    image_volume::VolumeOwner,
    project_path::volume_of,
    swarm::{
        DataFacts, FoundData, FoundVolume, ProjectData, ProjectOrigin, Sticky, UsedPlace,
        data_use::Kind,
    },
    wire::ServiceSpec,
};
use rollout::{plan::data::ServiceMounts, planner::Running};

use self::unbound::UnboundVolumes;
use super::DataPlan;

/// How many candidates or nodes a finding names.
const NAMED_MAX: usize = 8;

/// The found data that concerns the services of one deployment.
pub(super) struct FoundUses<'f> {
    facts: &'f DataFacts,
    wanted: Vec<&'f ServiceSpec>,
    /// The places that paths of these services have had.
    candidates: Vec<UsedPlace>,
    /// The services that will be created, and have no ID yet after which the volumes of their image are named.
    services_without_id: Vec<&'f str>,
    /// By the name of a service whose image volumes are not bound, as with several replicas or on each node.
    unbound: BTreeMap<&'f str, UnboundVolumes<'f>>,
}

impl<'f> FoundUses<'f> {
    /// Selects the data that may belong to the `wanted` services, from what the nodes have and the managers do not know,
    /// as after a restore of the managers from an old backup.
    ///
    /// The selection is empty if the nodes were not asked, or if the project is a preview, whose data is disposable.
    pub(super) fn of(
        wanted: &[&'f ServiceSpec],
        facts: &'f DataFacts,
        record: &ProjectData,
        running: &Running,
    ) -> Self {
        let mut uses = Self {
            facts,
            wanted: wanted.to_vec(),
            candidates: Vec::new(),
            services_without_id: Vec::new(),
            unbound: BTreeMap::new(),
        };
        let Some(found) = facts.found.as_ref().filter(|_| !record.is_disposable()) else {
            return uses;
        };

        for spec in wanted.iter().copied() {
            let name = spec.name();
            let has_id = running.contains_key(name) || record.next_service_id(name).is_some();

            uses.add_service(spec, found, has_id);
            if let Some(volumes) = UnboundVolumes::of(spec, facts, record, running) {
                uses.unbound.insert(name, volumes);
            }
        }
        uses
    }

    /// Adds the `found` folders and volumes that one service may have used. `has_id` tells whether the managers know the ID
    /// of the service, which is part of the names of the volumes that its image declares.
    fn add_service(&mut self, spec: &'f ServiceSpec, found: &FoundData, has_id: bool) {
        let facts = self.facts;
        let name = spec.name();

        let noted = found.places.iter().filter(|place| is_missed_by(spec, place, facts));
        let mut own = Vec::from_iter(noted.cloned());
        own.extend(rivals_of_folders(spec, &own, found));

        if !has_id && keeps_image_volumes(spec) {
            self.services_without_id.push(name);

            // If no node remembers which volumes of its image the service has used, only their names can tell.
            if own.iter().all(|place| place.kind() != Kind::ImageVolume) {
                own.extend(image_volumes_by_name(spec, facts, found));
            }
        }
        self.candidates.extend(own);
    }

    /// Lets each new service return to the volumes of its image as after `down`, unless they are those of several IDs.
    pub(super) fn record_image_volumes(&self, record: &mut ProjectData) {
        for volumes in self.unbound.values() {
            volumes.reserve(record);
        }

        for service in self.services_without_id.iter().copied() {
            let is_own =
                |place: &&UsedPlace| place.service == service && place.kind() == Kind::ImageVolume;
            let own = Vec::from_iter(self.candidates.iter().filter(is_own));

            let owners = own.iter().filter_map(|place| VolumeOwner::of_volume(&place.location));
            let ids = BTreeSet::from_iter(owners.map(|owner| owner.service_id));
            if own.is_empty() || ids.len() > 1 || !ids.iter().copied().all(is_service_id) {
                continue;
            }

            if let Some(id) = ids.first() {
                record.reserved_service_ids.insert(service.to_owned(), (*id).to_owned());
            }
            let image = record.images.entry(service.to_owned()).or_default();
            image.paths = own.iter().map(|place| place.target.clone()).collect();
            record.uses.extend(own.iter().map(|place| place.to_use()));
        }
    }

    /// Adds a finding to a plan for each service that would start without data that was found for it on a node, that would
    /// take the data of another project, or whose data may be on a node that has not answered. The plan's record lists
    /// the unused data as left behind. `before` is the record before this deployment.
    ///
    /// Does nothing if the nodes were not asked, or if the project is a preview, whose data is disposable.
    pub(super) fn report_risks(
        &self,
        plan: &mut DataPlan,
        services: &[ServiceMounts<'_>],
        before: &ProjectData,
    ) {
        let Some(found) = self.facts.found.as_ref().filter(|_| !before.is_disposable()) else {
            return;
        };

        for service in services {
            let own = self.candidates.iter().filter(|place| place.service == service.name);
            let (still_mounted, mut missed): (Vec<_>, Vec<_>) =
                own.partition(|place| self.has_place(service, place, before));

            // If the record knows the data, the caller has already reported that the service leaves it.
            missed.retain(|place| !before.uses.contains(&place.to_use()) || before.has_lost(place));
            if !missed.is_empty() {
                plan.findings.push(self.missed_data(service.name, &missed));
                plan.record.left_uses.extend(missed.iter().map(|place| place.to_use()));
            }
            plan.findings.extend(self.data_of_other_origin(service.name, &still_mounted));
            self.report_compose_volumes(plan, service.name, found);
            if let Some(volumes) = self.unbound.get(service.name) {
                volumes.report(plan, self.may_leave_data(service.name));
            }

            if self.has_new_place(service.name, before, &plan.record) {
                plan.findings.extend(self.awaited_nodes(service.name, found));
                plan.findings.extend(absent_nodes(service.name, found));
            }
        }
    }

    /// Notes in the new `record` whether later deployments must ask the nodes again for data that the managers do not
    /// know. `before` is the record that it replaces.
    pub(super) fn record_completeness(&self, record: &mut ProjectData, before: &ProjectData) {
        let Some(found) = self.facts.found.as_ref().filter(|_| !before.is_disposable()) else {
            return;
        };

        if found.is_complete {
            record.complete_until_unix_nanos = None;
        } else if found.is_after_restore && before.origin.is_none() {
            // The project may only seem new, so later deployments ask again until every node has answered.
            record.complete_until_unix_nanos.get_or_insert(0);
        }
    }

    /// Whether a service writes to a path for which the record has had no place.
    fn has_new_place(&self, service: &str, before: &ProjectData, after: &ProjectData) -> bool {
        let is_recorded = |location: &str| before.uses.iter().any(|one| one.location == location);
        let mut own = after.uses.iter().filter(|one| one.service == service);

        let declares_volumes = after.images.get(service).is_some_and(|one| !one.paths.is_empty());
        let gets_new_id = self.services_without_id.contains(&service)
            && before.next_service_id(service).is_none();

        own.any(|one| !is_recorded(&one.location)) || (declares_volumes && gets_new_id)
    }

    fn missed_data(&self, service: &str, missed: &[&UsedPlace]) -> Finding {
        let statement = format!(
            "it would start without data that the nodes have, and that the managers do not know: {}",
            describe(missed)
        );
        let remedy = "to use a folder, mount it there, or run `up --reset-mounts` in its project \
                      folder; to use a volume, mount it there by its `name:`; compare the data \
                      first, and rename or delete what is outdated";
        let finding =
            FindingCode::DataLeftBehind.of_service(service, statement).with_remedy(remedy);

        let is_of_bind_mount =
            |place: &&UsedPlace| matches!(place.kind(), Kind::NodePath | Kind::SentFolder);
        let is_reset = self.facts.resets_mounts && missed.iter().all(is_of_bind_mount);
        if is_reset || self.may_leave_data(service) { finding } else { finding.as_harm() }
    }

    /// Stops a deployment that would take the data of what may be another project of the same name.
    fn data_of_other_origin(&self, service: &str, taken: &[&UsedPlace]) -> Option<Finding> {
        let mut foreign = taken.to_vec();
        foreign.retain(|place| is_of_other_origin(place, self.facts));
        let folder = &foreign.first()?.origin.as_ref()?.folder;

        let statement = format!(
            "it would take over data of a project of this name that was deployed from {folder}: {}",
            describe(&foreign)
        );
        let remedy = "if that is this project, confirm its name with -p; otherwise give this one \
                      another name with `name:` or -p";
        let finding = FindingCode::ProjectNamesake.of_service(service, statement);
        Some(finding.with_remedy(remedy).as_harm())
    }

    fn awaited_nodes(&self, service: &str, found: &FoundData) -> Option<Finding> {
        if found.awaited_node_names.is_empty() {
            return None;
        }

        let statement = format!(
            "its data may be on a node that has not returned since the managers were restored or \
             repaired: {}",
            first_names(&found.awaited_node_names)
        );
        let remedy = "connect these nodes to this manager, and remove those that are lost";

        let finding =
            FindingCode::DataLeftBehind.of_service(service, statement).with_remedy(remedy);
        Some(if self.may_leave_data(service) { finding } else { finding.as_harm() })
    }

    fn may_leave_data(&self, service: &str) -> bool {
        self.facts.leaving_services.iter().any(|leaving| leaving == service)
    }
}

/// Warns that a new place may hide data on a node that is down. A refusal would stop all new services for as long.
fn absent_nodes(service: &str, found: &FoundData) -> Option<Finding> {
    if !found.is_after_restore || found.absent_node_names.is_empty() {
        return None;
    }

    let statement = format!(
        "it gets new volumes or folders, and these nodes were not asked for data from before the \
         managers were restored or repaired: {}",
        first_names(&found.absent_node_names)
    );
    let remedy = "run `up` again when they have returned, and remove those that are lost";
    Some(FindingCode::CheckIncomplete.of_service(service, statement).with_remedy(remedy))
}

fn first_names(names: &[String]) -> String {
    names[..names.len().min(NAMED_MAX)].join(", ")
}

/// Whether a place was deployed from elsewhere, and the user has not confirmed that this is the same project.
fn is_of_other_origin(place: &UsedPlace, facts: &DataFacts) -> bool {
    let (Some(last), Some(present)) = (&place.origin, &facts.origin) else { return false };

    !facts.is_named_by_caller && !is_same(last, present)
}

/// Whether a noted place is one of this service, at a path where it still keeps data.
fn is_missed_by(spec: &ServiceSpec, place: &UsedPlace, facts: &DataFacts) -> bool {
    if place.service != spec.name() {
        return false;
    }
    if place.kind() == Kind::ImageVolume {
        return keeps_image_volumes(spec);
    }

    // An anonymous volume stays in use when the files cease to declare a path that the image declares too.
    let image = facts.images.get(spec.name());
    let may_be_declared = image.is_none_or(|image| image.declares(&place.target));
    let is_anonymous = place.to_use().is_anonymous(&spec.facts().project);
    if is_anonymous && may_be_declared && keeps_image_volumes(spec) {
        return true;
    }

    let mut mounts = spec.container().into_iter().flat_map(|container| &container.mounts);
    mounts.any(|mount| !mount.readonly && Path::new(&mount.target) == Path::new(&place.target))
}

/// Whether a service waits for the volumes of its image. Otherwise they count as caches.
fn keeps_image_volumes(spec: &ServiceSpec) -> bool {
    let Some(task) = &spec.task else { return false };

    task.instructions().keeps_image_volumes()
        && task.sticky() != Sticky::Prefer
        && spec.binds_image_volumes()
}

/// Returns the volumes into which these noted folders, or folders around them, may have moved. No task has run on such a
/// volume, or its node has lost its notes, so nothing says whether it is newer than the folder.
fn rivals_of_folders(spec: &ServiceSpec, noted: &[UsedPlace], found: &FoundData) -> Vec<UsedPlace> {
    let facts = spec.facts();
    let mut rivals = Vec::new();

    for folder in noted.iter().filter(|place| place.is_path()) {
        let keys = Path::new(&folder.key).ancestors().filter_map(Path::to_str);
        let names = BTreeSet::from_iter(keys.map(|key| volume_of(&facts.project, key)));

        let has_no_note =
            |copy: &&FoundVolume| found.places.iter().all(|place| place.location != copy.name);
        let copies = found.volumes.iter().filter(|copy| names.contains(&copy.name));
        for copy in copies.filter(has_no_note) {
            rivals.push(place_in(copy, Kind::SentFolder, spec, &folder.target));
        }
    }
    rivals
}

/// Returns the volumes that are named like those of the image of a service, for nodes that have no notes about them.
fn image_volumes_by_name(
    spec: &ServiceSpec,
    facts: &DataFacts,
    found: &FoundData,
) -> Vec<UsedPlace> {
    let Some(image) = facts.images.get(spec.name()) else { return Vec::new() };
    let mut places = Vec::new();

    for copy in &found.volumes {
        let Some(owner) = VolumeOwner::of_volume(&copy.name) else { continue };
        let path = image.paths.iter().find(|path| owner.volume_at(path) == copy.name);

        let is_of_first_replica = owner.service == spec.name() && owner.slot == 1;
        if is_of_first_replica && let Some(path) = path {
            places.push(place_in(copy, Kind::ImageVolume, spec, path));
        }
    }
    places
}

/// Returns the note that a node would have if a service had used one of its volumes.
fn place_in(copy: &FoundVolume, kind: Kind, spec: &ServiceSpec, target: &str) -> UsedPlace {
    UsedPlace {
        service: spec.name().to_owned(),
        node_id: copy.node_id.clone(),
        node_name: copy.node_name.clone(),
        ..UsedPlace::at(kind, target, &copy.name)
    }
}

fn is_service_id(id: &str) -> bool {
    id.len() == ID_CHARS && id.bytes().all(|byte| byte.is_ascii_alphanumeric())
}

/// Whether two deployments come from the same Git repository or, if either has none, from the same folder.
fn is_same(last: &ProjectOrigin, present: &ProjectOrigin) -> bool {
    if !last.remote_hash.is_empty() && !present.remote_hash.is_empty() {
        return last.remote_hash == present.remote_hash;
    }

    let has_moved =
        !last.folder_identity.is_empty() && last.folder_identity == present.folder_identity;
    has_moved || last.folder == present.folder
}

fn describe(places: &[&UsedPlace]) -> String {
    let named = places.iter().take(NAMED_MAX);
    let phrases = named.map(|place| format!("{} in {}", place.target, place.describe()));

    Vec::from_iter(phrases).join(", ")
}
