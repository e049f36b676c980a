//! The part of an assignment with which a node notes the places to which a task of a project writes.

use actors_state::store::View;
use protocol::{
    objects::{Task, unix_nanos},
    release::NodeProgram,
    swarm::TaskProvenance,
    wire::service_spec::Mode,
};

use crate::lasting::{has_one_replica, is_project_server};

/// Returns the provenance of a task, or `None` if its places need no notes.
pub fn provenance(view: &View, task: &Task) -> Option<TaskProvenance> {
    let node = view.node(&task.node_id);
    if !task.is_of_project() || node.is_some_and(|node| node.program() == NodeProgram::Docker) {
        return None;
    }

    // The volumes of further replicas are named after those of the first.
    let service = view.service(&task.service_id)?;
    if task.slot > 1 && !has_one_replica(service) {
        return None;
    }

    // The data of a preview need not be found again. A run is not in the record, and may mount any folder.
    let project = view.shared_project(&task.facts().project)?;
    let record = project.data.as_ref()?;
    let is_recorded = || record.uses.iter().any(|one| one.service == service.name());
    if record.is_disposable() || !(is_project_server(view, task) || is_recorded()) {
        return None;
    }

    Some(TaskProvenance {
        generation: unix_nanos(task.meta.created_at.as_ref()?),
        origin: record.origin.clone(),
        is_global: matches!(service.spec.mode, Some(Mode::Global(_) | Mode::GlobalJob(_))),
    })
}

#[cfg(test)]
mod tests {
    use actors_state::store::Transaction;
    use prost_types::Timestamp;
    use protocol::{
        objects::Service,
        swarm::{DataUse, ProjectData},
        wire::{self, ReplicatedJob, ServiceSpec},
    };

    use super::*;

    /// Returns the provenance of a job's task, in a project whose record has data only for `shop_backup`.
    fn provenance_of_job(name: &str) -> Option<TaskProvenance> {
        let mode = Some(Mode::ReplicatedJob(ReplicatedJob::default()));
        let mut spec = ServiceSpec { mode, ..Default::default() };
        spec.annotations.get_or_insert_default().name = name.into();
        spec.edit_facts(|facts| facts.project = "shop".into());

        let mut task = Task { service_id: "job".into(), ..spec.blank_task() };
        task.meta.created_at = Some(Timestamp::default());
        let service = wire::Service { id: "job".into(), spec: Some(spec), ..Default::default() };
        let uses = vec![DataUse { service: "shop_backup".into(), ..Default::default() }];

        let mut tx = Transaction::begin(&View::default());
        tx.create(Service::from(service)).unwrap();
        tx.put_project_data("shop", Some(&ProjectData { uses, ..Default::default() })).unwrap();

        provenance(&tx.seal(1, Timestamp::default()).view, &task)
    }

    #[test]
    fn job_with_recorded_data_is_noted_and_a_run_is_not() {
        assert!(provenance_of_job("shop_backup").is_some());
        assert!(provenance_of_job("shop_backup-run").is_none());
    }
}
