//! Makes a service a singleton if its task is the only writer of a volume on a file server, such as one for NFS.
//!
//! Every node reaches such a volume, so a task on a node that is cut off would go on writing beside its replacement.
//! Like the order of updates, the setting is changed in the spec, before that is stored.

use std::fmt;

use crate::wire::{Mount, ServiceSpec, update_config::UpdateOrder};

/// Tells an operator why a service is a singleton.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SingletonNotice {
    volume: String,
}

impl fmt::Display for SingletonNotice {
    fn fmt(&self, output: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            output,
            "it is a singleton, because it writes to volume {} on a file server: it is updated \
             stop-first, and is not replaced while its node is unreachable; if two writers are \
             safe, put allow_overlap: true under x-swarm in the compose file, or use \
             --allow-overlap --singleton=false",
            self.volume
        )
    }
}

impl ServiceSpec {
    /// Returns a volume on a file server that has one writer, and would get a second one if its node were cut off.
    pub fn unguarded_network_volume(&self) -> Option<&Mount> {
        let is_single = self.replicas_max()? <= 1;
        if self.task.as_ref()?.is_singleton() {
            return None;
        }

        written_network_volumes(self).find(|mount| is_single || mount.is_per_slot())
    }
}

/// Makes `new` a singleton if it needs that, and returns a notice if the spec has changed. A `deployed` service that
/// already writes to a file server stays what it is, whatever else changes.
pub fn enforce_singleton(
    deployed: Option<&ServiceSpec>,
    new: &mut ServiceSpec,
) -> Option<SingletonNotice> {
    if new.task.as_ref()?.is_singleton() {
        return None;
    }

    let earlier_writer = deployed.filter(|spec| written_network_volumes(spec).next().is_some());
    let mount = match earlier_writer {
        None => new.unguarded_network_volume()?,
        Some(spec) if spec.task.as_ref()?.is_singleton() => written_network_volumes(new).next()?,
        Some(_) => return None,
    };
    let notice = SingletonNotice { volume: mount.source.clone() };

    new.task.as_mut()?.placement.get_or_insert_default().singleton = true;
    for config in new.update.iter_mut().chain(&mut new.rollback) {
        config.set_order(UpdateOrder::StopFirst);
    }
    Some(notice)
}

/// Returns the volumes on file servers that replicas write to, unless their settings accept a second writer.
fn written_network_volumes(spec: &ServiceSpec) -> impl Iterator<Item = &Mount> {
    let task = spec.task.iter().filter(|task| spec.replicas().is_some() && !task.allows_overlap());
    let mounts = task.filter_map(|task| task.container()).flat_map(|container| &container.mounts);

    mounts.filter(|mount| !mount.readonly && mount.is_network_volume())
}
