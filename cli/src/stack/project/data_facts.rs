//! Collects what this machine, the files and the flags say about the data of a project.

use std::{env, path::Path, time::SystemTime};

use compose::Stack;
use protocol::{
    finding::Finding,
    swarm::{DataFacts, ProjectData, ProjectOrigin, StackPlaces},
    wire::ServiceSpec,
};
use rollout::mounts::{
    bind_mounts,
    moves::{PathChanges, record_folder},
};
use swarm_client::{Client, Error};

use super::origin;
use crate::stack::options::DeployOptions;

/// A project folder, and what has happened to the paths that the cluster mounts from this machine.
pub(super) struct LocalData {
    origin: ProjectOrigin,
    /// `None` unless this machine is known to be a node.
    node_id: Option<String>,
    changes: PathChanges,
}

impl LocalData {
    /// Looks at the disk, and lets the recorded `places` follow a moved project folder.
    pub(super) fn examine(
        client: &Client,
        folder: &Path,
        places: &mut StackPlaces,
        options: &DeployOptions,
    ) -> Self {
        let origin = origin::of_folder(folder);
        let node_id = options.mounts.local_node(client).map(str::to_owned);

        // A path that this user may not look at counts as present.
        let exists = |path: &Path| path.try_exists().unwrap_or(true);
        let changes =
            node_id.as_ref().map(|node| PathChanges::follow(places, node, &origin, exists));

        Self { origin, node_id, changes: changes.unwrap_or_default() }
    }

    /// Checks the planned mounts of a stack, and completes their `places`.
    pub(super) fn check(
        &mut self,
        stack: &mut Stack,
        places: &mut StackPlaces,
        findings: &mut Vec<Finding>,
    ) -> Result<(), Error> {
        let is_mounted =
            |path: &str| stack.services.iter().any(|service| expects_data_in(&service.spec, path));
        self.changes.check(is_mounted).map_err(Error::Failed)?;
        self.changes.deleted_paths.retain(|path| is_mounted(path));

        // The plan names each deleted folder, so its node may create it again.
        let permission = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
        for spec in stack.services.iter_mut().map(|service| &mut service.spec) {
            if self.changes.deleted_paths.iter().any(|path| expects_data_in(spec, path)) {
                spec.annotations
                    .get_or_insert_default()
                    .permit_fresh_start(&permission.to_string());
            }
        }

        if let Some(node_id) = &self.node_id {
            record_folder(places, node_id, &self.origin);
        }
        findings.append(&mut self.changes.findings);
        Ok(())
    }

    /// Returns the facts for the leader, except those about images.
    pub(super) fn into_facts(
        self,
        stack: &Stack,
        record: Option<&ProjectData>,
        options: &DeployOptions,
    ) -> DataFacts {
        let project = &stack.name;
        let is_named = options.is_named || env::var_os("COMPOSE_PROJECT_NAME").is_some();
        let last = record.and_then(|record| record.origin.as_ref());

        let file_of = |service: &compose::StackService| {
            (service.spec.name().to_owned(), origin::file_key(Path::new(service.place.file_name())))
        };

        DataFacts {
            is_named_after_folder: !is_named
                && origin::is_named_after(project, &self.origin.folder),
            has_namesake_folder: last
                .is_some_and(|last| origin::has_namesake(project, last, &self.origin)),
            origin: Some(self.origin),
            protects: stack.data.protect.as_ref().map(|protect| protect.value),
            is_disposable: options.is_disposable,
            leaving_services: options.leave.service_names(project),
            resets_mounts: options.mounts.reset_mounts,
            service_files: stack.services.iter().map(file_of).collect(),
            images: Default::default(),
            moved_folders: self.changes.moved_folders,
            replaced_paths: [self.changes.replaced_paths, self.changes.deleted_paths].concat(),
            external_volumes: stack.external_volumes.keys().cloned().collect(),
        }
    }
}

/// Whether a server writes to a path. The folder of a job does not exist before its first run, and may be deleted.
fn expects_data_in(spec: &ServiceSpec, path: &str) -> bool {
    let runs = !spec.is_job() && spec.replicas_max() != Some(0);
    runs && bind_mounts(spec).any(|mount| mount.source == path && !mount.readonly)
}
