//! What `swarmctl volume use` and `swarmctl volume release` check and write.
//!
//! A *user* of a volume is a slot (such as `db.1`) or a job that mounts the volume. A volume can have a *copy* on
//! several nodes; new users go to the *main* copy, which the binding `MAIN` names. A *group* is the volumes on one node
//! that are mounted together, with their users.

use std::sync::Arc;

use actors_placement::bindings::{
    MAIN, binding, copies, describe_ambiguity, of_volume, record, remedies::node_argument,
};
use actors_state::store::{Transaction, View};
use prost_types::Timestamp;
use protocol::{
    local_volume::is_name,
    objects::{Node, Task},
    reason::StatusReason,
    remedy,
    swarm::{BindVolumeRequest, CopyFault, LocalVolume, VolumeRecord},
    wire::node_status::State,
};
use rand::Rng;

use super::{
    generations,
    group::{RebindCause, VolumeGroup},
    has_data_on, last_uses, refused,
    removal::forget_copy,
    standing::describe_switch,
};
use crate::control::{Error, logic::node};

/// Refuses a text that is not the name of a volume.
pub(crate) fn check_name(name: &str) -> Result<(), Error> {
    if is_name(name) {
        return Ok(());
    }
    Err(Error::invalid(
        "the name of a volume has at most 255 letters, digits, _, . and -, and begins with a \
         letter or digit",
    ))
}

/// Returns `node`, which comes from a request, or the node of the main copy if the request has left it empty.
pub(crate) fn node_or_main(view: &View, node: &str, volume: &str) -> Option<String> {
    if !node.is_empty() {
        return Some(node.to_owned());
    }
    binding(view, volume, MAIN).map(|main| main.node_id)
}

/// The decision of an admin that the users of a group work with the copies on a node.
pub(crate) struct CopyChoice {
    pub(crate) group: VolumeGroup,
    target: Arc<Node>,
    /// The copies that the chosen node has listed; `None` if it was not asked.
    listed: Option<Vec<LocalVolume>>,
}

impl CopyChoice {
    /// Finds the users that a request means, and checks that they can run on the chosen node.
    pub(crate) fn new(view: &View, request: &BindVolumeRequest) -> Result<Self, Error> {
        let name = &request.name;
        check_name(name)?;
        let target = node::get(view, &request.node_id)?.clone();
        let group = VolumeGroup::around(view, name, &node_of_meant_users(view, request))?;

        let choice = Self { group, target, listed: None };
        if choice.changes_node()
            && let Some(why) = choice.obstacle(view)
        {
            let node = view.node_name(&request.node_id);
            return Err(refused(format!("the tasks of volume {name} cannot run on {node}: {why}")));
        }
        Ok(choice)
    }

    /// Whether the users leave their node. Otherwise the admin only accepts the copy that they
    /// have.
    fn changes_node(&self) -> bool {
        self.group.node != self.target.id.as_str()
    }

    /// Says why the users cannot run on the chosen node, or must not share its copies.
    fn obstacle(&self, view: &View) -> Option<String> {
        if let Some(obstacle) = self.group.obstacle(view, &self.target) {
            return Some(obstacle);
        }

        let sibling = self.group.sibling_on(view, self.target.id.as_str())?;
        Some(format!("{sibling} has that copy open"))
    }

    /// Whether the chosen node can be asked if it has the copies. A Docker engine cannot.
    pub(crate) fn can_be_verified(&self) -> bool {
        self.target.program().is_swarmd()
    }

    /// Checks the copies that the chosen node has listed. Users that change their node need all their volumes there.
    /// Users that stay need only the named one, and keep waiting for any other.
    pub(crate) fn verify(
        &mut self,
        view: &View,
        mut listed: Vec<LocalVolume>,
    ) -> Result<(), Error> {
        let node = view.node_name(self.target.id.as_str());
        let named = &self.group.volumes[0];
        let is_absent = |volume: &&String| listed.iter().all(|copy| copy.name != **volume);

        match self.group.volumes.iter().find(is_absent) {
            Some(absent) if absent == named => Err(refused(format!(
                "node {node} has no volume {named}: `swarmctl volume ls` shows all copies"
            ))),
            Some(absent) if self.changes_node() => Err(refused(format!(
                "node {node} has no volume {absent}, which is mounted with {named}: import it \
                 there first, or give its data up with {}",
                remedy::release_volume_on(absent, node_argument(view, &self.group.node))
            ))),
            Some(_) | None => {
                // Staying users accept only the fault that the admin has named.
                listed.retain(|copy| {
                    self.changes_node()
                        || copy.name == *named
                        || generations::present_fault(view, copy) == CopyFault::None
                });
                self.listed = Some(listed);
                Ok(())
            }
        }
    }

    /// Returns the group without the volumes for which its users keep waiting.
    fn chosen_group(&self) -> VolumeGroup {
        let mut chosen = self.group.clone();
        if let Some(listed) = &self.listed {
            chosen.volumes.retain(|volume| listed.iter().any(|copy| copy.name == *volume));
        }
        chosen
    }

    /// Says which copies the tasks get, and which data they lose by that.
    pub(crate) fn describe(&self, view: &View) -> String {
        let node = view.node_name(self.target.id.as_str());
        let mut clauses =
            vec![format!("tasks now use {} on {node}", self.chosen_group().volumes.join(", "))];

        let listed = self.listed.iter().flatten();
        clauses.extend(listed.filter_map(|copy| describe_switch(view, &self.group.node, copy)));

        let old_node = view.node(&self.group.node.as_str().into());
        if self.changes_node() && old_node.is_some_and(|node| node.status.state() != State::Ready) {
            clauses.push(format!(
                "{} is unreachable, and its tasks may still write to its copy: switch it off",
                view.node_name(&self.group.node)
            ));
        }

        clauses.join("; ")
    }

    /// Binds the users to the chosen node, and replaces their tasks if these run elsewhere. The group was built before
    /// this transaction, so the write fails if a transfer has begun or the users have changed since.
    pub(crate) fn write(
        &self,
        tx: &mut Transaction,
        now: Timestamp,
        random: &mut impl Rng,
    ) -> Result<(), Error> {
        self.group.check_free(tx)?;
        self.group.check_current(tx)?;

        if self.changes_node() {
            self.group.replace_tasks(tx, now, random)?;
        }

        for copy in self.listed.iter().flatten().filter(|copy| copy.identity.is_some()) {
            generations::record_report(tx, copy)?;
        }

        let chosen = self.chosen_group();
        last_uses::accept_volumes(tx, &chosen.volumes)?;
        chosen.rebind(tx, self.target.id.as_str(), RebindCause::Choice)
    }
}

/// Returns the present node of the users that `volume use` should bind to the chosen node.
///
/// `--from` names that node. Warnings about data that was left behind suggest the command without `--from`, so users
/// with such a warning come next: first a user that is on the chosen node, then a user that has left its data there.
/// Otherwise the users of the main copy are meant. Without a main copy, the chosen node is returned.
fn node_of_meant_users(view: &View, request: &BindVolumeRequest) -> String {
    let BindVolumeRequest { node_id: chosen, name, from_node_id, .. } = request;
    if !from_node_id.is_empty() {
        return from_node_id.clone();
    }

    let warned: Vec<_> = of_volume(view, name)
        .map(|(_, binding)| binding)
        .filter(|binding| !binding.left_node_ids.is_empty())
        .collect();
    let accepting = warned.iter().find(|binding| binding.node_id == *chosen);
    let returning = warned.iter().find(|binding| binding.left_node_ids.contains(chosen));
    let main = binding(view, name, MAIN);

    match accepting.or(returning).or(main.as_ref()) {
        Some(meant) => meant.node_id.clone(),
        None => chosen.clone(),
    }
}

/// Allows a volume to start empty. Gives up the copy on the node in the request, or the main copy if no node is named.
///
/// A volume is *ambiguous* if the answers of the nodes have not shown which copy is right. A request without a node then
/// only ends the ambiguity, unless there is a main copy that no task uses.
pub(crate) fn release(
    tx: &mut Transaction,
    request: &BindVolumeRequest,
    now: Timestamp,
    random: &mut impl Rng,
) -> Result<(), Error> {
    let name = &request.name;
    let stored = record(tx, name);
    let node = node_or_main(tx, &request.node_id, name);
    // Without a node, the group has no users. It still serves to check that no move or export of the volume is running.
    let group = VolumeGroup::single(tx, name, node.as_deref().unwrap_or_default());
    group.check_free(tx)?;

    let names_node = !request.node_id.is_empty();
    let has_idle_copy = node.is_some() && task_using(tx, &group).is_none();
    let only_ends_ambiguity =
        !names_node && !has_idle_copy && describe_ambiguity(tx, name, &stored).is_some();
    if !only_ends_ambiguity {
        check_can_give_up(tx, &group, name)?;
        group.replace_tasks(tx, now, random)?;
        let released = copies::stored(tx, name, &group.node);
        forget_copy(tx, name, &group.node)?;
        generations::supersede_lost_copy(tx, name, &group.node, released)?;
    }

    // The answers of the nodes are dropped, which ends any ambiguity. `is_released` keeps a later search from binding the
    // old data again.
    let released = VolumeRecord {
        is_released: true,
        constraints: stored.constraints,
        former_node_ids: stored.former_node_ids,
        filled_at_index: tx.index() + 1,
        ..Default::default()
    };
    Ok(tx.put_state(name, &released)?)
}

/// Checks that the volume `name` has data on the node of its group, and that no task is using it.
fn check_can_give_up(view: &View, group: &VolumeGroup, name: &str) -> Result<(), Error> {
    if !has_data_on(view, name, &group.node) {
        return Err(Error::NotFound(format!(
            "volume {name} has no such binding: `swarmctl volume ls` shows them"
        )));
    }

    if let Some(task) = task_using(view, group) {
        return Err(refused(format!(
            "task {} is using volume {name}: move the volume, or stop the task first",
            task.id
        )));
    }
    Ok(())
}

/// Returns a task that is using the volumes of a group. Tasks on a node that is down or removed do
/// not count, because a release is the way to stop waiting for that node. Nor do tasks that wait for their data.
fn task_using(view: &View, group: &VolumeGroup) -> Option<Arc<Task>> {
    let node = view.node(&group.node.as_str().into())?;
    if node.status.state() == State::Down || node.status.is_awaited_after_restore() {
        return None;
    }
    group.live_tasks(view).into_iter().find(|task| !task.status.err.is(StatusReason::DataAwaited))
}
