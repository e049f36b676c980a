//! What `swarmctl volume ls` shows: which volumes the nodes are asked for, which of their copies belong to the
//! cluster, and the bindings of each copy.
//!
//! A *copy* is the data of a volume on one node. The copy is *foreign* if no task has created it. A *user* of a volume
//! is a slot (such as `db.1`) or a job that mounts the volume.

use std::collections::{BTreeMap, BTreeSet};

use actors_placement::bindings::{VolumeUser, copies, of_volume, record};
use actors_state::store::View;
use protocol::swarm::{LocalVolume, VolumeRecord};

use super::{has_data_on, is_held};

/// The `binding` of a bound copy that its node has not listed.
pub(super) const NOT_LISTED: &str = "not listed";

/// The size of all names in one question to a node.
const NAME_BYTES_MAX: usize = 200 << 10;

/// What the encoding adds to each name: a tag, and a length of up to two bytes.
const NAME_OVERHEAD_BYTES: usize = 3;

/// The names of the users of one volume, by the ID of the node to which they are bound.
type UsersByNode = BTreeMap<String, Vec<String>>;

/// Returns the names of the volumes that tasks have used, as many as fit into one request to a node. A node lists a
/// foreign copy only if the request names it.
pub(crate) fn known_names(view: &View) -> Vec<String> {
    let mut names = Vec::new();
    let mut bytes = 0;
    for name in recorded_local_volumes(view) {
        bytes += name.len() + NAME_OVERHEAD_BYTES;
        if bytes >= NAME_BYTES_MAX {
            break;
        }
        names.push(name.to_owned());
    }
    names
}

/// Returns the names of the volumes that the store knows. Remote volumes, as on NFS, are left out, because they are
/// never bound to a node.
fn recorded_local_volumes(view: &View) -> impl Iterator<Item = &str> {
    let names = view.states::<VolumeRecord>("").map(|(name, _)| name);
    names.filter(|name| !record(view, name).is_remote)
}

/// Whether tasks have used the copy of a volume on `node`. The name alone does not show that: a volume with the same
/// name can belong to containers outside the cluster.
pub(crate) fn is_adopted(view: &View, name: &str, node: &str) -> bool {
    let record = record(view, name);
    // A remote volume, as on NFS, has no data on the node.
    if record.is_remote {
        return false;
    }

    let is_former = record.former_node_ids.iter().any(|former| former == node);
    let is_marked = copies::reported_generation(&copies::stored(view, name, node)) > 0;
    is_former || is_marked || has_data_on(view, name, node)
}

/// Turns the copies that nodes have listed into the listing for an operator: drops foreign copies that no task has
/// used, and adds the bindings. `only_node` is the node that was asked, or `None` if all nodes were.
pub(crate) fn complete(view: &View, only_node: Option<&str>, copies: &mut Vec<LocalVolume>) {
    copies.retain(|copy| !copy.is_foreign || is_adopted(view, &copy.name, &copy.node_id));

    let bound = bound_users(view);
    for copy in copies.iter_mut() {
        // The options of a driver can contain passwords.
        copy.options.clear();
        if let Some(users_by_node) = bound.get(copy.name.as_str()) {
            describe_binding(view, copy, users_by_node);
        }
    }

    add_unlisted_copies(bound, only_node, copies);
    copies.sort_by(|one, other| (&one.name, &one.node_id).cmp(&(&other.name, &other.node_id)));
}

/// Returns the users of each volume that has bindings. A bound node is included even if no service
/// mounts the volume any more.
fn bound_users(view: &View) -> BTreeMap<&str, UsersByNode> {
    let mut bound = BTreeMap::<&str, UsersByNode>::new();
    for volume in recorded_local_volumes(view) {
        for (user_name, binding) in of_volume(view, volume) {
            let users = bound.entry(volume).or_default().entry(binding.node_id).or_default();
            if let Some(user) = VolumeUser::named(view, user_name)
                && user.mounts(volume)
            {
                users.push(user.name);
            }
        }
    }
    bound
}

/// Fills in the users and the state of one copy of a volume that has bindings. The copy is `held` during a move or an
/// export, and `left behind` if the bindings name only other nodes.
fn describe_binding(view: &View, copy: &mut LocalVolume, users_by_node: &UsersByNode) {
    let users = users_by_node.get(&copy.node_id);
    let state = match users {
        Some(_) if is_held(view, &copy.name) => "held",
        Some(_) => "bound",
        None if copy.task_ids.is_empty() => "left behind",
        // Tasks without a binding use this copy, such as those of a global service.
        None => "",
    };

    copy.users = users.cloned().unwrap_or_default();
    copy.binding = state.to_owned();
}

/// Adds each bound copy that its node has not listed, so that data on a lost node stays visible.
fn add_unlisted_copies(
    bound: BTreeMap<&str, UsersByNode>,
    only_node: Option<&str>,
    copies: &mut Vec<LocalVolume>,
) {
    let listed: BTreeSet<_> =
        copies.iter().map(|copy| (copy.name.clone(), copy.node_id.clone())).collect();

    for (name, users_by_node) in bound {
        for (node_id, users) in users_by_node {
            let was_asked = only_node.is_none_or(|only| only == node_id);
            if was_asked && !listed.contains(&(name.to_owned(), node_id.clone())) {
                copies.push(LocalVolume {
                    name: name.to_owned(),
                    node_id,
                    users,
                    binding: NOT_LISTED.to_owned(),
                    ..Default::default()
                });
            }
        }
    }
}
