//! How the bindings change when a task gets a node, and how they are undone if that node refuses the task.
//!
//! A *user* of a volume is a slot or a job that mounts it. The *main copy* of a volume is the copy
//! to which new users go; its binding is stored under the user name `MAIN`.

use actors_state::store::{Error, Transaction, View};
use protocol::{
    objects::Task,
    swarm::VolumeBinding,
    wire::{node_spec::Availability, node_status::State},
};

use super::{
    MAIN, UsedVolume, VolumeUser, binding, copies, key, sharing::followed_copy, users_on,
    was_refused,
};

/// How many earlier nodes a binding names. The copies on others are still listed.
const LEFT_MAX: usize = 8;

/// A binding to write.
#[derive(Debug)]
pub struct BindingChange {
    pub volume: String,
    pub user: String,
    /// Without a node, the binding is removed.
    pub binding: VolumeBinding,
    /// The node that had the data until now.
    pub left: Option<String>,
}

impl BindingChange {
    /// Returns the change that binds a user of a volume to the node of a task. `before` says where
    /// the data of the user has been until now.
    fn to_node_of(task: &Task, volume: &str, user: &str, before: Option<VolumeBinding>) -> Self {
        let mut binding = VolumeBinding {
            node_id: task.node_id.to_string(),
            task_id: task.id.to_string(),
            left_node_ids: Vec::new(),
        };
        let mut left = None;

        match before {
            None => {}
            Some(before) if before.node_id == binding.node_id => {
                binding.left_node_ids = before.left_node_ids;
                // `task_id` is set only while the user has had a single task on this node: if the node
                // rejects that task, no data exists there and the binding is undone. With a second task, data
                // may exist, so the binding becomes final.
                if before.task_id != binding.task_id {
                    binding.task_id.clear();
                }
            }
            Some(before) => {
                // The user changes its node. The old node joins the list of nodes with data left
                // behind, and the new node is taken off that list.
                if !has_never_left(task, &before) {
                    left = Some(before.node_id);
                }
                binding.left_node_ids = before.left_node_ids;
                binding.left_node_ids.retain(|node_id| *node_id != binding.node_id);
                binding.left_node_ids.truncate(LEFT_MAX - 1);
                binding.left_node_ids.extend(left.clone());
            }
        }
        Self { volume: volume.to_owned(), user: user.to_owned(), binding, left }
    }

    /// Whether the store has this binding already, so that the write can be skipped.
    fn is_stored(&self, view: &View) -> bool {
        view.state(&key(&self.volume, &self.user)).as_ref() == Some(&self.binding)
    }

    /// Stores the binding, or removes it if it names no node.
    pub fn write(&self, tx: &mut Transaction) -> Result<(), Error> {
        let key = key(&self.volume, &self.user);
        if self.binding.node_id.is_empty() {
            tx.remove_state::<VolumeBinding>(&key)
        } else {
            // A task that is bound only after it has run has created its copy already.
            let task = tx.task(&self.binding.task_id.as_str().into());
            if task.is_some_and(|task| task.running_since == 0) {
                copies::allow_creation(tx, &self.volume, &self.binding.node_id)?;
            }
            tx.put_state(&key, &self.binding)
        }
    }
}

/// Whether a task has kept running on its old node while the binding pointed to the node of its replacement.
/// This happens when a replacement is assigned and then given up. The data is still with the old task, so the
/// replacement's node must not be recorded as having data left behind.
fn has_never_left(task: &Task, binding: &VolumeBinding) -> bool {
    let has_run = task.running_since != 0;
    has_run && binding.left_node_ids.last().is_some_and(|left| left == task.node_id.as_str())
}

/// Returns the changes that bind the volumes of a task to its node.
pub fn changes(view: &View, task: &Task) -> Vec<BindingChange> {
    let Some(user) = VolumeUser::of(view, task) else { return Vec::new() };

    let mut changes = Vec::new();
    for volume in &user.volumes {
        let name = &volume.name;
        let before = previous_binding(view, task, &user, volume);
        let main = binding(view, name, MAIN);

        // The main binding is set to the task's node if the volume has no main copy yet, if the
        // main copy is there already, or if the user comes from the main copy and nothing keeps
        // that copy on its old node.
        let binds_main = main.as_ref().is_none_or(|main| {
            let runs_at_main = main.node_id == task.node_id.as_str();
            let was_at_main = before.as_ref().is_some_and(|before| before.node_id == main.node_id);
            let takes_main_along =
                || was_at_main && !is_main_kept(view, &user, name, &main.node_id);
            runs_at_main || takes_main_along()
        });

        changes.push(BindingChange::to_node_of(task, name, &user.name, before));
        if volume.follows_main && binds_main {
            changes.push(BindingChange::to_node_of(task, name, MAIN, main));
        }
    }

    changes.retain(|change| !change.is_stored(view));
    changes
}

/// Returns where the data of a user has been until now: the user's own binding, or else the binding
/// of the main copy, if the user shares that copy.
fn previous_binding(
    view: &View,
    task: &Task,
    user: &VolumeUser,
    volume: &UsedVolume,
) -> Option<VolumeBinding> {
    let own = binding(view, &volume.name, &user.name);
    let Some(mut main) = followed_copy(view, user, &task.spec, volume) else { return own };
    // The nodes that the main copy has left are not part of the history of this user.
    main.left_node_ids.clear();

    match own {
        // A job only works on the data of other users. Its old node is ignored, so that its move to
        // the main copy does not count as leaving data behind.
        Some(own) if user.is_job() && own.node_id != main.node_id => Some(main),
        Some(own) => Some(own),
        None => Some(main),
    }
}

/// Whether the main copy of a volume stays on a node when the user `leaving` moves to another node.
/// The copy stays for any other service that must wait for this node or keeps running there.
fn is_main_kept(view: &View, leaving: &VolumeUser, volume: &str, node_id: &str) -> bool {
    let node_keeps_tasks = view.node(&node_id.into()).is_some_and(|node| {
        node.status.state() != State::Down && node.spec.availability() != Availability::Drain
    });
    // A job only works on the data of other users, so it never moves the main copy off a usable
    // node.
    if node_keeps_tasks && leaving.is_job() {
        return true;
    }

    let mut other_services =
        users_on(view, volume, node_id).filter(|user| user.service.id != leaving.service.id);
    other_services.any(|user| {
        let keeps_running_there = node_keeps_tasks && !user.is_job();
        user.is_required || keeps_running_there
    })
}

/// Returns the changes that undo the bindings of a task which its node has refused. [`binding`]
/// ignores such bindings only while the task exists, so the changes must be written before the task
/// is deleted.
pub fn reversals(view: &View, task: &Task) -> Vec<BindingChange> {
    if !was_refused(task) {
        return Vec::new();
    }
    let Some(user) = VolumeUser::of(view, task) else { return Vec::new() };

    let mut reversals = Vec::new();
    for volume in &user.volumes {
        for user_name in [user.name.as_str(), MAIN] {
            let stored = view.state(&key(&volume.name, user_name));
            let effective = binding(view, &volume.name, user_name);
            if stored != effective {
                reversals.push(BindingChange {
                    volume: volume.name.clone(),
                    user: user_name.to_owned(),
                    // The default names no node, which removes the stored binding.
                    binding: effective.unwrap_or_default(),
                    left: None,
                });
            }
        }
    }
    reversals
}
