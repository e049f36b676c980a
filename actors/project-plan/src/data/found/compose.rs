//! Stops a deployment that would start a service without the volumes or folders that it has under Docker Compose.
//! The client has mounted the anonymous volumes that can be taken over.

use std::path::Path;

use protocol::{
    finding::{Finding, FindingCode},
    image_volume::is_generated_name,
    swarm::{DataFacts, FoundData, ProjectData, UsedPlace},
    wire::{Mount, ServiceSpec},
};
use rollout::plan::data::file_targets;

use super::{FoundUses, describe};
use crate::data::DataPlan;

impl FoundUses<'_> {
    /// Drops the anonymous volumes that no task has used from a `record`, at the paths for which Compose has data.
    pub(in crate::data) fn forget_unused_volumes(&self, record: &mut ProjectData) {
        let Some(found) = &self.facts.found else { return };
        let is_unused =
            |spec: &ServiceSpec| found.unused_services.iter().any(|name| name == spec.name());

        for spec in self.wanted.iter().filter(|spec| is_unused(spec)) {
            let project = &spec.facts().project;
            let own = found.compose_volumes.iter().filter(|volume| volume.service == spec.name());

            for volume in own {
                record.uses.retain(|one| {
                    let is_at_path = one.service == volume.service && one.target == volume.target;
                    !(is_at_path && one.is_anonymous(project))
                });
            }
        }
    }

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

        // The engine does not list the `subpath` of a mount, so only the names can be compared.
        let (mut taken, mut missed): (Vec<_>, Vec<_>) = volumes.into_iter().partition(|volume| {
            mount_at(spec, &volume.target)
                .is_some_and(|mount| mount.first_volume() == volume.location)
        });

        // The files themselves ask for a volume with a name, as they do under Compose.
        taken.retain(|volume| is_generated_name(&volume.location));
        plan.findings.extend(self.data_of_other_origin(service, &taken));

        missed.retain(|volume| !self.has_only_moved(spec, volume));
        if missed.is_empty() {
            return;
        }

        let statement = format!(
            "it would start without the volumes that it has under Docker Compose: {}",
            describe(&missed)
        );
        let remedy = "to use such a volume, declare it as `external` with its `name:`, and mount \
                      it at that path; if none is needed, run `docker compose down` first";

        let finding =
            FindingCode::DataLeftBehind.of_service(service, statement).with_remedy(remedy);
        plan.findings.push(self.stop_unless_left(service, finding));
    }

    /// Whether a volume stays in use elsewhere, and its path in a service gets no other volume.
    fn has_only_moved(&self, spec: &ServiceSpec, volume: &UsedPlace) -> bool {
        let is_replaced = mount_at(spec, &volume.target).is_some()
            || may_declare(spec, &volume.target, self.facts);

        !is_replaced && self.wanted.iter().any(|user| mounts_volume(user, volume))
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
        let remedy = "to keep them, make that node a manager, and run `up` there as root in the \
                      project folder, with the same mounts, and with --reset-mounts if they are \
                      volumes in the cluster; if none is needed, run `docker compose down` first";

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

/// Whether the image of a service has a volume at a path. An unknown image is taken to declare the path.
fn may_declare(spec: &ServiceSpec, path: &str, facts: &DataFacts) -> bool {
    facts.images.get(spec.name()).is_none_or(|image| image.declares(path))
}

fn mounts_volume(spec: &ServiceSpec, volume: &UsedPlace) -> bool {
    let mut mounts = spec.container().into_iter().flat_map(|container| &container.mounts);
    mounts.any(|mount| mount.first_volume() == volume.location)
}

fn mount_at<'s>(spec: &'s ServiceSpec, path: &str) -> Option<&'s Mount> {
    let mut mounts = spec.container()?.mounts.iter();
    mounts.find(|mount| Path::new(&mount.target) == Path::new(path))
}
