//! Tells an operator where several tasks write to the same files, and where the order of
//! updates is changed to prevent that.

use std::collections::BTreeMap;

use protocol::{
    finding::Finding,
    wire::{ListServicesRequest, Mount, Node, ServiceSpec, update_config::UpdateOrder},
    writers::{
        SingletonNotice, StopFirstNotice, Writer, WrittenData, enforce_singleton,
        enforce_stop_first,
    },
};
use rollout::second_writer::{WriterChange, continuously_written, sharing_findings};

use crate::{Client, Error};

impl Client {
    /// Whether the cluster makes `sticky: require` the default. False if its settings cannot be read.
    pub async fn is_required_by_default(&mut self) -> bool {
        let spec = self.cluster("default").await.ok().and_then(|cluster| cluster.spec);
        let has_docker_manager = self.has_docker_manager().await;

        spec.is_some_and(|spec| spec.is_required_by_default(|| has_docker_manager))
    }

    /// True if the nodes cannot be read, so that no spec gets a setting which its leader might refuse.
    async fn has_docker_manager(&mut self) -> bool {
        let nodes = self.all_nodes().await.ok();
        nodes.is_none_or(|nodes| nodes.iter().any(Node::is_docker_manager))
    }

    /// Makes a spec a singleton if the leader will store it as one, so that plans and warnings are true.
    pub async fn enforce_singleton(
        &mut self,
        deployed: Option<&ServiceSpec>,
        new: &mut ServiceSpec,
    ) -> Option<SingletonNotice> {
        let mut as_stored = new.clone();
        let notice = enforce_singleton(deployed, &mut as_stored)?;
        if self.has_docker_manager().await {
            return None;
        }

        *new = as_stored;
        Some(notice)
    }

    /// Gives a spec the order that the leader will store for it, so that plans and warnings are true.
    /// This also protects the data under Docker, which does not know the rule.
    pub async fn enforce_stop_first(
        &mut self,
        deployed: Option<&ServiceSpec>,
        new: &mut ServiceSpec,
    ) -> Option<StopFirstNotice> {
        // Most specs need no request.
        if !new.has_start_first_order() || guarded_mounts(new).next().is_none() {
            return None;
        }
        enforce_stop_first(deployed, new, self.is_required_by_default().await)
    }

    /// Returns the specs of all services of the cluster.
    pub async fn service_specs(&mut self) -> Result<Vec<ServiceSpec>, Error> {
        let listed = self.control.list_services(ListServicesRequest::default()).await?;
        Ok(listed.into_inner().services.into_iter().filter_map(|service| service.spec).collect())
    }

    /// Warns if a change lets a service write to the data of another one, as when it is scaled up from 0.
    pub async fn second_writers(
        &mut self,
        before: &ServiceSpec,
        after: &ServiceSpec,
    ) -> Vec<Finding> {
        if continuously_written(after).is_subset(&continuously_written(before)) {
            return Vec::new();
        }

        // A warning is no reason to fail. If the manager is gone, the next call reports that.
        let deployed = self.service_specs().await.unwrap_or_default();
        let mut change = WriterChange::default();
        change.wanted.insert(after.name(), after);
        change.deployed.extend(&deployed);
        change.is_required_by_default = self.is_required_by_default().await;

        // The leader, which knows the images, decides which of these stop the change.
        let findings = sharing_findings(&change.second_writers(), &BTreeMap::new());
        findings.into_iter().map(|finding| Finding { is_harm: false, ..finding }).collect()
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
    let has_several_replicas = spec.replicas_max().is_some_and(|replicas| replicas > 1);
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
        "{replicas} on different nodes have separate data in volume {source}, and replicas on the \
         same node share their data: to give each replica its own volume, name it \
         {source}-{{{{.Task.Slot}}}}"
    ))
}
