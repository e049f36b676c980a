//! `down --volumes`: finds the volumes that belong to a project alone, asks, and deletes them.

use std::{
    io::{self, IsTerminal},
    time::Duration,
};

use compose::{Stack, StackService};
use protocol::{
    finding::Finding,
    swarm::{IntendedCall, LocalVolume, ProjectData, RemoveLocalVolumeRequest},
    wire::{ListServicesRequest, RemoveServiceRequest, Service},
};
use swarm_client::{Client, Error, object::service::name, resolve::NodeNames};
use tokio::time::{Instant, sleep};
use tonic::Code;

use super::{
    own_volumes::{check_no_active_run, deletable, ended_runs, is_own, kept_places},
    protection,
    target::DeployedProject,
};
use crate::{image::push::blocking, permissions, stack::files::ProjectFiles, text};

/// How long the containers of removed services may keep a volume from being deleted.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(30);

const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The copies of volumes to delete.
#[derive(Default)]
pub(super) struct ProjectVolumes {
    copies: Vec<LocalVolume>,
    /// The jobs of one-off runs that have ended. Their containers keep the volumes from being deleted.
    ended_runs: Vec<Service>,
    nodes: NodeNames,
}

impl ProjectVolumes {
    /// Finds the copies of the project, or of a `part` of its services. Fails before anything is removed if
    /// a node does not answer, or if the operator may not delete volumes.
    pub(super) async fn find(
        project: &mut DeployedProject,
        files: &ProjectFiles,
        part: Option<&[Service]>,
        removed_runs: &[Service],
        record: &ProjectData,
        findings: &mut Vec<Finding>,
    ) -> Result<Self, Error> {
        protection::check_record(&project.name, record)?;
        if files.outline()?.is_none() {
            return Err(Error::Failed(
                "nothing was removed, because --volumes needs the compose files: name them with \
                 -f, or use `swarmctl volume rm` after `down`"
                    .to_owned(),
            ));
        }

        let removed = part.unwrap_or(&project.services);
        let mut stack = match part {
            Some(part) => stack_around(part, files)?,
            None => files.stack_without_warnings()?,
        };
        protection::check_files(&project.name, &stack.data)?;

        let is_left_out = |service: &mut StackService| {
            part.is_some_and(|part| part.iter().all(|one| name(one) != service.spec.name()))
        };
        let left_out = stack.services.extract_if(.., is_left_out).map(|service| service.spec);
        let mut others = Vec::from_iter(left_out);

        let client = &mut project.client;
        let is_disposable = !record.disposable_by.is_empty();
        let is_admin = match permissions::check(client, &[removal_call("")]).await {
            Ok(()) => true,
            Err(error) if is_disposable && error.has_code(Code::PermissionDenied) => false,
            Err(error) => return Err(error),
        };

        let listed = client.local_volumes(None).await?;
        if !listed.warnings.is_empty() {
            return Err(Error::Failed(format!(
                "nothing was removed, because not all volumes are known: {}; start or remove that \
                 node, or run `down` without --volumes",
                listed.warnings.join("; ")
            )));
        }

        let all = client.control.list_services(ListServicesRequest::default()).await?;
        let mut all = all.into_inner().services;
        all.retain(|service| removed_runs.iter().all(|run| run.id != service.id));
        check_no_active_run(&all, removed)?;
        let ended_runs = ended_runs(&all, &stack, removed);

        let goes =
            |service: &Service| removed.iter().chain(&ended_runs).any(|gone| gone.id == service.id);
        others.extend(all.into_iter().filter(|one| !goes(one)).filter_map(|one| one.spec));

        let is_own = |volume: &str| {
            let is_created = is_disposable && record.own_volumes.iter().any(|own| own == volume);
            let goes_with_project = is_created && part.is_none();
            let may_be_deleted = is_admin || is_created;

            goes_with_project || (may_be_deleted && is_own(volume, &stack, removed))
        };
        findings.extend(kept_places(record, &listed.volumes, is_own, &others));

        let copies = deletable(listed.volumes, &project.name, is_own, &others, findings);
        permissions::check(
            client,
            &Vec::from_iter(copies.iter().map(|copy| removal_call(&copy.name))),
        )
        .await?;

        let nodes = client.volume_nodes(&[], &copies).await;
        Ok(Self { copies, ended_runs, nodes })
    }

    /// Lists the copies for the user.
    pub(super) fn announce(&self) {
        for copy in &self.copies {
            text::report_line(format!("To be deleted: {}", self.describe(copy)));
        }
    }

    /// Fails unless the user agrees on a terminal, or there is nothing to delete.
    pub(super) async fn confirm(&self) -> Result<(), Error> {
        if self.copies.is_empty() {
            return Ok(());
        }
        confirm_removal(
            "Delete these volumes with their data?",
            "add --yes to delete these volumes with their data",
        )
        .await
    }

    /// Deletes the copies. One that cannot be deleted does not stop the rest.
    pub(super) async fn delete(&self, client: &Client) -> Result<(), Error> {
        let mut errors = Vec::new();
        for job in &self.ended_runs {
            text::print_line(format!("Removing service {}", name(job)))?;

            let request = RemoveServiceRequest { service_id: job.id.clone() };
            match client.control.clone().remove_service(request).await {
                Err(status) if status.code() != Code::NotFound => errors.push(status.into()),
                Ok(_) | Err(_) => {}
            }
        }

        let deadline = Instant::now() + RELEASE_TIMEOUT;
        for copy in &self.copies {
            let described = self.describe(copy);
            text::print_line(format!("Removing {described}"))?;

            if let Err(error) = delete_when_released(client, copy, deadline).await {
                errors.push(Error::Failed(format!("cannot remove {described}: {error}")));
            }
        }
        Error::combined(errors)
    }

    fn describe(&self, copy: &LocalVolume) -> String {
        format!("volume {} on {}", copy.name, self.nodes.name(&copy.node_id))
    }
}

/// Fails unless the user answers a question with yes. `remedy` is for a user without a terminal.
pub(super) async fn confirm_removal(question: &str, remedy: &str) -> Result<(), Error> {
    if !io::stdin().is_terminal() {
        return Err(Error::Failed(format!("nothing was removed: {remedy}")));
    }

    text::report_line(format!("{question} [y/N]"));
    let answer = blocking(|| Ok(io::stdin().lines().next())).await?;
    match answer {
        Some(Ok(line)) if ["y", "yes"].contains(&line.trim().to_lowercase().as_str()) => Ok(()),
        Some(_) | None => Err(Error::Failed("nothing was removed".to_owned())),
    }
}

fn removal_call(volume: &str) -> IntendedCall {
    let request = RemoveLocalVolumeRequest { name: volume.to_owned(), ..Default::default() };
    permissions::call("/swarm.v1.LocalVolumes/RemoveLocalVolume", &request)
}

/// Reads the files with all profiles, because a part can share volumes with the services of any. If another profile
/// cannot be read on this machine, the given ones will do, provided that they have the part.
fn stack_around(part: &[Service], files: &ProjectFiles) -> Result<Stack, Error> {
    files.with_all_profiles().stack_without_warnings().or_else(|error| {
        let stack = files.stack_without_warnings()?;
        let lacks_part = part.iter().any(|service| stack.inactive_services.contains(name(service)));
        if lacks_part { Err(error) } else { Ok(stack) }
    })
}

/// Deletes a copy. A node refuses that until it has removed the containers of the removed services.
async fn delete_when_released(
    client: &Client,
    copy: &LocalVolume,
    deadline: Instant,
) -> Result<(), Error> {
    let request = RemoveLocalVolumeRequest {
        node_id: copy.node_id.clone(),
        name: copy.name.clone(),
        executor: copy.executor.clone(),
        ..Default::default()
    };

    loop {
        match client.remove_local_volume(request.clone()).await {
            Err(error) if error.has_code(Code::FailedPrecondition) && Instant::now() < deadline => {
                sleep(RETRY_DELAY).await;
            }
            Err(error) if error.has_code(Code::NotFound) => return Ok(()),
            outcome => return outcome.map(drop),
        }
    }
}
