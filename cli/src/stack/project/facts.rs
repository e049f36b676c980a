//! Collects what the leader needs for its plan, and what only this machine and the flags can tell.

use std::{collections::BTreeMap, env, path::PathBuf};

use compose::Stack;
use protocol::{
    finding::Finding,
    swarm::{Preparation, ProjectFacts, ReplaceCause, ServiceFacts},
    wire::{Service, ServiceSpec, Task},
};
use rollout::second_writer::sharers_among;
use swarm_client::{
    Client, Error,
    object::{service, task::is_running},
};

use super::{
    anonymous_volumes,
    image_volumes::ImageVolumes,
    mounted_files, origin,
    sent_folders::SentFolders,
    stale_mounts::{ReplacedFolders, mounts_earlier_release},
};
use crate::stack::{command_line::command_with_pruning, objects, options::DeployOptions};

/// Returns the facts that any stack has.
pub(super) fn of_command(stack: &Stack, options: &DeployOptions) -> ProjectFacts {
    ProjectFacts {
        unselected_services: stack
            .unselected
            .iter()
            .map(|one| one.spec.name().to_owned())
            .collect(),
        commit: stack.project_folder.as_deref().and_then(origin::commit).unwrap_or_default(),
        takes_routes: options.take_routes,
        unset_variables: stack.unset_variables.clone(),
        pruning_command: command_with_pruning(env::args().skip(1)),
        ..Default::default()
    }
}

/// A project whose mounts and images are final.
pub(super) struct FactSources<'s> {
    pub(super) stack: &'s Stack,
    pub(super) running: &'s [Service],
    pub(super) options: &'s DeployOptions,
    pub(super) mounts: &'s Preparation,
    pub(super) sent_folders: &'s SentFolders,
    pub(super) image_volumes: &'s ImageVolumes,
    /// The DNS names in the files of each service.
    pub(super) names_in_files: &'s BTreeMap<String, Vec<String>>,
}

impl FactSources<'_> {
    /// Returns what the leader needs for its plan and cannot see in the specs: the flags of the command, and for each service
    /// what only this machine knows, such as a reason to replace its tasks. Adds a warning to `findings` for each mounted
    /// folder that was replaced while running tasks still use the old one.
    pub(super) async fn collect(
        &self,
        client: &mut Client,
        findings: &mut Vec<Finding>,
    ) -> Result<ProjectFacts, Error> {
        // The tasks are read again, because some may have been replaced during the builds, which can take minutes.
        let tasks = objects::tasks(client, self.running).await?;

        // Only `--renew-anon-volumes` needs to know which nodes have a copy of which anonymous volume.
        let renews_anonymous_volumes = !self.options.renewed.is_empty();
        let mut volume_copies = Vec::new();
        if renews_anonymous_volumes {
            volume_copies = anonymous_volumes::all_copies(client).await?;
        }

        let mut services = BTreeMap::new();
        for wanted in &self.stack.services {
            let name = wanted.spec.name();
            let deployed = self.running.iter().find(|deployed| service::name(deployed) == name);
            let deferred_order = self.image_volumes.deferred_orders.get(name).cloned();
            let names_in_files = self.names_in_files.get(name).cloned().unwrap_or_default();
            let mut facts = ServiceFacts { deferred_order, names_in_files, ..Default::default() };

            let unselected = self.stack.unselected.iter().map(|service| &service.spec);
            facts.unselected_sharers = sharers_among(&wanted.spec, unselected);

            if let Some(deployed) = deployed {
                let cause = self.reason_for_new_tasks(&wanted.spec, deployed, &tasks, findings);
                facts.set_requested(cause);
            }
            let mounts_local_sources = self.local_sources(name).is_some();
            if mounts_local_sources {
                facts.files = mounted_files::read(&wanted.spec, self.stack);
            }
            if self.options.renewed.contains(name) {
                facts.renewed_volumes = anonymous_volumes::of_service(
                    &volume_copies,
                    &self.stack.name,
                    wanted,
                    deployed,
                );
            }
            services.insert(name.to_owned(), facts);
        }

        // A service with `volumes_from` is affected too when the volumes that it shares are renewed.
        anonymous_volumes::add_to_sharers(&mut services, self.stack);

        let overwrites = self.sent_folders.overwrites.clone();
        Ok(ProjectFacts {
            services,
            overwrites,
            is_for_run: self.options.is_for_run,
            has_run_command: self.options.has_run_command,
            ..of_command(self.stack, self.options)
        })
    }

    /// Returns the read-only sources of a service, if it mounts its sources from this machine.
    fn local_sources(&self, service: &str) -> Option<Vec<PathBuf>> {
        let direct = self.mounts.direct_mounts.iter().find(|direct| direct.service == service)?;
        Some(direct.read_only_sources.iter().map(PathBuf::from).collect())
    }

    /// Returns why a deployed service needs new tasks even if its spec is unchanged. The first reason that applies counts:
    ///
    /// - `Forced`: the command has `--force-recreate`.
    /// - `ChangedFolder`: a folder that is sent to the cluster has changed.
    /// - `ReplacedFolder`: a mounted folder of this machine was deleted or replaced, and only new tasks get the new one.
    /// - `ChangedLink`: a link in a mounted path, such as `./current`, is newer than a task.
    /// - `NoReplacement`: none of these.
    ///
    /// Adds a warning to `findings` if running tasks still use an old folder that may have the only copy of its files.
    fn reason_for_new_tasks(
        &self,
        wanted: &ServiceSpec,
        deployed: &Service,
        tasks: &[Task],
        findings: &mut Vec<Finding>,
    ) -> ReplaceCause {
        let name = service::name(deployed);
        let local_sources = self.local_sources(name);
        let replaced_folders = if local_sources.is_some() {
            ReplacedFolders::of(deployed, wanted, tasks)
        } else {
            ReplacedFolders::default()
        };
        findings.extend(replaced_folders.warnings(name));
        let has_replaced_folder = replaced_folders.needs_new_tasks();

        // A node does not create a deleted data folder again, unless the task has a permission for that, the "fresh
        // start". If the new spec has the permission and no task runs, the present tasks are taken to be waiting for
        // the folder. They were created without the permission, so only new tasks can start.
        let may_recreate_deleted_folder = wanted.fresh_start().is_some();
        let has_running_task =
            tasks.iter().any(|task| task.service_id == deployed.id && is_running(task));
        let waits_for_deleted_folder = may_recreate_deleted_folder && !has_running_task;

        if self.options.recreated.contains(name) {
            ReplaceCause::Forced
        } else if self.sent_folders.services_without_new_image.contains(name) {
            ReplaceCause::ChangedFolder
        } else if has_replaced_folder || waits_for_deleted_folder {
            ReplaceCause::ReplacedFolder
        } else if local_sources
            .is_some_and(|sources| mounts_earlier_release(deployed, tasks, &sources))
        {
            ReplaceCause::ChangedLink
        } else {
            ReplaceCause::NoReplacement
        }
    }
}
