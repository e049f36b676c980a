//! Decides which services of a project `down` removes, and which ones a command without names leaves alone.

use std::collections::BTreeSet;

use protocol::{
    finding::{Finding, FindingCode},
    swarm::ProjectData,
    wire::Service,
};
use rollout::plan::profiles::services_of_inactive_profiles;
use swarm_client::{Error, object::service::name};

use super::target::DeployedProject;
use crate::stack::{files::ProjectFiles, objects, project::file_key};

/// The part of a project that the user has selected for removal.
pub(super) enum SelectedPart {
    WholeProject,
    Services(Vec<Service>),
}

/// What the command line says about the services to remove.
pub(super) struct RemovalScope<'s> {
    pub(super) files: &'s ProjectFiles,
    pub(super) keys: &'s [String],
    pub(super) with_orphans: bool,
}

impl RemovalScope<'_> {
    /// Returns what `down` removes. If the command line names services, these are the result.
    ///
    /// Otherwise it is the whole project, except for the services of inactive profiles and, with `-f`, those that other
    /// compose files have deployed. `record` tells which file has deployed each service. The services that stay are
    /// named in `findings`.
    pub(super) fn selected_part(
        &self,
        project: &DeployedProject,
        record: &ProjectData,
        findings: &mut Vec<Finding>,
    ) -> Result<SelectedPart, Error> {
        if !self.keys.is_empty() {
            return project.selected(self.keys).map(SelectedPart::Services);
        }

        // With `-p NAME`, `down` works without compose files. But only those say which services a profile has.
        let has_profile_without_files = self.files.has_profile_flag()
            && self.files.has_project_name()
            && self.files.outline()?.is_none();
        if has_profile_without_files {
            let message = "no compose file was found: --profile is ignored, and `down` applies to all services";
            findings.push(FindingCode::IneffectiveFlag.general(message));
            return Ok(SelectedPart::WholeProject);
        }

        let of_other_profiles = self.services_of_other_profiles(project)?;
        let of_other_files = self.services_of_other_files(project, record)?;

        let mut selected = project.services.clone();
        for (source, names_to_keep) in [("profiles", of_other_profiles), ("files", of_other_files)]
        {
            let staying = Vec::from_iter(
                selected.extract_if(.., |service| names_to_keep.contains(name(service))),
            );

            if !staying.is_empty() {
                let names = objects::listed(staying.iter().map(name).collect());
                findings.push(
                    FindingCode::ServiceKept
                        .general(format!("Keeping the services of other {source}: {names}")),
                );
            }
        }

        let keeps_no_service = selected.len() == project.services.len();
        if keeps_no_service {
            return Ok(SelectedPart::WholeProject);
        }
        Ok(SelectedPart::Services(selected))
    }

    /// Returns the deployed services whose profiles are not active, with the jobs of their hooks.
    pub(super) fn services_of_other_profiles(
        &self,
        project: &DeployedProject,
    ) -> Result<BTreeSet<String>, Error> {
        let keys = self.files.keys_of_other_profiles()?;
        let names = keys.iter().map(|key| compose::project_service_name(&project.name, key));

        Ok(services_of_inactive_profiles(&project.services, &Vec::from_iter(names)))
    }

    /// Returns the deployed services that the files of `-f` neither define, nor are known to have defined.
    pub(super) fn services_of_other_files(
        &self,
        project: &DeployedProject,
        record: &ProjectData,
    ) -> Result<BTreeSet<String>, Error> {
        let named = BTreeSet::from_iter(self.files.named_files().iter().map(|file| file_key(file)));
        if named.is_empty() || self.with_orphans {
            return Ok(BTreeSet::new());
        }

        let mut others =
            BTreeSet::from_iter(project.services.iter().map(|service| name(service).to_owned()));
        others.retain(|service| {
            record.service_files.get(service).is_none_or(|file| !named.contains(file))
        });

        // With -p, the files need not be readable if the record says enough.
        if !others.is_empty() {
            let defined = self.files.outline()?;
            for key in defined.iter().flat_map(|defined| defined.service_keys()) {
                others.remove(&compose::project_service_name(&project.name, key));
            }
        }
        Ok(others)
    }
}
