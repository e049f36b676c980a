//! The volumes on one node that are mounted together, and therefore change their node together. Finds such a
//! *group*, checks whether it can go to another node, and writes the steps: its hold, the replacement of its tasks,
//! and its new bindings.
//!
//! A *user* of a volume is a slot (such as `db.1`) or a job that mounts the volume. A volume can have a *copy* on
//! several nodes; new users go to the *main* copy, which the binding `MAIN` names. A *hold* keeps the tasks of a volume
//! from starting during a transfer, which is a move or an export.

mod index;
mod reach;

use std::{collections::BTreeMap, sync::Arc};

use actors_loops::orchestrator::{
    replacement::replace,
    task::{creation_order, is_wanted},
};
use actors_placement::{
    bindings::{
        MAIN, VolumeUser, binding, copies, key, of_volume, pinned::PinnedService, record,
        remedies::node_argument, unfinished_restores::volume_key, users_on,
    },
    scheduler::move_target,
    singleton::is_live,
};
use actors_state::store::{self, Transaction, View};
use prost_types::Timestamp;
use protocol::{
    id::ServiceId,
    objects::{Node, Service, Task},
    reason::StatusReason,
    remedy,
    swarm::{
        CopyRecord, ProjectPath, Sticky, UnfinishedRestore, VolumeBinding, VolumeMove, VolumeRecord,
    },
};
use rand::Rng;

use super::{generations, has_data_on, is_held, refused};
use crate::control::Error;

pub(crate) use self::{index::MountIndex, reach::Reach};

/// How many former nodes a record names.
const FORMER_MAX: usize = 16;

/// Volumes on one node, with the slots and jobs that use them there.
#[derive(Clone)]
pub(crate) struct VolumeGroup {
    pub(crate) node: String,
    /// The volume that was named comes first.
    pub(crate) volumes: Vec<String>,
    /// Those of `volumes` that are folders or files of projects.
    pub(crate) paths: Vec<ProjectPath>,
    /// The services of the group that `swarmctl up` has pinned to its node.
    pub(crate) pinned: Vec<PinnedService>,
    users: BTreeMap<String, VolumeUser>,
    reach: Reach,
    /// Whether the tasks whose containers an operator has stopped count as not using the volumes.
    spares_stopped_containers: bool,
}

/// Why the users of a group are bound to a node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RebindCause {
    /// Their data was copied there. Warnings about other copies remain true.
    Move,
    /// An admin has chosen the copy there, which ends all warnings about other copies.
    Choice,
}

impl VolumeGroup {
    /// Returns a group with just this volume, and the users of its copy on `node`. The other volumes of these users
    /// are left out, which suits commands that concern one copy, such as `volume rm` and `volume release`.
    pub(crate) fn single(view: &View, volume: &str, node: &str) -> Self {
        let mut group = Self::empty(node, Reach::Volumes);

        group.add_volume(&MountIndex::of(view), volume);
        group
    }

    /// Returns the group for a transfer that only reads. A container that an operator has stopped then keeps its task,
    /// because a successor would start it after the transfer.
    pub(crate) fn for_reading(&self) -> Self {
        Self { spares_stopped_containers: true, ..self.clone() }
    }

    /// Whether an existing service mounts any of these copies.
    pub(crate) fn has_users(&self) -> bool {
        !self.users.is_empty()
    }

    /// Whether the group has users, and each has the setting `sticky: prefer`.
    pub(crate) fn has_only_preferring_users(&self) -> bool {
        let prefers = |user: &VolumeUser| {
            user.service.task_spec().is_some_and(|task| task.sticky() == Sticky::Prefer)
        };

        self.has_users() && self.users.values().all(prefers)
    }

    /// Returns the tasks on the node that may have the volumes open, including those of earlier
    /// specs and of removed services.
    pub(crate) fn live_tasks(&self, view: &View) -> Vec<Arc<Task>> {
        let is_spared = |task: &Task| self.spares_stopped_containers && task.is_stopped_outside();

        view.tasks_on_node(&self.node.as_str().into())
            .filter(|task| is_live(task) && !is_spared(task) && self.may_be_mounted_by(view, task))
            .cloned()
            .collect()
    }

    /// Whether a task may mount a volume of the group. If its service is removed, a name such as `data-{{.Task.Slot}}`
    /// is not expanded, so every name with a template counts as a match to be safe.
    fn may_be_mounted_by(&self, view: &View, task: &Task) -> bool {
        let pinned = self.pinned.iter().find(|pinned| pinned.service.id == task.service_id);
        if pinned.is_some_and(|pinned| self.volumes.iter().any(|name| pinned.sees(name))) {
            return true;
        }

        if view.service(&task.service_id).is_none() {
            return task.spec.binding_mounts().any(|mount| {
                let is_template = mount.source.contains("{{");
                is_template || self.volumes.contains(&mount.source)
            });
        }

        let Some(user) = VolumeUser::of(view, task) else { return false };
        self.volumes.iter().any(|volume| user.mounts(volume))
    }

    /// Says why the users of the group cannot all run on a node.
    pub(crate) fn obstacle(&self, view: &View, node: &Arc<Node>) -> Option<String> {
        // Jobs are left out, because they need no lasting room.
        let slots = self.users.values().filter(|user| !user.is_job());
        let tasks: Vec<_> = slots.filter_map(|user| newest_wanted_task(view, user)).collect();
        move_target::obstacle_on(view, node, &self.services(), &tasks)
    }

    /// Returns the services that change their node with the volumes.
    pub(crate) fn services(&self) -> Vec<&Arc<Service>> {
        let pinned = self.pinned.iter().map(|pinned| &pinned.service);
        self.users.values().map(|user| &user.service).chain(pinned).collect()
    }

    /// Says why a move to `node` must not overwrite the copies there: a user is bound to such a copy, or has left its
    /// data in it. Returns `None` if no data is at risk.
    pub(crate) fn rival(&self, view: &View, node: &str) -> Option<String> {
        let volume = self.volumes.iter().find(|volume| has_data_on(view, volume, node))?;
        let name = node_argument(view, node);

        Some(format!(
            "tasks have other data in {volume} there; {} gives that up",
            remedy::release_volume_on(volume, name)
        ))
    }

    /// Returns the name of a replica that uses the copies on a node, and belongs to a service of
    /// the group. If the group went there, two replicas would open the same files.
    pub(crate) fn sibling_on(&self, view: &View, node: &str) -> Option<String> {
        for other in self.volumes.iter().flat_map(|volume| users_on(view, volume, node)) {
            let is_sibling = self.users.values().any(|own| own.service.id == other.service.id);
            if is_sibling && newest_wanted_task(view, &other).is_some() {
                return Some(other.name);
            }
        }
        None
    }

    /// Fails if the volumes or users of the group have changed since it was built, because the caller's checks have
    /// covered only the earlier volumes and users.
    pub(crate) fn check_current(&self, view: &View) -> Result<(), Error> {
        let named_volume = &self.volumes[0];
        let current = Self::reaching(view, named_volume, &self.node, self.reach)?;
        let has_same_pinned =
            current.paths == self.paths && current.pinned_ids().eq(self.pinned_ids());

        if current.volumes != self.volumes
            || current.users.keys().ne(self.users.keys())
            || !has_same_pinned
        {
            return Err(refused("the users of the volume have just changed: try again"));
        }
        Ok(())
    }

    pub(crate) fn pinned_ids(&self) -> impl Iterator<Item = &ServiceId> {
        self.pinned.iter().map(|pinned| &pinned.service.id)
    }

    /// Fails while a transfer holds a volume of the group.
    pub(crate) fn check_free(&self, view: &View) -> Result<(), Error> {
        let Some(held) = self.volumes.iter().find(|volume| is_held(view, volume)) else {
            return Ok(());
        };

        let advice = match view.state::<VolumeMove>(&record(view, held).hold_id) {
            Some(_) => format!("wait, or run {}", remedy::cancel_move(held)),
            None => "wait for that command, or interrupt it".to_owned(),
        };
        Err(refused(format!("volume {held} is being moved or exported: {advice}")))
    }

    /// Puts a hold for the transfer `id` on all volumes of the group, so that their new tasks get no node. Fails while
    /// a job uses the data, because the transfer would interrupt the job.
    pub(crate) fn hold(&self, tx: &mut Transaction, id: &str) -> Result<(), Error> {
        self.check_free(tx)?;

        // A job that waits for its data must not keep an import from bringing it.
        let mut jobs = self.live_tasks(tx).into_iter().filter(|task| task.job_iteration.is_some());
        if let Some(task) = jobs.find(|task| !task.status.err.is(StatusReason::DataAwaited)) {
            let job = &task.service_annotations.name;
            return Err(refused(format!("job {job} is using the data: wait for its end")));
        }

        for volume in &self.volumes {
            tx.put_state(volume, &VolumeRecord { hold_id: id.to_owned(), ..record(tx, volume) })?;
        }
        Ok(())
    }

    /// Stops the tasks that use the volumes, and creates replacements, which go to the nodes that the bindings then
    /// name. A task that is already being stopped needs no replacement.
    pub(crate) fn replace_tasks(
        &self,
        tx: &mut Transaction,
        now: Timestamp,
        random: &mut impl Rng,
    ) -> Result<(), store::Error> {
        for task in self.live_tasks(tx) {
            if is_wanted(&task) {
                replace(tx, &task, now, random)?;
            }
        }
        Ok(())
    }

    /// Binds the users of all volumes of the group to the node `target`.
    pub(crate) fn rebind(
        &self,
        tx: &mut Transaction,
        target: &str,
        cause: RebindCause,
    ) -> Result<(), Error> {
        self.volumes.iter().try_for_each(|volume| self.rebind_volume(tx, volume, target, cause))
    }

    /// Binds the users of one volume to `target`. The record remembers the nodes that they give up,
    /// so that the old copies there can still be listed and removed.
    fn rebind_volume(
        &self,
        tx: &mut Transaction,
        volume: &str,
        target: &str,
        cause: RebindCause,
    ) -> Result<(), Error> {
        let stored = record(tx, volume);
        let mut former = stored.former_node_ids.clone();

        for (key, mut binding) in self.bindings_to_move(tx, volume) {
            binding.node_id = target.to_owned();
            // With a task ID, the rejection of that task would undo the binding.
            binding.task_id.clear();
            // The admin's choice gives up the data that was left on other nodes, which ends the warnings about it.
            if cause == RebindCause::Choice {
                former.append(&mut binding.left_node_ids);
            }
            tx.put_state(&key, &binding)?;
        }

        for node in [self.node.as_str(), target] {
            tx.remove_state::<UnfinishedRestore>(&volume_key(volume, node))?;
        }

        let given_up = self.given_up_copies(tx, volume, target, cause);
        generations::advance(tx, volume, &self.node, target, &given_up)?;

        former.push(self.node.clone());
        former.dedup();
        let latest_former = former.split_off(former.len().saturating_sub(FORMER_MAX));

        // A choice also settles which copy is right, so the results of the search for copies are dropped.
        // It says nothing about the copies that silent nodes have yet to report.
        let kept = match cause {
            RebindCause::Move => stored,
            RebindCause::Choice => {
                VolumeRecord { silent_node_ids: stored.silent_node_ids, ..Default::default() }
            }
        };
        let filled_at_index = tx.index() + 1;
        Ok(tx.put_state(
            volume,
            &VolumeRecord { former_node_ids: latest_former, filled_at_index, ..kept },
        )?)
    }

    /// Returns the nodes whose copies of a volume the new bindings supersede. A choice settles all conflicts, so it also
    /// supersedes every marked copy that cannot be the data of another user.
    fn given_up_copies(
        &self,
        view: &View,
        volume: &str,
        target: &str,
        cause: RebindCause,
    ) -> Vec<String> {
        let mut nodes = vec![self.node.clone()];
        if cause == RebindCause::Choice {
            let of_other_users: Vec<_> = copies::all(view, volume)
                .filter(|(node, _)| *node != target && copies::is_bound(view, volume, node))
                .map(|(_, bound)| bound)
                .collect();

            // Copies that are superseded already keep their generations, which tell their order.
            let unused = copies::all(view, volume)
                .filter(|(_, copy)| {
                    copies::CopyAge::of(copy, &CopyRecord::default())
                        != Some(copies::CopyAge::Older)
                })
                .filter(|(node, copy)| {
                    copies::reported_generation(copy) > 0 && !has_data_on(view, volume, node)
                })
                .filter(|(_, copy)| {
                    !of_other_users.iter().any(|bound| copies::is_rival(copy, bound))
                });
            nodes.extend(unused.take(FORMER_MAX).map(|(node, _)| node.to_owned()));
        }
        nodes
    }

    /// Returns the bindings of a volume to the node of the group, each with its store key. If the volume has no main
    /// binding, a blank one is added for the caller to fill in, so that new users go to the same node.
    fn bindings_to_move(&self, view: &View, volume: &str) -> Vec<(String, VolumeBinding)> {
        let mut bindings: Vec<_> = of_volume(view, volume)
            .filter(|(_, binding)| binding.node_id == self.node)
            .map(|(user, binding)| (key(volume, user), binding))
            .collect();

        if binding(view, volume, MAIN).is_none() {
            bindings.push((key(volume, MAIN), VolumeBinding::default()));
        }
        bindings
    }
}

/// Whether a user is bound to the copy on a node. A user without a binding follows the main one.
fn uses_copy_on(view: &View, volume: &str, user: &VolumeUser, node: &str) -> bool {
    let bound = binding(view, volume, &user.name).or_else(|| binding(view, volume, MAIN));
    bound.is_some_and(|bound| bound.node_id == node)
}

/// Returns the newest task of a user that should run or is waiting to start.
fn newest_wanted_task<'v>(view: &'v View, user: &VolumeUser) -> Option<&'v Task> {
    let wanted = user.tasks(view).into_iter().filter(|task| is_wanted(task));
    wanted.max_by_key(|task| creation_order(task)).map(Arc::as_ref)
}
