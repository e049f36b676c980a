//! Refuses a spec whose containers could not start where all their data is (DATA-11).
//!
//! Without this check, the tasks would wait. The check only stops a command before it replaces tasks that work.

use std::{collections::BTreeMap, sync::Arc};

use actors_state::store::{Transaction, View};
use project_plan::container_places::{ContainerPlaces, PlaceOnNode, ScatteredPlaces};
use protocol::{
    local_volume::is_system_path,
    objects::{Node, Service},
    remedy,
    swarm::{VolumeBinding, missing_paths::Nodes},
    wire::{TaskSpec, node_status::State},
};

use super::{
    MAIN, UsedVolume, VolumeHome, VolumeUser, binding, describe_unfit_copy, key,
    pinned::pinned_service,
    project_paths, record,
    remedies::{is_usable, node_argument},
    sharing::{self, followed_copy},
    unmarked_originals,
    user::FIRST_SLOT,
};
use crate::spec::satisfies_constraints;

/// How many slots of a service are checked. The tasks of further slots wait instead.
const SLOTS_MAX: u64 = 100;

/// The nodes that have answered that they have a copy, by the name of the volume.
pub type FoundCopies = BTreeMap<String, Nodes>;

/// Fails if the change from `deployed` to `wanted` would keep a container from its data. The error names the way out.
///
/// A conflict that the deployed spec has already is no reason to refuse, so that the service can still be scaled or stopped.
pub fn check(view: &View, deployed: Option<&Service>, wanted: &Arc<Service>) -> Result<(), String> {
    check_with_copies(view, deployed, wanted, &FoundCopies::new())
}

/// As [`check`], for a caller that has asked the nodes. It also covers volumes that no task has used yet, such as those of
/// Compose or of `docker volume create`.
pub fn check_with_copies(
    view: &View,
    deployed: Option<&Service>,
    wanted: &Arc<Service>,
    found: &FoundCopies,
) -> Result<(), String> {
    if wanted.spec.is_placeholder() {
        return Ok(());
    }
    let deployed = deployed.filter(|deployed| !deployed.spec.is_placeholder());
    check_no_returned_volume(view, deployed, wanted)?;
    unmarked_originals::check(view, deployed, wanted)?;

    let draft = with_found_copies_bound(view, wanted, found);
    check_global(&draft, deployed, wanted, found)?;
    check_slots(&draft, deployed, wanted)
}

/// Fails if a service begins to mount a volume by its name, although the data is at its path again. A volume that a project
/// has planned for that path does not count, because it gets the files sent.
fn check_no_returned_volume(
    view: &View,
    deployed: Option<&Service>,
    wanted: &Service,
) -> Result<(), String> {
    for mount in wanted.task_spec().into_iter().flat_map(TaskSpec::binding_mounts) {
        if let Some(returned) = project_paths::describe_return(view, &mount.source)
            && !mount.stands_for_project_path()
            && !was_mounted(deployed, &mount.source)
        {
            return Err(format!("{returned}, so the volume is outdated: mount that path instead"));
        }
    }
    Ok(())
}

/// Returns the store as it will be once the binder has found the only copies of the volumes of a service.
fn with_found_copies_bound(view: &View, service: &Service, found: &FoundCopies) -> Transaction {
    let mut draft = Transaction::begin(view);

    for mount in service.task_spec().into_iter().flat_map(TaskSpec::binding_mounts) {
        let Some(nodes) = found.get(&mount.source) else { continue };

        if let [node_id] = nodes.ids.as_slice()
            && binding(view, &mount.source, MAIN).is_none()
        {
            let main = VolumeBinding { node_id: node_id.clone(), ..Default::default() };
            // A volume that exceeds the limits of a transaction is left to the scheduler.
            draft.put_state(&key(&mount.source, MAIN), &main).ok();
        }
    }
    draft
}

/// Fails if a slot or a job gets a conflict that its deployed spec does not have.
fn check_slots(
    view: &View,
    deployed: Option<&Service>,
    wanted: &Arc<Service>,
) -> Result<(), String> {
    if let Some(scattered) = scattered_paths_of_run(view, wanted) {
        return Err(PlaceConflict::Scattered(scattered).describe(view));
    }

    let last_slot = wanted.spec.replicas().unwrap_or(FIRST_SLOT).clamp(FIRST_SLOT, SLOTS_MAX);
    let users = (FIRST_SLOT..=last_slot).map_while(|slot| VolumeUser::in_slot(view, wanted, slot));

    for user in users {
        let Some(conflict) = PlaceConflict::of(view, &user) else { continue };

        let before = deployed
            .and_then(|service| VolumeUser::in_slot(view, &Arc::new(service.clone()), user.slot));
        let is_tolerated = before.is_some_and(|before| {
            PlaceConflict::of(view, &before).is_some() || conflict.awaits_change_of(view, &before)
        });
        if !is_tolerated {
            return Err(conflict.describe(view));
        }
    }
    Ok(())
}

/// Why no node can give a container all its data.
enum PlaceConflict {
    Scattered(ScatteredPlaces),
    /// The constraints exclude the node on which the service `sharer` uses a volume.
    Excluded {
        volume: PlaceOnNode,
        sharer: String,
        allowed_node_id: String,
    },
    /// The service `sharer` mounts the same new volume, and no node meets the constraints of both.
    NoCommonNode {
        volume: String,
        sharer: String,
    },
}

impl PlaceConflict {
    fn of(view: &View, user: &VolumeUser) -> Option<Self> {
        let spec = user.service.task_spec().filter(|_| user.is_required)?;
        let places = places_of(view, user, spec);

        if let Some(scattered) = places.find_scattered() {
            return Some(Self::Scattered(scattered));
        }
        if user.constraints().is_empty() {
            return None;
        }

        let excluded = places.volumes.iter().find_map(|one| Self::excluded(view, user, spec, one));
        excluded.or_else(|| {
            user.volumes.iter().find_map(|volume| Self::no_common_node(view, user, spec, volume))
        })
    }

    /// A user that has a binding is left out: a new constraint is how an operator begins to move its data.
    fn excluded(
        view: &View,
        user: &VolumeUser,
        spec: &TaskSpec,
        volume: &PlaceOnNode,
    ) -> Option<Self> {
        let has_binding = binding(view, &volume.name, &user.name).is_some();
        if has_binding || allows(view, spec, &volume.node_id) {
            return None;
        }

        let sharer = sharing::other_users_on(view, user, &volume.name, &volume.node_id).pop()?;
        let allowed = allowed_nodes(view, spec).into_iter().find(|node| is_usable(node))?;

        Some(Self::Excluded {
            volume: volume.clone(),
            sharer: sharer.service.name().to_owned(),
            allowed_node_id: allowed.id.to_string(),
        })
    }

    fn no_common_node(
        view: &View,
        user: &VolumeUser,
        spec: &TaskSpec,
        volume: &UsedVolume,
    ) -> Option<Self> {
        if !volume.follows_main || binding(view, &volume.name, MAIN).is_some() {
            return None;
        }

        // Constraints that no node meets yet are no conflict, because their node may still join.
        let own_nodes = allowed_nodes(view, spec);
        let is_apart = |other: &TaskSpec| {
            let has_common_node = own_nodes.iter().any(|node| satisfies_constraints(other, node));
            !own_nodes.is_empty() && !has_common_node && !allowed_nodes(view, other).is_empty()
        };

        let sharer = sharing::bound_services(view, &volume.name).into_iter().find(|other| {
            other.id != user.service.id
                && sharing::must_share(user, other)
                && other.task_spec().is_some_and(is_apart)
        })?;
        Some(Self::NoCommonNode { volume: volume.name.clone(), sharer: sharer.name().to_owned() })
    }

    /// Whether the constraints of the deployed user forbid the move that ends the conflict. The change must then come first.
    fn awaits_change_of(&self, view: &View, deployed: &VolumeUser) -> bool {
        let Self::Scattered(ScatteredPlaces { anchor, stray }) = self else { return false };
        let allows_target =
            deployed.service.task_spec().is_some_and(|spec| allows(view, spec, &anchor.node_id));

        deployed.mounts(&stray.name) && !allows_target
    }

    fn describe(&self, view: &View) -> String {
        match self {
            Self::Scattered(ScatteredPlaces { anchor, stray }) => {
                let here = node_argument(view, &anchor.node_id);
                let there = node_argument(view, &stray.node_id);
                format!(
                    "a container needs all its data on one node, but {} is on {here}, and volume \
                     {} is on {there}: bring them together with {}",
                    anchor.name,
                    stray.name,
                    remedy::move_volume(&stray.name, there, here)
                )
            }
            Self::Excluded { volume, sharer, allowed_node_id } => {
                let there = node_argument(view, &volume.node_id);
                let allowed = node_argument(view, allowed_node_id);
                format!(
                    "volume {} is on {there}, where {sharer} uses it, but the constraints exclude \
                     that node: change them, or move the data with {}",
                    volume.name,
                    remedy::move_volume(&volume.name, there, allowed)
                )
            }
            Self::NoCommonNode { volume, sharer } => format!(
                "volume {volume} is shared with {sharer}, but no node can run both services: \
                 allow them a common node, or give each a volume of its own"
            ),
        }
    }
}

/// Returns the places of a user that a move could unite. A copy that is damaged, or whose node is not ready, has other
/// remedies, which the waiting task names.
fn places_of(view: &View, user: &VolumeUser, spec: &TaskSpec) -> ContainerPlaces {
    let is_ready = |node_id: &str| {
        view.node(&node_id.into()).is_some_and(|node| node.status.state() == State::Ready)
    };

    let mut volumes = Vec::new();
    for volume in &user.volumes {
        let own = binding(view, &volume.name, &user.name);
        let followed = followed_copy(view, user, spec, volume);
        // A job has no data of its own.
        let used = if user.is_job() { followed.or(own) } else { own.or(followed) };
        let Some(used) = used else { continue };

        let home = VolumeHome { volume: volume.name.clone(), node_id: used.node_id };
        if is_ready(&home.node_id) && describe_unfit_copy(view, user, &home).is_none() {
            volumes.push(PlaceOnNode { name: home.volume, node_id: home.node_id });
        }
    }
    // A volume on a node that the constraints allow should stay there.
    volumes.sort_by_key(|volume| !allows(view, spec, &volume.node_id));

    let path = pinned_path(&user.service).filter(|path| is_ready(&path.node_id));
    ContainerPlaces { path, volumes }
}

/// Returns a path that a service mounts from the node to which it is pinned. A run adds its own paths and its own pin last.
fn pinned_path(service: &Service) -> Option<PlaceOnNode> {
    let node_id = service.spec.required_node()?;
    let mount = service.spec.bind_mounts().filter(|mount| !is_system_path(&mount.source)).last()?;

    Some(PlaceOnNode { name: mount.source.clone(), node_id: node_id.to_owned() })
}

/// For a one-off run, finds a path of its own that is on another node than the directly mounted paths of its service.
fn scattered_paths_of_run(view: &View, run: &Service) -> Option<ScatteredPlaces> {
    let source = view.service(&run.runs()?.source_id.as_str().into())?;
    let pinned = pinned_service(view, source)?;
    if !run.spec.requires_node(&pinned.node_id) {
        return None;
    }

    let of_service = pinned
        .paths
        .iter()
        .find(|path| run.spec.bind_mounts().any(|mount| path.provides(&mount.source)))?;

    // A move knows such a path by the name of the volume that it becomes.
    let volumes = vec![PlaceOnNode { name: of_service.name(), node_id: pinned.node_id.clone() }];
    ContainerPlaces { path: pinned_path(run), volumes }.find_scattered()
}

/// Fails if a global service begins to mount the volume of another service, and would also run on a node without its data.
fn check_global(
    view: &View,
    deployed: Option<&Service>,
    wanted: &Service,
    found: &FoundCopies,
) -> Result<(), String> {
    let Some(spec) = wanted.task_spec() else { return Ok(()) };

    for mount in sharing::mounts_of_global(wanted, spec) {
        let volume = &mount.source;
        // Release 0.6 has given such a service a copy on each node, and `down` keeps these.
        let has_several_copies = found.get(volume).is_some_and(|nodes| nodes.ids.len() > 1);
        if was_mounted(deployed, volume) || has_several_copies || record(view, volume).is_remote {
            continue;
        }
        let Some(sharer) = sharing::bound_services(view, volume).pop() else { continue };

        let allowed = allowed_nodes(view, spec);
        let (reaches_other_node, advice) = match binding(view, volume, MAIN) {
            Some(main) => (
                allowed.iter().any(|node| node.id.as_str() != main.node_id),
                format!("constrain it to {}", view.node_name(&main.node_id)),
            ),
            None => (allowed.len() > 1, "constrain it to one node".to_owned()),
        };
        if reaches_other_node {
            return Err(format!(
                "volume {volume} has the data of {} on one node only, so a global service would \
                 get an empty volume on the others: {advice}, make it replicated, or give it a \
                 volume of its own",
                sharer.name()
            ));
        }
    }
    Ok(())
}

fn was_mounted(deployed: Option<&Service>, volume: &str) -> bool {
    let deployed_spec = deployed.and_then(Service::task_spec);
    deployed_spec.is_some_and(|old| old.binding_mounts().any(|mount| mount.source == volume))
}

fn allows(view: &View, spec: &TaskSpec, node_id: &str) -> bool {
    view.node(&node_id.into()).is_some_and(|node| satisfies_constraints(spec, node))
}

fn allowed_nodes<'v>(view: &'v View, spec: &TaskSpec) -> Vec<&'v Arc<Node>> {
    view.nodes().filter(|node| satisfies_constraints(spec, node)).collect()
}
