//! Empties the volumes of `up --renew-anon-volumes` while a manager before 0.5.0 could lead.

use std::{collections::BTreeSet, iter};

use futures_util::stream;
use protocol::{
    finding::{Finding, FindingCode},
    swarm::{
        CommandRequest, ImportVolumeRequest, LocalVolume, ProjectFacts, ReplaceCause, StopVerb,
        command_request::Verb,
    },
};
use rollout::plan::{Executor, emptying_import, stop_obstacle};
use swarm_client::{Client, Error, object::service::name};

use crate::{
    permissions,
    stack::{
        command_runner::{self, CommandProgress},
        objects,
    },
};

/// The part of a deployment that this process does for the leader.
#[derive(Default)]
pub(crate) struct OwnRenewals {
    /// The names of the services to stop first. Otherwise their old images would fill the volumes.
    services: BTreeSet<String>,
    copies: Vec<LocalVolume>,
}

impl OwnRenewals {
    /// Takes the renewals out of the facts of a deployment, unless every manager can do them.
    pub(crate) async fn take(client: &mut Client, facts: &mut ProjectFacts) -> Result<Self, Error> {
        let mut own = Self::default();
        if facts.services.values().all(|service| service.renewed_volumes.is_empty()) {
            return Ok(own);
        }

        let nodes = client.nodes_for_constraints().await?;
        if Executor::among(nodes.iter()) == Executor::AnyManager {
            return Ok(own);
        }

        for (name, service) in &mut facts.services {
            if !service.renewed_volumes.is_empty() {
                service.set_requested(ReplaceCause::RenewedVolumes);
                own.copies.append(&mut service.renewed_volumes);
                own.services.insert(name.clone());
            }
        }
        Ok(own)
    }

    /// Empties the volumes, and leaves their services stopped. A second call does nothing.
    pub(crate) async fn run(
        &mut self,
        client: &mut Client,
        stack: &str,
        findings: &mut Vec<Finding>,
    ) -> Result<(), Error> {
        if self.copies.is_empty() {
            return Ok(());
        }

        let import =
            permissions::call("/swarm.v1.VolumeData/ImportVolume", &ImportVolumeRequest::default());
        permissions::check(client, &[import]).await?;
        self.stop_services(client, stack).await?;

        let advice = "the services that use the volume are stopped: run `swarmctl up` again";
        for copy in self.copies.drain(..) {
            let emptied = empty(client, copy).await;
            let message = emptied.map_err(|error| Error::Failed(format!("{error}; {advice}")))?;
            findings.push(FindingCode::VolumeRenewed.general(message));
        }
        Ok(())
    }

    async fn stop_services(&self, client: &mut Client, stack: &str) -> Result<(), Error> {
        let mut services = objects::services(client, stack).await?;
        services.retain(|service| self.services.contains(name(service)));

        let tasks = objects::tasks(client, &services).await?;
        if let Some(obstacle) = services.iter().find_map(|service| stop_obstacle(service, &tasks)) {
            return Err(Error::Failed(obstacle));
        }

        let request = CommandRequest {
            services: self.services.iter().cloned().collect(),
            ..command_runner::new_request(stack, Verb::Stop(StopVerb {}))
        };
        Box::pin(command_runner::run(client, &request, &CommandProgress::silent())).await.map(drop)
    }
}

/// Returns the leader's message, which names the volume with the earlier files.
async fn empty(client: &Client, copy: LocalVolume) -> Result<String, Error> {
    let (first, parts) = emptying_import(copy);
    let rest = parts.map(|part| ImportVolumeRequest { part: Some(part), ..Default::default() });

    let requests = stream::iter(iter::once(first).chain(rest));
    Ok(client.volume_data().import_volume(requests).await?.into_inner().message)
}
