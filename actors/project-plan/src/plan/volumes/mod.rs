//! Plans the deletion of volumes for `down --volumes`. A *copy* is the data of a volume on one node.

mod ownership;

use protocol::{
    finding::{Finding, FindingCode},
    remedy,
    swarm::{
        CommandStep, LocalVolume, Project, VolumeCopy, command_step::Action, data_use::Kind,
        remove_verb::Scope,
    },
    wire::Service,
};
use rollout::object::service::name;

use self::ownership::{CopyFate, Ownership};
use super::{context::PlanContext, runs};
use crate::{deployed::DeployedProject, protection};

/// What a command removes before it deletes volumes.
pub(super) struct Removal<'p> {
    pub(super) services: Vec<&'p Service>,
    pub(super) runs: Vec<&'p Service>,
    pub(super) scope: Scope,
    /// Whether the volumes of the removed services that the files lack must stay.
    pub(super) keeps_data_of_orphans: bool,
}

/// What `--volumes` adds to a removal.
pub(super) struct VolumeDeletion<'p> {
    /// The runs whose containers must go first.
    pub(super) ended_runs: Vec<&'p Service>,
    pub(super) steps: Vec<CommandStep>,
}

/// Returns a step for each copy that only the removed services own, and adds a finding for each one that stays. Fails
/// if the project is protected, if its files or the answer of a node are missing, or if a run is active.
pub(super) fn plan_deletion<'p>(
    context: &mut PlanContext<'p>,
    removal: &Removal<'p>,
) -> Result<VolumeDeletion<'p>, String> {
    let project = context.project;
    let files = checked_files(project, context.request.files.as_ref())?;
    check_all_nodes_answered(project)?;

    let ended_runs = remaining_runs(project, files, removal)?;
    let ownership = Ownership::new(project, files, removal, &ended_runs);
    context.findings.extend(kept_paths(project, &ownership));

    let mut steps = Vec::new();
    for copy in &project.volumes.volumes {
        match ownership.fate_of(copy) {
            CopyFate::Deleted => steps.push(deletion_step(project, copy)),
            CopyFate::Kept(finding) => context.findings.push(finding),
            CopyFate::Unrelated => {}
        }
    }
    Ok(VolumeDeletion { ended_runs, steps })
}

/// Returns the compose files, which say which volumes the project owns. Fails if the project is protected.
fn checked_files<'p>(
    project: &DeployedProject,
    files: Option<&'p Project>,
) -> Result<&'p Project, String> {
    protection::check_record(&project.name, &project.record)?;

    let Some(files) = files else {
        return Err("nothing was removed, because --volumes needs the compose files: name them \
                    with -f, or use `swarmctl volume rm` after `down`"
            .to_owned());
    };
    protection::check_files(&project.name, files)?;
    Ok(files)
}

/// Fails unless the volumes of every node are known. A copy on a silent node would outlast the project.
fn check_all_nodes_answered(project: &DeployedProject) -> Result<(), String> {
    if project.volumes.has_all_answers() {
        return Ok(());
    }

    Err(format!(
        "nothing was removed, because not all volumes are known: {}; start or remove that node, \
         or leave out --volumes",
        project.volumes.warnings.join("; ")
    ))
}

/// Returns the ended runs that the removal itself leaves. Fails if it leaves an active run, which uses the volumes.
fn remaining_runs<'p>(
    project: &'p DeployedProject,
    files: &Project,
    removal: &Removal<'p>,
) -> Result<Vec<&'p Service>, String> {
    let mut remaining = runs::of_services(project, &removal.services);
    remaining.retain(|job| removal.runs.iter().all(|removed| removed.id != job.id));

    let is_active = |job: &&&Service| job.runs().is_some_and(|runs| runs.active.is_some());
    if let Some(job) = remaining.iter().find(is_active) {
        let job = name(job);
        return Err(format!(
            "nothing was removed, because the run {job} is active: wait for it, or run {}",
            remedy::stop_run(job)
        ));
    }

    remaining.retain(|job| runs::has_ended(job));
    if removal.scope == Scope::WholeProject {
        remaining.extend(runs::ended_without_service(project, files));
    }
    Ok(remaining)
}

/// Names the paths on nodes to which the removed services have written. No command deletes those.
fn kept_paths(project: &DeployedProject, ownership: &Ownership<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();

    for data_use in &project.record.uses {
        let path = &data_use.location;
        if data_use.kind() == Kind::NodePath && !ownership.stays(&data_use.service) {
            findings.push(FindingCode::VolumeKept.about(path, format!("{path} stays on its node")));
        }
    }
    findings
}

fn deletion_step(project: &DeployedProject, copy: &LocalVolume) -> CommandStep {
    let copy = VolumeCopy {
        name: copy.name.clone(),
        node_id: copy.node_id.clone(),
        executor: copy.executor.clone(),
        node_name: project.node_name(&copy.node_id).to_owned(),
    };

    CommandStep {
        name: copy.name.clone(),
        action: Some(Action::DeleteVolume(copy)),
        ..Default::default()
    }
}
