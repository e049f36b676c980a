//! Stops a deployment that would start a service without the anonymous volumes or folders that it has under Docker Compose.
//! The client has mounted the volumes that can be taken over.

use std::path::Path;

use protocol::{
    finding::{Finding, FindingCode},
    swarm::{DataFacts, FoundData, UsedPlace},
    wire::{Mount, ServiceSpec},
};
use rollout::plan::data::file_targets;

use super::{FoundUses, describe};
use crate::data::DataPlan;

impl FoundUses<'_> {
    /// Names the volumes of Compose that a service does not get, and those that it would take from another folder's project.
    pub(super) fn report_compose_volumes(
        &self,
        plan: &mut DataPlan,
        service: &str,
        found: &FoundData,
    ) {
        let Some(spec) = self.wanted.iter().find(|spec| spec.name() == service) else { return };

        let own = found.compose_volumes.iter().filter(|volume| volume.service == service);
        let (folders, volumes): (Vec<&UsedPlace>, Vec<&UsedPlace>) =
            own.partition(|place| place.is_path());
        self.report_compose_folders(plan, spec, folders);

        let (taken, mut missed): (Vec<_>, Vec<_>) = volumes.into_iter().partition(|volume| {
            mount_at(spec, &volume.target).is_some_and(|mount| volume.is_source_of(mount))
        });
        plan.findings.extend(self.data_of_other_origin(service, &taken));

        missed.retain(|volume| gets_other_anonymous_volume(spec, volume, self.facts));
        if missed.is_empty() {
            return;
        }

        let statement = format!(
            "it would start without the anonymous volumes that it has under Docker Compose: {}",
            describe(&missed)
        );
        let remedy = "to use such a volume, declare it as `external` with its `name:`, and mount \
                      it at that path; if none is needed, run `docker compose down` first";

        let finding =
            FindingCode::DataLeftBehind.of_service(service, statement).with_remedy(remedy);
        plan.findings.push(self.stop_unless_left(service, finding));
    }

    /// Names the `folders` of Compose in whose place a service would get other files. The client has dropped
    /// those that it sends itself, and those that are no data.
    fn report_compose_folders(
        &self,
        plan: &mut DataPlan,
        spec: &ServiceSpec,
        mut folders: Vec<&UsedPlace>,
    ) {
        folders.retain(|folder| match mount_at(spec, &folder.target) {
            Some(mount) => !folder.is_source_of(mount) || folder.is_away_from(spec),
            None => file_targets(spec).contains(&folder.target.as_str()),
        });
        if folders.is_empty() {
            return;
        }

        let statement = format!(
            "it would start without the folders that it has under Docker Compose: {}",
            describe(&folders)
        );
        let remedy = "to keep them, make that node a manager, and run the first `up` there as root \
                      in the project folder; if none is needed, run `docker compose down` first";

        let service = spec.name();
        let finding =
            FindingCode::DataLeftBehind.of_service(service, statement).with_remedy(remedy);
        plan.findings.push(self.stop_unless_left(service, finding));
    }

    /// Makes a finding stop the deployment, unless this is a dry run or the service may leave its data.
    fn stop_unless_left(&self, service: &str, finding: Finding) -> Finding {
        // A move from Compose begins with a dry run, and its `docker compose down` then gives this data up.
        let is_only_warned = self.facts.is_dry_run || self.may_leave_data(service);
        if is_only_warned { finding } else { finding.as_harm() }
    }
}

/// Whether the path of a volume gets an anonymous volume that outlasts a task. An unknown image is taken to declare the path.
fn gets_other_anonymous_volume(spec: &ServiceSpec, volume: &UsedPlace, facts: &DataFacts) -> bool {
    if let Some(mount) = mount_at(spec, &volume.target) {
        return spec.has_as_anonymous(&spec.facts().project, mount);
    }

    let image = facts.images.get(spec.name());
    let may_be_declared = image.is_none_or(|image| image.declares(&volume.target));
    let is_kept = spec.task.as_ref().is_some_and(|task| task.instructions().keeps_image_volumes());
    may_be_declared && is_kept
}

fn mount_at<'s>(spec: &'s ServiceSpec, path: &str) -> Option<&'s Mount> {
    let mut mounts = spec.container()?.mounts.iter();
    mounts.find(|mount| Path::new(&mount.target) == Path::new(path))
}
