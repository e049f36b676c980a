//! The search for volumes that exist on nodes before their first task: what the nodes are asked
//! for, and what is stored about their answers.
//!
//! The *record* of a volume stores these answers. A volume can have a *copy* on several nodes; new tasks go to the
//! *main* copy. A *remote* volume keeps its data off the node, as on NFS, and is never bound.

use std::collections::{BTreeMap, BTreeSet};

use actors_loops::orchestrator::task::is_wanted;
use actors_placement::bindings::{
    Claim, MAIN, VolumeUser, binding, claim, describe_ambiguity, key, record,
};
use actors_state::store::{Error, Transaction, View};
use protocol::{
    id::ServiceId,
    image_volume::VolumeOwner,
    local_volume::is_on_node,
    objects::{Task, TaskState},
    swarm::{LocalVolume, Stack, StackContent, VolumeBinding, VolumeRecord},
    wire::{ServiceSpec, service_spec::Mode},
};
use rollout::NAMESPACE_LABEL;

use crate::stacks::logic::content;

/// How many nodes or constraints each list of a record has.
const LISTED_MAX: usize = 16;

/// How much of the name of a container a record has.
const CONTAINER_CHARS_MAX: usize = 255;

/// The volumes to search for, each with the highest [`UnknownVolume::task_index`].
pub(crate) type WantedVolumes = BTreeMap<String, u64>;

/// A volume for which the nodes must be asked.
pub(crate) struct UnknownVolume {
    pub(crate) name: String,
    /// The log index at which its task was created. The task waits for a record that is newer.
    pub(crate) task_index: u64,
}

/// Returns the volumes for which the tasks of a slot need a search.
pub(crate) fn unknown_volumes(view: &View, service: &ServiceId, slot: u64) -> Vec<UnknownVolume> {
    let mut unknown = Vec::new();
    for task in view.tasks_in_slot(service, slot) {
        if is_wanted(task) && task.status.state <= TaskState::RUNNING {
            let names = unlocated_volumes(view, task).chain(formerly_remote_volumes(view, task));
            unknown
                .extend(names.map(|name| UnknownVolume { name, task_index: task.created_index }));
        }
    }
    unknown
}

/// Returns the volumes of a task that were never searched for. If the task is waiting for its volumes, each volume
/// without a main copy is returned too, because another search may find out where its data is.
fn unlocated_volumes(view: &View, task: &Task) -> impl Iterator<Item = String> {
    let is_waiting =
        task.node_id.is_empty() && matches!(claim(view, task), Claim::Search | Claim::Wait(_));
    let volumes = VolumeUser::of(view, task).map(|user| user.volumes).unwrap_or_default();

    volumes.into_iter().map(|volume| volume.name).filter(move |name| {
        let was_searched = view.state_version::<VolumeRecord>(name).is_some();
        let needs_another_search = is_waiting && binding(view, name, MAIN).is_none();
        !was_searched || needs_another_search
    })
}

/// Returns the volumes of a task that were found to be remote before the task was created. Each new
/// task checks again, because a local volume may have replaced the remote one.
fn formerly_remote_volumes(view: &View, task: &Task) -> impl Iterator<Item = String> {
    let names = task.spec.binding_mounts().map(|mount| mount.source.clone());
    names.filter(|name| {
        record(view, name).is_remote && !has_record_after(view, name, task.created_index)
    })
}

/// Whether the record of a volume was written after an index of the log.
fn has_record_after(view: &View, volume: &str, index: u64) -> bool {
    view.state_version::<VolumeRecord>(volume).is_some_and(|version| version > index)
}

/// The answer of one node to a search.
pub(crate) struct NodeAnswer<'v> {
    pub(crate) node_id: &'v str,
    /// The node's copies of the wanted volumes; `None` if it could not be asked.
    pub(crate) copies: Option<Vec<LocalVolume>>,
}

/// What the nodes have answered about one volume.
pub(crate) struct SearchResult {
    record: VolumeRecord,
    /// The highest [`UnknownVolume::task_index`] among the tasks that wait for this result.
    task_index: u64,
}

/// Turns the answers of the nodes into a result for each wanted volume. Each result also names the nodes that have not
/// answered, which may have a copy too, and the constraints that the node of a new volume should meet.
pub(crate) fn results(
    view: &View,
    wanted: WantedVolumes,
    answers: &[NodeAnswer<'_>],
) -> BTreeMap<String, SearchResult> {
    let mut constraints_by_volume = constraints_of_users(view, &wanted);
    let unasked_node_ids: Vec<_> = answers
        .iter()
        .filter(|answer| answer.copies.is_none())
        .map(|answer| answer.node_id.to_owned())
        .take(LISTED_MAX)
        .collect();

    let mut results = BTreeMap::new();
    for (name, task_index) in wanted {
        let all_copies = answers.iter().filter_map(|answer| answer.copies.as_ref()).flatten();
        let copies: Vec<_> = all_copies.filter(|copy| copy.name == name).collect();
        let constraints = constraints_by_volume.remove(&name).unwrap_or_default();

        // A silent node must not hold up a further replica for the volume of its image, which is most likely new.
        let is_of_new_replica = VolumeOwner::of_volume(&name).is_some_and(|owner| {
            owner.slot > 1 && view.service(&owner.service_id.into()).is_some()
        });
        let record = VolumeRecord {
            unasked_node_ids: if is_of_new_replica { Vec::new() } else { unasked_node_ids.clone() },
            constraints: constraints.into_iter().take(LISTED_MAX).collect(),
            ..record_of_copies(view, &copies)
        };
        results.insert(name, SearchResult { record, task_index });
    }
    results
}

/// Returns the record for the copies of one volume: their nodes, any container outside the cluster that uses a copy,
/// and whether all copies are remote.
fn record_of_copies(view: &View, copies: &[&LocalVolume]) -> VolumeRecord {
    let current = copies.iter().filter(|copy| !has_successor(copy, copies));
    let node_ids: BTreeSet<_> = current.map(|copy| copy.node_id.clone()).collect();
    let has_local_copy = copies.iter().any(|copy| is_on_node(&copy.driver, &copy.options));
    let outside_container = copies.iter().find_map(|copy| {
        let container = copy.outside_containers.first()?;
        Some(format!("{container:.CONTAINER_CHARS_MAX$} on {}", view.node_name(&copy.node_id)))
    });

    VolumeRecord {
        found_node_ids: node_ids.into_iter().take(LISTED_MAX).collect(),
        outside_container: outside_container.unwrap_or_default(),
        is_remote: !copies.is_empty() && !has_local_copy,
        ..Default::default()
    }
}

/// Whether a copy is marked as superseded by one of the others, so that no operator has to choose between the two.
fn has_successor(copy: &LocalVolume, others: &[&LocalVolume]) -> bool {
    let Some(own) = copy.identity.as_ref().filter(|own| own.is_superseded) else { return false };

    let mut identities = others.iter().filter_map(|other| other.identity.as_ref());
    identities.any(|other| other.id == own.id && other.generation > own.generation)
}

/// Returns, for each wanted volume, the constraints of all services that mount the volume. The first task decides where
/// the data lives, so its node should suit all these services, including services that a stack has yet to create.
fn constraints_of_users(view: &View, wanted: &WantedVolumes) -> BTreeMap<String, BTreeSet<String>> {
    let existing: Vec<_> = view
        .services()
        .map(|service| &*service.spec)
        .filter(|spec| !wanted_mounts(spec, wanted).is_empty())
        .collect();

    let mut constraints = BTreeMap::<String, BTreeSet<String>>::new();
    let mut add = |spec: &ServiceSpec| {
        for volume in wanted_mounts(spec, wanted) {
            let of_volume = constraints.entry(volume.clone()).or_default();
            of_volume.extend(spec.constraints().iter().cloned());
        }
    };
    for spec in &existing {
        add(spec);
    }

    let stacks: BTreeSet<_> =
        existing.iter().filter_map(|spec| spec.label(NAMESPACE_LABEL)).collect();
    for planned in stacks.into_iter().filter_map(|stack| newest_content(view, stack)) {
        content::specs(&planned).for_each(&mut add);
    }
    constraints
}

/// Returns the wanted volumes that a spec mounts. A global service counts only in a project, where it shares the data of
/// the other services.
fn wanted_mounts<'s>(spec: &'s ServiceSpec, wanted: &WantedVolumes) -> Vec<&'s String> {
    let has_bindings = matches!(spec.mode, Some(Mode::Replicated(_) | Mode::ReplicatedJob(_)));
    if !has_bindings && !spec.is_of_project() {
        return Vec::new();
    }

    let mounts = spec.task.iter().flat_map(|task| task.binding_mounts());
    mounts.map(|mount| &mount.source).filter(|volume| wanted.contains_key(*volume)).collect()
}

/// Returns the specs in the newest revision of a stack, if it has one that can be read.
fn newest_content(view: &View, name: &str) -> Option<StackContent> {
    let stack = view.state::<Stack>(name)?;
    content::load(view, name, stack.revisions.first()?).ok()
}

impl SearchResult {
    /// Stores the result as the record of the volume. If exactly one copy certainly exists, and is local, it becomes
    /// the main copy. A binding, a `volume release` or the hold of a transfer that was written during the search is
    /// kept.
    pub(crate) fn write(&self, tx: &mut Transaction, volume: &str) -> Result<(), Error> {
        let stored = record(tx, volume);
        // A waiting task needs a record that is newer than the task, even with the same content.
        let is_awaited = !has_record_after(tx, volume, self.task_index);

        let is_decided = binding(tx, volume, MAIN).is_some() || stored.is_released;
        if is_decided {
            super::reported_images::record_earlier_copies(tx, volume, &self.record)?;
            if is_awaited {
                tx.put_state(volume, &VolumeRecord { is_remote: self.record.is_remote, ..stored })?;
            }
            return Ok(());
        }

        let record = VolumeRecord {
            hold_id: stored.hold_id.clone(),
            filled_at_index: stored.filled_at_index,
            ..self.record.clone()
        };
        if let [only_node] = record.found_node_ids.as_slice()
            && describe_ambiguity(tx, volume, &record).is_none()
            && !record.is_remote
        {
            let main = VolumeBinding { node_id: only_node.clone(), ..Default::default() };
            tx.put_state(&key(volume, MAIN), &main)?;
        }

        if is_awaited || record != stored {
            tx.put_state(volume, &record)?;
        }
        Ok(())
    }
}
