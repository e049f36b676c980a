//! Tells an operator where several tasks of one service write to the same files, and where the order of
//! its updates is changed to prevent that.

use protocol::{
    wire::{Mount, ServiceSpec, update_config::UpdateOrder},
    writers::{StopFirstNotice, Writer, WrittenData, enforce_stop_first},
};

use crate::Client;

impl Client {
    /// Whether the cluster makes `sticky: require` the default. False if its settings cannot be read.
    pub async fn is_required_by_default(&mut self) -> bool {
        let spec = self.cluster("default").await.ok().and_then(|cluster| cluster.spec);
        spec.is_some_and(|spec| spec.require_volumes == Some(true))
    }

    /// Gives a spec the order that the leader will store for it, so that plans and warnings are true.
    /// This also protects the data under a leader that does not know the rule.
    pub async fn enforce_stop_first(
        &mut self,
        deployed: Option<&ServiceSpec>,
        new: &mut ServiceSpec,
    ) -> Option<StopFirstNotice> {
        // Most specs need no request.
        if !new.has_start_first_order() || guarded_mounts(new).next().is_none() {
            return None;
        }
        enforce_stop_first(deployed, new, Box::pin(self.is_required_by_default()).await)
    }
}

/// Returns the mounts that a service writes to, unless it has declared that an overlap is safe.
pub(crate) fn guarded_mounts(spec: &ServiceSpec) -> impl Iterator<Item = &Mount> {
    let allows_overlap = spec.task.as_ref().is_some_and(|task| task.allows_overlap());
    let writer = if allows_overlap { None } else { Writer::of_service(spec) };

    writer.into_iter().flat_map(Writer::mounts)
}

/// Warns if several tasks of a service write to the same files: its replicas, or the old and the new
/// task of an update.
pub fn overlap_warning(spec: &ServiceSpec) -> Option<String> {
    let has_several_replicas = spec.replicas_max()? > 1;
    if has_several_replicas && let Some(warning) = replicas_warning(spec) {
        return Some(warning);
    }
    if !spec.has_start_first_order() {
        return None;
    }

    let data = WrittenData::named_by(guarded_mounts(spec).next()?);
    let is_update = spec.update.is_some_and(|update| update.order() == UpdateOrder::StartFirst);
    let (occasion, flag) = if is_update {
        ("an update", "--update-order")
    } else {
        ("a rollback", "--rollback-order")
    };
    Some(format!(
        "during {occasion}, two tasks have {data} open: for a database, use {flag} stop-first"
    ))
}

/// Warns if the replicas of a service, which has several, do not have data of their own.
fn replicas_warning(spec: &ServiceSpec) -> Option<String> {
    let mount = guarded_mounts(spec).find(|mount| !mount.is_per_slot())?;
    let replicas = if spec.is_autoscaled() { "autoscaled replicas" } else { "replicas" };

    let shares_volumes = spec.task.as_ref()?.instructions().volume_sharing_stack().is_some();
    if shares_volumes || !mount.is_named_volume() {
        return Some(format!(
            "its {replicas} write to the same files in {}, which corrupts a database: keep one \
             replica, or if sharing is safe, add --allow-overlap, or allow_overlap: true under \
             x-swarm",
            WrittenData::named_by(mount)
        ));
    }

    let source = &mount.source;
    Some(format!(
        "{replicas} on different nodes have separate data in volume {source}, and those on one \
         node share it: for one volume each, name it {source}-{{{{.Task.Slot}}}}"
    ))
}
