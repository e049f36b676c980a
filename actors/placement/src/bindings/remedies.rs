//! Tells operators why the data of a task is out of reach, and what they can do. Each command works as it is printed,
//! and the remedies that keep the most data come first.
//!
//! A *copy* is the data of a volume on one node, and a *home* is the copy to which a task is bound.

use std::cmp::Reverse;

use actors_state::store::View;
use protocol::{
    objects::Node,
    remedy::{self, RemedyCommand},
    state::BACKUP_SETTINGS_KEY,
    swarm::{BackupSettings, CopyFault, CopyRecord, FolderOriginal, copy_expectation::Phase},
    wire::{node_spec::Availability, node_status::State},
};

use super::{
    MAIN, VolumeHome, awaited_nodes, binding,
    copies::{self, CopyAge},
    key, of_volume, record, users_on,
};
pub use crate::node_remedies::node_argument;
use crate::node_remedies::removal;

/// How many other copies a message offers.
const OFFERED_MAX: usize = 3;

/// Whether a node can get tasks.
pub fn is_usable(node: &Node) -> bool {
    node.status.state() == State::Ready && node.spec.availability() == Availability::Active
}

/// Returns the commands that send the users of `home` to the copy on a node.
pub fn use_command(view: &View, home: &VolumeHome, node_id: &str) -> String {
    let volume = &home.volume;
    let node = node_argument(view, node_id);
    let is_main = binding(view, volume, MAIN).is_some_and(|main| main.node_id == home.node_id);
    let command = if is_main {
        remedy::use_volume(volume, node).to_string()
    } else {
        let from = node_argument(view, &home.node_id);
        remedy::use_volume_instead_of(volume, node, from).to_string()
    };

    match view.node(&node_id.into()) {
        Some(target) if target.status.state() != State::Ready => {
            format!("{command} once {node} is up")
        }
        Some(target) if !is_usable(target) && node_id != home.node_id => {
            format!("{} and {command}", remedy::activate_node(node))
        }
        Some(_) | None => command,
    }
}

/// Returns the remedy that gives the data up.
pub fn release(view: &View, home: &VolumeHome) -> String {
    let node = node_argument(view, &home.node_id);
    format!("give the data up with {}", remedy::release_volume_on(&home.volume, node))
}

/// Returns the remedies that bring a missing copy back to its node from a file.
fn restore(volume: &str, node: &str) -> String {
    let backup = remedy::restore_volume(volume);
    let archive = remedy::import_volume(volume, node);

    format!("restore a backup with {backup}, or an archive with {archive}")
}

/// Returns the remedies that replace the present files of a copy, which are then set aside.
fn restore_over(view: &View, home: &VolumeHome) -> String {
    let backup = replacing_restore(view, home);
    let archive = remedy::import_over_volume(&home.volume, node_argument(view, &home.node_id));

    format!("restore a backup with {backup}, or an archive with {archive}")
}

/// Returns the restore that replaces one copy. If replicas have separate copies, it must name the node of this one.
fn replacing_restore(view: &View, home: &VolumeHome) -> RemedyCommand {
    let mut bindings = of_volume(view, &home.volume);

    if bindings.any(|(_, other)| other.node_id != home.node_id) {
        remedy::restore_over_volume_from(&home.volume, &home.node_id)
    } else {
        remedy::restore_over_volume(&home.volume)
    }
}

/// Joins remedies to one clause.
pub fn one_of(remedies: &[String]) -> String {
    remedies.join(", or ")
}

/// The remedies that switch to the copy of another node.
#[derive(Default)]
struct OtherCopies {
    /// For the copies that may have all writes.
    current: Vec<String>,
    /// For the copies on nodes that cannot mark them, which may be the target of a move.
    unmarkable: Vec<String>,
    /// For the other copies, which are older or of unknown age.
    outdated: Vec<String>,
}

impl OtherCopies {
    /// Offers the best copies to which no user is bound.
    fn of(view: &View, home: &VolumeHome) -> Self {
        let bound = copies::stored(view, &home.volume, &home.node_id);
        let mut others: Vec<_> = copies::all(view, &home.volume)
            .filter(|(node, _)| view.node(&(*node).into()).is_some())
            .filter(|(node, _)| !copies::is_bound(view, &home.volume, node))
            .filter_map(|(node, other)| Some((CopyAge::of(&other, &bound)?, node, other)))
            .collect();
        others.sort_by_key(|(age, _, other)| (*age, Reverse(generation(other))));

        let mut offers = Self::default();
        for (age, node, other) in others.into_iter().take(OFFERED_MAX) {
            let copy = match age {
                CopyAge::Newer => "the newer copy",
                CopyAge::Same => "the copy of the same generation",
                CopyAge::Unknown if other.is_newer_than_backup => {
                    "the copy that was begun after the backup"
                }
                CopyAge::Unknown => "a copy of unknown age",
                CopyAge::Older => "an older copy, which lacks the later writes,",
            };
            let remedy = format!("switch to {copy} with {}", use_command(view, home, node));

            if copies::is_rival(&other, &bound) {
                offers.current.push(remedy);
            } else if age == CopyAge::Unknown
                && other.report.is_some_and(|report| !report.can_be_marked)
            {
                offers.unmarkable.push(remedy);
            } else {
                offers.outdated.push(remedy);
            }
        }
        offers
    }
}

/// Returns the generation of a copy. If its node cannot mark it, only the store knows that.
fn generation(copy: &CopyRecord) -> u64 {
    let expected = copy.expected.as_ref().and_then(|expected| expected.identity.as_ref());
    copies::reported_generation(copy).max(expected.map_or(0, |identity| identity.generation))
}

/// Says what is wrong with the copy to which a task is bound, and what an operator can do.
pub fn describe_fault(view: &View, home: &VolumeHome, fault: CopyFault) -> String {
    let volume = &home.volume;
    let node = node_argument(view, &home.node_id);
    let OtherCopies { current: mut remedies, mut unmarkable, mut outdated } =
        OtherCopies::of(view, home);
    let accept = use_command(view, home, &home.node_id);

    let delete = format!("delete it with {}", remedy::remove_volume_on(volume, node));

    let problem = match fault {
        CopyFault::Superseded if is_of_further_user(view, home) => {
            remedies = vec![delete, format!("begin with its old files with {accept}")];
            format!(
                "a task with separate data found a superseded copy of volume {volume} on {node}"
            )
        }
        CopyFault::Missing => {
            remedies.push("check that the disk of the volume is mounted".to_owned());
            remedies.push(restore(volume, node));
            remedies.append(&mut unmarkable);
            remedies.append(&mut outdated);
            remedies.push(release(view, home));
            format!("volume {volume} is missing on {node}")
        }
        CopyFault::Recreated => {
            remedies.push(format!(
                "unless you have put the right files there, {}",
                restore_over(view, home)
            ));
            remedies.append(&mut unmarkable);
            remedies.append(&mut outdated);
            remedies.push(format!(
                "give the earlier data up and accept the present files with {accept}"
            ));
            format!("volume {volume} on {node} was deleted and recreated")
        }
        CopyFault::Superseded => {
            if remedies.is_empty() {
                remedies.extend(for_returned_folder(view, volume));
                remedies.append(&mut unmarkable);
                remedies.push("start or join the node that has the newer copy".to_owned());
                remedies.push(restore_over(view, home));
            }
            remedies.push(format!("accept this copy, which lacks the later writes, with {accept}"));
            remedies.push(delete);
            format!("volume {volume} on {node} is superseded by a newer copy")
        }
        CopyFault::Conflicting | CopyFault::None => {
            // Among copies of one generation, the bound copy has the latest writes that the cluster knows of.
            let position = if has_later_rival(view, home) { remedies.len() } else { 0 };
            remedies.insert(position, format!("keep the copy on {node} with {accept}"));
            format!("volume {volume} has conflicting copies, and each may lack writes of another")
        }
    };
    format!("{problem}; {}", one_of(&remedies))
}

/// Returns the remedy for the volume of a moved folder that has taken its path again. Restored managers may not know that,
/// and no node lists the folder as a copy. The command refuses a folder that is older than the volume.
fn for_returned_folder(view: &View, volume: &str) -> Option<String> {
    let prefix = key(volume, "");
    let (state_key, _) = view.states::<FolderOriginal>(&prefix).next()?;
    let original: FolderOriginal = view.state(state_key)?;

    Some(format!(
        "if the data has moved back to {}, run `swarmctl up --reset-mounts` in its project folder",
        original.old_path()
    ))
}

/// Whether `home` was meant to begin empty, while other users have the main copy on another node.
fn is_of_further_user(view: &View, home: &VolumeHome) -> bool {
    let is_new = copies::expectation(view, &home.volume, &home.node_id).phase() == Phase::New;
    is_new && binding(view, &home.volume, MAIN).is_some_and(|main| main.node_id != home.node_id)
}

/// Whether a copy that conflicts with `home` was made after it.
fn has_later_rival(view: &View, home: &VolumeHome) -> bool {
    let bound = copies::stored(view, &home.volume, &home.node_id);
    copies::all(view, &home.volume).any(|(_, other)| {
        copies::is_rival(&other, &bound) && CopyAge::of(&other, &bound) != Some(CopyAge::Same)
    })
}

/// Returns the remedies for data on a node that is down or removed. `spare` is a node that could run its tasks.
pub fn for_lost_node(view: &View, home: &VolumeHome, spare: Option<&str>) -> String {
    let OtherCopies { current: mut remedies, mut unmarkable, mut outdated } =
        OtherCopies::of(view, home);

    match view.node(&home.node_id.as_str().into()) {
        None => {
            remedies.append(&mut unmarkable);
            remedies.push("join its machine again".to_owned());
        }
        Some(node) if node.status.is_awaited_after_restore() => {
            remedies.push("start that node and give it the address of this manager".to_owned());
        }
        Some(node) if node.status.state() != State::Down => return "wait for it".to_owned(),
        // `volume use` would refuse the other node. After the removal, the constraint follows the data.
        Some(node) if !remedies.is_empty() && is_pinned(view, home) => {
            remedies = vec![format!(
                "if its machine has joined again, run {}",
                removal(view, node.id.as_str())
            )];
            remedies.push("start that node".to_owned());
        }
        Some(_) => remedies.push("start that node".to_owned()),
    }

    let is_listed = view.node(&home.node_id.as_str().into()).is_some();
    if is_listed && view.state_version::<BackupSettings>(BACKUP_SETTINGS_KEY).is_some() {
        let replace = remedy::replace_node(node_argument(view, &home.node_id));
        remedies
            .push(format!("if its server is lost, go back to the last snapshot with {replace}"));
    }

    // No other node suits a pinned service, but a restore moves its pin.
    let is_pinned = is_pinned(view, home);
    if spare.is_some() || is_pinned {
        let restore = if is_listed {
            replacing_restore(view, home)
        } else {
            remedy::restore_volume(&home.volume)
        };
        remedies.push(format!("restore a backup with {restore}"));
    }
    if let Some(spare) = spare {
        let import = remedy::import_over_volume(&home.volume, node_argument(view, spare));
        let switch = use_command(view, home, spare);
        remedies.push(format!("import an archive with {import} and {switch}"));
    }

    remedies.append(&mut unmarkable);
    remedies.append(&mut outdated);

    let release = release(view, home);
    remedies.push(if is_pinned {
        format!("{release}, and then choose another node with `swarmctl up --reset-mounts`")
    } else {
        release
    });
    one_of(&remedies)
}

/// Whether a constraint of a user of `home` has the ID of its node, as `swarmctl up` adds it for bind mounts.
fn is_pinned(view: &View, home: &VolumeHome) -> bool {
    users_on(view, &home.volume, &home.node_id)
        .any(|user| user.constraints().iter().any(|constraint| constraint.contains(&home.node_id)))
}

/// Says why a restored manager does not trust the binding to `home` yet; `None` once all nodes have reported their copies.
pub fn describe_restore(view: &View, home: &VolumeHome) -> Option<String> {
    let volume = &home.volume;
    if !record(view, volume).is_restored {
        return None;
    }

    let problem = format!("volume {volume} may have moved since the backup");
    let awaited = awaited_nodes(view, volume);
    if awaited.is_empty() {
        return Some(format!("{problem}, so the nodes are asked for their copies"));
    }

    let names = Vec::from_iter(awaited.iter().map(|node| view.node_name(node.id.as_str())));
    let repair = match awaited.iter().find(|node| node.status.state() == State::Ready) {
        Some(ready) => repair_listing(view, ready.id.as_str()),
        None => "connect all nodes to this manager and remove the lost ones".to_owned(),
    };
    Some(format!(
        "{problem}, and {} could not be asked; {repair}, or accept the copy on {} with {}",
        names.join(", "),
        view.node_name(&home.node_id),
        use_command(view, home, &home.node_id)
    ))
}

/// Returns the remedy for a node that is connected, but does not list its volumes.
pub fn repair_listing(view: &View, node_id: &str) -> String {
    let node = node_argument(view, node_id);
    format!("fix what {} warns of, such as a stopped engine", remedy::list_volumes_on(node))
}
