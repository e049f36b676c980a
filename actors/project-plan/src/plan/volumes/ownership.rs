//! Decides whether a volume belongs to the removed services alone.

use protocol::{
    anonymous_volume::is_in_series,
    finding::{Finding, FindingCode},
    image_volume::{VolumeOwner, is_generated_name},
    local_volume::SLOT_SUFFIX,
    remedy::{self, RemedyCommand},
    swarm::{LocalVolume, Project, ProjectService, remove_verb::Scope},
    wire::Service,
};
use rollout::{NAMESPACE_LABEL, object::service::name};

use super::Removal;
use crate::deployed::{DeployedProject, spec_of};

/// The label in which Docker Compose records the project that has created a volume.
const COMPOSE_PROJECT_LABEL: &str = "com.docker.compose.project";

/// What `down --volumes` does with the data of a volume on one node.
pub(super) enum CopyFate {
    Deleted,
    /// The user may expect it to go, so the finding says that it stays.
    Kept(Finding),
    /// It has nothing to do with the removed services.
    Unrelated,
}

/// A service, deployed or in the files, and the sources of its mounts.
struct VolumeUser<'p> {
    name: &'p str,
    sources: Vec<&'p str>,
}

impl<'p> VolumeUser<'p> {
    fn in_files(name: &'p str, service: &'p ProjectService) -> Self {
        Self { name, sources: service.volumes.iter().map(String::as_str).collect() }
    }

    fn deployed(service: &'p Service) -> Self {
        let container = spec_of(service).container();
        let mounts = container.into_iter().flat_map(|container| &container.mounts);

        Self { name: name(service), sources: mounts.map(|mount| mount.source.as_str()).collect() }
    }

    fn mounts(&self, volume: &str) -> bool {
        self.sources.contains(&volume) || self.mounts_in_a_slot(volume)
    }

    /// Whether a volume is the anonymous one of a replica.
    fn mounts_in_a_slot(&self, volume: &str) -> bool {
        let mut firsts = self.sources.iter().filter_map(|source| source.strip_suffix(SLOT_SUFFIX));
        firsts.any(|first| is_in_series(first, volume))
    }
}

/// Who uses which volumes, before and after a removal.
pub(super) struct Ownership<'p> {
    project: &'p DeployedProject,
    files: &'p Project,
    removed: &'p [&'p Service],
    is_whole_project: bool,
    /// The removed services as the files describe them. A volume that stands for a bind mount is not among their sources.
    removed_in_files: Vec<VolumeUser<'p>>,
    /// The services of the cluster and of the files that are not removed.
    staying: Vec<VolumeUser<'p>>,
    /// The removed services that the files lack, and whose data must stay.
    orphans: Vec<&'p Service>,
}

impl<'p> Ownership<'p> {
    /// Sorts the services of the files and of the cluster into those that go and those that stay.
    pub(super) fn new(
        project: &'p DeployedProject,
        files: &'p Project,
        removal: &'p Removal<'p>,
        ended_runs: &[&Service],
    ) -> Self {
        let is_whole_project = removal.scope == Scope::WholeProject;
        let mut removed_in_files = Vec::new();
        let mut staying = Vec::new();

        for (service_name, service) in &files.services {
            let is_named = removal.services.iter().any(|removed| name(removed) == service_name);
            let users =
                if is_whole_project || is_named { &mut removed_in_files } else { &mut staying };
            users.push(VolumeUser::in_files(service_name, service));
        }

        let gone = [&removal.services[..], &removal.runs[..], ended_runs].concat();
        for service in project.services.iter().chain(&project.other_services) {
            if gone.iter().all(|removed| removed.id != service.id) {
                staying.push(VolumeUser::deployed(service));
            }
        }

        let removed = &removal.services;
        let orphans = spared_orphans(project, files, removal);
        Self { project, files, removed, is_whole_project, removed_in_files, staying, orphans }
    }

    /// Whether the service with a full name is not removed.
    pub(super) fn stays(&self, service: &str) -> bool {
        self.staying.iter().any(|user| user.name == service)
    }

    /// Decides whether a copy is deleted. One that another service uses, or that another project has created, stays.
    pub(super) fn fate_of(&self, copy: &LocalVolume) -> CopyFate {
        let volume = &copy.name;
        if !self.is_own(volume) {
            return self.explain_other_volume(copy).map_or(CopyFate::Unrelated, CopyFate::Kept);
        }

        if let Some(user) = self.staying_user(copy) {
            return CopyFate::Kept(kept(copy, &format!(", because {user} uses it")));
        }

        if let Some(orphan) = self.orphan_with(volume) {
            let reason = format!(", because its service {orphan} is not in the compose files");
            let remedy = format!("to delete it, run {}", removal_command(copy));
            return CopyFate::Kept(kept(copy, &reason).with_remedy(remedy));
        }

        // The files cannot tell who has created a volume with `name:`, which is the same in every project.
        let creator = copy.labels.get(NAMESPACE_LABEL).or(copy.labels.get(COMPOSE_PROJECT_LABEL));
        if let Some(creator) = creator.filter(|creator| **creator != self.project.name) {
            let finding = kept(copy, &format!(", because project {creator} created it"));
            return CopyFate::Kept(finding.with_remedy(cautious_remedy(copy)));
        }

        CopyFate::Deleted
    }

    /// Whether the removed services own a volume, and the user may delete it.
    fn is_own(&self, volume: &str) -> bool {
        let record = &self.project.record;
        let is_disposable = !record.disposable_by.is_empty() && self.has_created(volume);
        if is_disposable && self.is_whole_project {
            return true;
        }

        let may_delete = is_disposable || self.project.may_delete_any_volume;
        may_delete && self.belongs_to_removed_service(volume)
    }

    fn has_created(&self, volume: &str) -> bool {
        self.project.record.own_volumes.iter().any(|own| own == volume)
    }

    /// Whether a volume is not external, and a removed service has it: from the files, from its image, or as the
    /// anonymous volume of a deployed replica.
    fn belongs_to_removed_service(&self, volume: &str) -> bool {
        if self.files.external_volumes.iter().any(|external| external == volume) {
            return false;
        }

        let is_in_files = self.removed_in_files.iter().any(|user| user.mounts(volume));
        let image_owner = VolumeOwner::of_volume(volume).map(|owner| owner.service_id);
        let is_of_image =
            image_owner.is_some_and(|id| self.removed.iter().any(|service| service.id == id));

        // The next `up` would mount these again, also if an earlier command has removed their service.
        let deployed_names = self.removed.iter().map(|service| name(service));
        let mut names = self.removed_in_files.iter().map(|user| user.name).chain(deployed_names);
        let would_return = names.any(|service| self.returns_to(service, volume));

        // After `up --scale`, a deployed service can have more replicas than the files give it.
        let mut deployed = self.removed.iter().map(|service| VolumeUser::deployed(service));
        let is_of_replica = deployed.any(|user| user.mounts_in_a_slot(volume));

        is_in_files || is_of_image || would_return || is_of_replica
    }

    /// Whether a volume is an anonymous one that a service gets when it is created again.
    fn returns_to(&self, service: &str, volume: &str) -> bool {
        let record = &self.project.record;
        let mut uses = record.uses.iter().filter(|one| one.service == service);

        // A volume that was taken over from Docker Compose keeps the name that the engine has given it.
        let is_taken_over = is_generated_name(volume) && self.has_created(volume);
        let is_anonymous = uses.any(|one| {
            is_in_series(&one.location, volume)
                && (is_taken_over || one.has_name_in_files(&self.project.name))
        });

        is_anonymous || record.returns_volume_to(service, volume)
    }

    /// Returns the name of a spared orphan that has data in a volume.
    fn orphan_with(&self, volume: &str) -> Option<&'p str> {
        let image_owner = VolumeOwner::of_volume(volume).map(|owner| owner.service_id);

        for &orphan in &self.orphans {
            let is_of_image = image_owner == Some(orphan.id.as_str());
            let is_mounted = VolumeUser::deployed(orphan).mounts(volume);
            if is_of_image || is_mounted || self.returns_to(name(orphan), volume) {
                return Some(name(orphan));
            }
        }
        None
    }

    /// Returns a service that stays, or a container outside the cluster, that uses a copy.
    fn staying_user<'c>(&'c self, copy: &'c LocalVolume) -> Option<&'c str> {
        match self.staying.iter().find(|user| user.mounts(&copy.name)) {
            Some(service) => Some(service.name),
            None => copy.outside_containers.first().map(String::as_str),
        }
    }

    /// Returns a finding for a volume that is not the project's to delete, but has data of the removed services.
    fn explain_other_volume(&self, copy: &LocalVolume) -> Option<Finding> {
        let volume = &copy.name;

        // `up -V` and restores set the earlier files of a volume aside as `NAME.before-ID`.
        let original = volume.rsplit_once(".before-").map(|(original, _id)| original);
        if original.is_some_and(|original| self.is_own(original)) {
            return Some(kept(copy, "").with_remedy(cautious_remedy(copy)));
        }

        let uses = &self.project.record.uses;
        let writers = Vec::from_iter(uses.iter().filter(|data_use| data_use.location == *volume));
        if writers.iter().any(|data_use| self.stays(&data_use.service)) {
            return None;
        }

        if self.has_created(volume) {
            let remedy = format!("to delete it, run {}", removal_command(copy));
            return Some(kept(copy, "").with_remedy(remedy));
        }
        (!writers.is_empty()).then(|| kept(copy, ""))
    }
}

/// Returns the removed services that the files lack, unless their data is to go too. That of a preview always goes,
/// because its deployer could not delete it later.
fn spared_orphans<'p>(
    project: &DeployedProject,
    files: &Project,
    removal: &Removal<'p>,
) -> Vec<&'p Service> {
    if !removal.keeps_data_of_orphans || project.record.is_disposable() {
        return Vec::new();
    }

    let mut orphans = removal.services.clone();
    orphans.retain(|service| {
        // The job of a hook has only the volumes of its service.
        spec_of(service).hook_owner().is_none() && !files.services.contains_key(name(service))
    });
    orphans
}

/// Says that a volume stays. `reason` is the end of that sentence.
fn kept(copy: &LocalVolume, reason: &str) -> Finding {
    FindingCode::VolumeKept.about(&copy.name, format!("volume {} stays{reason}", copy.name))
}

fn cautious_remedy(copy: &LocalVolume) -> String {
    format!("if no project needs its data, delete it with {}", removal_command(copy))
}

fn removal_command(copy: &LocalVolume) -> RemedyCommand {
    remedy::remove_volume_on(&copy.name, &copy.node_id)
}
