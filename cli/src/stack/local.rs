//! The writes of a rollout, for a leader that does not make them.

use std::time::Duration;

use protocol::{
    swarm::{RolloutStep, rollout_step::Action},
    wire::{CreateServiceRequest, RemoveServiceRequest, Service, UpdateServiceRequest},
};
use rollout::planner::{Operation, Planner};
use swarm_client::{Client, Error, retry::retry_on_conflict};
use tokio::time::sleep;

/// How often, and how many times, a service is read until it has given up a port.
const PORT_INTERVAL: Duration = Duration::from_millis(50);
const PORT_POLLS_MAX: u32 = 200;

/// Makes a write, and returns its step afterwards.
pub(super) async fn write(
    client: &mut Client,
    planner: &Planner,
    steps: &mut [RolloutStep],
    operation: Operation,
) -> Result<RolloutStep, Error> {
    let (Operation::Apply(position) | Operation::ReleasePorts(position)) = operation;
    let (step, only_releases) = (&mut steps[position], operation != Operation::Apply(position));
    for holder in step.takes_ports_from.iter().filter(|_| !only_releases) {
        for _ in 0..PORT_POLLS_MAX {
            if !planner.lacks_port(&step.name, &client.service(holder).await?) {
                break;
            }
            sleep(PORT_INTERVAL).await;
        }
    }
    let written =
        retry_on_conflict(async || Box::pin(call(client, planner, step, only_releases)).await)
            .await;
    if let Some(service) =
        written.map_err(|error| Error::Failed(format!("service {}: {error}", step.name)))?
    {
        (step.service_id, step.spec_version) =
            (service.id, service.spec_version.unwrap_or_default().index);
    }
    (step.is_done, step.has_released_ports) = (!only_releases, true);
    Ok(step.clone())
}

async fn call(
    client: &mut Client,
    planner: &Planner,
    step: &RolloutStep,
    only_releases: bool,
) -> Result<Option<Service>, Error> {
    let service_id = step.service_id.clone();
    Ok(match step.action() {
        Action::Keep | Action::Leave => None,
        Action::Remove => client
            .control
            .remove_service(RemoveServiceRequest { service_id })
            .await
            .map(|_| None)?,
        Action::Create => {
            let spec = planner.change(&step.name, None);
            client.control.create_service(CreateServiceRequest { spec }).await?.into_inner().service
        }
        Action::Update => {
            // It may have changed during the wait for its dependencies.
            let running = client.service(&service_id).await?;
            let spec = match only_releases {
                true => running.spec.as_ref().and_then(|spec| planner.without_moved_ports(spec)),
                false => planner.change(&step.name, running.spec.as_ref()),
            };
            if spec.is_none() {
                return Ok(Some(running));
            }
            let service_version = running.meta.and_then(|meta| meta.version);
            let request =
                UpdateServiceRequest { service_id, service_version, spec, ..Default::default() };
            client.control.update_service(request).await?.into_inner().service
        }
    })
}
