//! Which node the volumes of a pending task ask for, or why the task must wait, with the advice for operators.
//!
//! A *user* of a volume is a slot or a job that mounts it, and a *home* is a node with its data.
//! The *main copy* is the copy to which new users go: they *follow* it. Before the first use of a
//! volume, a *search* asks all nodes for existing copies and stores the answers in a
//! `VolumeRecord`.

use std::ops::ControlFlow::{self, Break, Continue};

use actors_state::store::View;
use protocol::{
    id::NodeId,
    objects::Task,
    reason::{Sentence, StatusReason},
    release::{NodeProgram, ReleaseAge},
    remedy,
    swarm::{VolumeBinding, VolumeMove, VolumeRecord},
    wire::node_status::State,
};

use super::{
    MAIN, SHARERS_MAX, UsedVolume, VolumeUser, binding, copies, global_runs, hook_volumes,
    lost_switches,
    pinned::pinned_service,
    project_paths, record,
    remedies::{self, node_argument},
    sharing::followed_copy,
    unbound, unfinished_restores,
    user::{has_implied_sticky, is_docker_node},
    users_on,
};
use crate::group;

/// What the volumes of a task mean for its placement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Claim {
    /// The nodes have yet to be asked whether they have a volume.
    Search,
    /// The task waits, for this reason.
    Wait(Sentence),
    /// The task runs on this node or waits.
    Require(VolumeHome),
    /// The task runs on the first of these nodes that can run it, or waits.
    RequireAny(Vec<VolumeHome>),
    /// The task runs on the first of these nodes that can run it, or else anywhere.
    Prefer(Vec<VolumeHome>),
}

impl Claim {
    /// Whether the task may run on a node now. A waiting task may run nowhere, and a preference excludes no
    /// node.
    pub fn admits(&self, node: &NodeId) -> bool {
        match self {
            Self::Search | Self::Wait(_) => false,
            Self::Require(home) => home.node_id == node.as_str(),
            Self::RequireAny(homes) => homes.iter().any(|home| home.node_id == node.as_str()),
            Self::Prefer(_) => true,
        }
    }
}

/// A node with the data of a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeHome {
    pub volume: String,
    pub node_id: String,
}

/// Returns where the volumes of a task let it run. A task that must stay with its data requires the
/// node with that data. Any other task, and a task without data so far, only gets preferences.
pub fn claim(view: &View, task: &Task) -> Claim {
    if let Some(reason) = unfinished_restores::describe_wait(view, task) {
        return Claim::Wait(reason);
    }
    if let Some(reason) = describe_held_path(view, task) {
        return Claim::Wait(reason);
    }
    if let Some(reason) = lost_switches::describe_wait(view, task) {
        return Claim::Wait(reason);
    }

    let own = claim_by_bindings(view, task);
    global_runs::limit_to_copies(view, task, own)
}

/// Returns the claim for the volumes that bind a task, or will do so once it has a node.
fn claim_by_bindings(view: &View, task: &Task) -> Claim {
    let hook_home = match home_of_hook(view, task) {
        Continue(home) => home,
        Break(wait) => return wait,
    };
    let Some(user) = VolumeUser::of(view, task) else {
        return match hook_home {
            Some(HookHome { home, is_required: true }) => Claim::Require(home),
            Some(HookHome { home, is_required: false }) => Claim::Prefer(vec![home]),
            None => prefer_node_of_first_hook(view, task),
        };
    };

    let is_required = user.is_required || hook_home.as_ref().is_some_and(|hook| hook.is_required);
    let mut homes = RankedHomes::default();
    homes.own.extend(hook_home.map(|hook| hook.home));
    for volume in &user.volumes {
        if let Break(wait) = homes.add(view, task, &user, volume) {
            return wait;
        }
    }

    let mut with_data = homes.own;
    with_data.extend(homes.shared);
    if let Some((first, others)) = with_data.split_first()
        && is_required
        && !injected_bug!(RequiredVolumeLeft)
    {
        if let Some(why) = with_data.iter().find_map(|home| describe_unfit_copy(view, &user, home))
        {
            return Claim::Wait(Sentence::new(StatusReason::DataAwaited, why));
        }
        return require_one_node(view, first, others);
    }

    let preferred =
        with_data.into_iter().chain(homes.fallbacks).chain(home_of_project(view, task, &user));
    Claim::Prefer(preferred.collect())
}

/// Where the volumes are that a `pre_start` hook shares with its service.
struct HookHome {
    home: VolumeHome,
    /// False if the service may start elsewhere without its data, as with `sticky: prefer`.
    is_required: bool,
}

/// For a `pre_start` hook, returns the node with the volumes of its service's image. The hook shares them, although no spec
/// lists them. Breaks with the claim if the hook has to wait.
fn home_of_hook(view: &View, task: &Task) -> ControlFlow<Claim, Option<HookHome>> {
    let Some((volume, node_id)) = hook_volumes::bound_volume_of_service(view, task) else {
        return Continue(None);
    };
    let home = VolumeHome { volume, node_id };

    let hold_id = record(view, &home.volume).hold_id;
    if !hold_id.is_empty() {
        return Break(Claim::Wait(hold_reason(view, &home.volume, &hold_id).into()));
    }

    let users = Vec::from_iter(users_on(view, &home.volume, &home.node_id));
    let may_leave = !users.is_empty() && users.iter().all(|user| !user.is_required);
    if may_leave {
        return Continue(Some(HookHome { home, is_required: false }));
    }

    match users.iter().find_map(|user| describe_unfit_copy(view, user, &home)) {
        Some(why) => Break(Claim::Wait(Sentence::new(StatusReason::DataAwaited, why))),
        None => Continue(Some(HookHome { home, is_required: true })),
    }
}

/// A task without bound volumes prefers the node on which the first `pre_start` hook has filled those of the image.
fn prefer_node_of_first_hook(view: &View, task: &Task) -> Claim {
    let filled = hook_volumes::volume_of_first_hook(view, task);
    let home = filled.map(|(volume, node_id)| VolumeHome { volume, node_id });

    Claim::Prefer(Vec::from_iter(home))
}

/// The nodes that have the volumes of a task, from the best to the worst.
#[derive(Default)]
struct RankedHomes {
    /// The nodes to which the user of the task is bound.
    own: Vec<VolumeHome>,
    /// The nodes with a copy that the task joins: the main one, or the only one that was found.
    shared: Vec<VolumeHome>,
    /// The nodes with another copy. The task prefers them to an empty volume, but requires none.
    fallbacks: Vec<VolumeHome>,
}

impl RankedHomes {
    /// Ranks the nodes with a copy of `volume`, by the user's own binding and the main binding.
    /// Breaks with the claim if the task has to wait.
    fn add(
        &mut self,
        view: &View,
        task: &Task,
        user: &VolumeUser,
        volume: &UsedVolume,
    ) -> ControlFlow<Claim> {
        let name = &volume.name;
        let record = record(view, name);
        if !record.hold_id.is_empty() {
            return Break(Claim::Wait(hold_reason(view, name, &record.hold_id).into()));
        }

        let home =
            |binding: VolumeBinding| VolumeHome { volume: name.clone(), node_id: binding.node_id };
        match (binding(view, name, &user.name), followed_copy(view, user, &task.spec, volume)) {
            (None, None) => return self.add_unbound(view, task, user, volume, record),
            (None, Some(main)) => self.shared.push(home(main)),
            // A job has no data of its own, so it follows the main copy wherever it ran before.
            (Some(_), Some(main)) if user.is_job() => self.shared.push(home(main)),
            (Some(own), Some(main)) => {
                self.own.push(home(own));
                self.fallbacks.push(home(main));
            }
            (Some(own), None) => self.own.push(home(own)),
        }
        Continue(())
    }

    /// Handles a volume for which the task has no binding to follow. Data may exist all the same, for example
    /// from before the cluster, so this ranks the nodes on which the search has found a copy. Breaks with the
    /// claim if the task has to wait.
    fn add_unbound(
        &mut self,
        view: &View,
        task: &Task,
        user: &VolumeUser,
        volume: &UsedVolume,
        mut record: VolumeRecord,
    ) -> ControlFlow<Claim> {
        let name = &volume.name;
        // No old copy is wanted if an admin has given up the data with `swarmctl volume release`. Nor is one
        // wanted if a main copy exists: this task does not follow it, and so gets separate data.
        let starts_empty = record.is_released || binding(view, name, MAIN).is_some();
        if starts_empty {
            return Continue(());
        }

        // Answers from before the task was created may be outdated.
        let answered_at = view.state_version::<VolumeRecord>(name);
        if answered_at.is_none_or(|index| index <= task.created_index) {
            return Break(Claim::Search);
        }

        if has_implied_sticky(view, &user.service) && !user.service.spec.is_of_project() {
            record.unasked_node_ids.retain(|node_id| !is_docker_node(view, node_id));
        }

        // If the right copy is unclear, a task that requires its data waits for an operator. For
        // other tasks the copies are only fallbacks.
        let rank = match describe_ambiguity(view, name, &record) {
            Some(ambiguity) if user.is_required => return Break(Claim::Wait(ambiguity.into())),
            Some(_) => &mut self.fallbacks,
            None => &mut self.shared,
        };
        // A task is not drawn to a copy that a container outside the cluster is using.
        let is_used_outside = !record.outside_container.is_empty();
        if volume.follows_main && !is_used_outside {
            let home = |node_id| VolumeHome { volume: name.clone(), node_id };
            rank.extend(record.found_node_ids.into_iter().map(home));
        }
        Continue(())
    }
}

/// Says why the copy `home` may not have the data of a user, with the remedies. A node that is not ready has other
/// remedies, so its copy is not judged.
pub fn describe_unfit_copy(view: &View, user: &VolumeUser, home: &VolumeHome) -> Option<String> {
    let volume = user.volumes.iter().find(|volume| volume.name == home.volume)?;
    let node = view.node(&home.node_id.as_str().into())?;
    if node.status.state() != State::Ready {
        return None;
    }

    // Release 0.6 does not mount the volumes that an assignment names.
    let is_too_old =
        matches!(node.program(), NodeProgram::Swarmd(ReleaseAge::Previous | ReleaseAge::Retired));
    if volume.is_in_assignment && user.is_required && is_too_old {
        let node = view.node_name(&home.node_id);
        return Some(format!("{node} is too old to mount volume {}: upgrade it", home.volume));
    }

    match copies::fault(view, user, volume, &home.node_id) {
        Some(fault) => Some(remedies::describe_fault(view, home, fault)),
        None if user.is_required => remedies::describe_restore(view, home),
        None => None,
    }
}

/// Requires the node that has all volumes of a task. If the volumes are on different nodes, the
/// task waits until an operator has moved them together.
fn require_one_node(view: &View, first: &VolumeHome, others: &[VolumeHome]) -> Claim {
    let Some(stray) = others.iter().find(|home| home.node_id != first.node_id) else {
        return Claim::Require(first.clone());
    };

    let here = node_argument(view, &first.node_id);
    let there = node_argument(view, &stray.node_id);
    Claim::Wait(Sentence::new(
        StatusReason::Other,
        format!(
            "volume {first} is on {here}, but volume {stray} is on {there}: run {}",
            remedy::move_volume(&stray.volume, there, here),
            first = first.volume,
            stray = stray.volume
        ),
    ))
}

/// Returns the node on which the new volumes of a Compose project are created: that of a service which also mounts one of
/// them, or else that of any volume of the project, because a later service may mount several.
fn home_of_project(view: &View, task: &Task, user: &VolumeUser) -> Option<VolumeHome> {
    let stack = task.spec.instructions().volume_sharing_stack()?;
    // Members of a group, and replicas that only have volumes of their own, may spread over the nodes.
    if group::is_member(task) || task.spec.binding_mounts().all(|mount| mount.is_per_slot()) {
        return None;
    }
    // A slot gets its new volumes beside those of its image.
    if unbound::slot_node(view, task).is_some() {
        return None;
    }

    // The volumes of the project `shop` have names such as `shop_data`.
    let of_project = view.states::<VolumeBinding>(&format!("{stack}_")).take(SHARERS_MAX);
    let bound = Vec::from_iter(of_project.filter_map(|(key, _)| key.split_once('/')));

    let is_of_sharer = |(volume, other): &&(&str, &str)| {
        let Some(other) = VolumeUser::named(view, other) else { return false };
        let shares_volume = user.volumes.iter().any(|own| other.mounts(&own.name));

        shares_volume && other.mounts(volume) && other.service.id != task.service_id
    };
    let of_sharers = bound.iter().filter(is_of_sharer);
    let main_copies = bound.iter().filter(|(_, other)| *other == MAIN);

    of_sharers.chain(main_copies).find_map(|(volume, other)| {
        let node_id = binding(view, volume, other)?.node_id;
        Some(VolumeHome { volume: (*volume).to_owned(), node_id })
    })
}

/// Returns why the answers of the nodes do not say which copy of a volume to use, and how an
/// operator can decide; `None` if the answers are clear.
pub fn describe_ambiguity(view: &View, name: &str, record: &VolumeRecord) -> Option<String> {
    let candidates = if record.found_node_ids.is_empty() {
        &record.unasked_node_ids
    } else {
        &record.found_node_ids
    };
    let commands =
        candidates.iter().map(|id| remedy::use_volume(name, node_argument(view, id)).to_string());
    let choose = Vec::from_iter(commands).join(" or ");

    let container = &record.outside_container;
    if !container.is_empty() {
        return Some(format!(
            "volume {name} exists, and container {container} uses it: \
             stop that container, or share it with {choose}"
        ));
    }

    if record.found_node_ids.len() > 1 {
        let found = node_names(view, &record.found_node_ids);
        return Some(format!(
            "volume {name} existed on {found}: select the right copy with {choose}"
        ));
    }

    // A node that was removed since the search no longer counts.
    let mut unasked_ids = record.unasked_node_ids.clone();
    unasked_ids.retain(|id| view.node(&id.as_str().into()).is_some());
    if unasked_ids.is_empty() {
        return None;
    }

    let unasked = node_names(view, &unasked_ids);
    Some(match record.found_node_ids.first() {
        Some(found) => format!(
            "volume {name} was found on {}, but {unasked} could not be asked: \
             start all nodes, or select the copy that was found with {choose}",
            view.node_name(found)
        ),
        None => format!(
            "volume {name} may exist on {unasked}, which could not be asked: {}",
            remedies_without_answer(view, name, &unasked_ids)
        ),
    })
}

/// Returns the remedies for a volume that only silent nodes may have. `volume use` works only for a node that is up.
fn remedies_without_answer(view: &View, volume: &str, silent_ids: &[String]) -> String {
    let mut offered = vec!["start all nodes".to_owned()];

    for id in silent_ids {
        let node = view.node(&id.as_str().into());
        if node.is_some_and(|node| node.status.state() == State::Ready) {
            let command = remedy::use_volume(volume, node_argument(view, id));
            offered.push(format!("select the copy on {} with {command}", view.node_name(id)));
        }
    }

    offered.push(format!("accept an empty volume with {}", remedy::release_volume(volume)));
    offered.join(", or ")
}

/// Lists the names of nodes for a message.
fn node_names(view: &View, ids: &[String]) -> String {
    Vec::from_iter(ids.iter().map(|id| view.node_name(id))).join(", ")
}

/// Says which transfer keeps the tasks of a volume from starting. A move is stored under the ID of its hold.
fn hold_reason(view: &View, volume: &str, hold_id: &str) -> String {
    match view.state::<VolumeMove>(hold_id) {
        Some(stored) => format!(
            "volume {volume} is being moved to {}; wait, or run {command}",
            view.node_name(&stored.to_node_id),
            command = remedy::cancel_move(volume)
        ),
        None => format!("volume {volume} is being moved or exported"),
    }
}

/// Says which transfer or restore holds a path of its project that a task mounts.
fn describe_held_path(view: &View, task: &Task) -> Option<Sentence> {
    let pinned = pinned_service(view, view.service(&task.service_id)?)?;

    for path in &pinned.paths {
        let name = path.name();
        let hold_id = record(view, &name).hold_id;
        if !hold_id.is_empty() {
            return Some(hold_reason(view, &name, &hold_id).into());
        }

        if let Some(why) = project_paths::describe_restore(view, path) {
            return Some(Sentence::new(StatusReason::DataAwaited, why));
        }
    }
    None
}
