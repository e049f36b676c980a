//! Writes the services of a stack from this process, when the stack gets no revision, as under Docker.
//!
//! Each service has one step. `Operation::Apply` completes the step. `Operation::ReleasePorts` can come first, and
//! only takes away the published ports that move to another service.

use std::time::Duration;

use protocol::{
    harm,
    swarm::{RolloutStep, rollout_step::Action},
    wire::{CreateServiceRequest, RemoveServiceRequest, Service, UpdateServiceRequest},
};
use rollout::planner::{Operation, Planner};
use swarm_client::{Client, Error, retry::retry_on_conflict};
use tokio::time::sleep;

/// How often, and how many times, a service is read until it has given up a port.
const PORT_INTERVAL: Duration = Duration::from_millis(50);
const PORT_POLLS_MAX: u32 = 200;

/// Executes an operation of the planner, and records the result in its step. Returns a copy of that step.
pub(super) async fn execute(
    client: &mut Client,
    planner: &Planner,
    steps: &mut [RolloutStep],
    operation: Operation,
) -> Result<RolloutStep, Error> {
    let (Operation::Apply(position) | Operation::ReleasePorts(position)) = operation;
    let step = &mut steps[position];
    let completes_step = matches!(operation, Operation::Apply(_));
    if completes_step {
        await_free_ports(client, planner, step).await?;
    }

    let attempt = async || write_service(client, planner, step, operation).await;
    let written = retry_on_conflict(attempt)
        .await
        .map_err(|error| Error::Failed(format!("service {}: {error}", step.name)))?;

    if let Some(service) = written {
        step.service_id = service.id;
        step.spec_version = service.spec_version.unwrap_or_default().index;
    }
    step.is_done = completes_step;
    // Both operations leave the service without the ports that move.
    step.has_released_ports = true;
    Ok(step.clone())
}

/// Waits until the allocator has freed the ports that a service takes over from others. If that takes too
/// long, the write goes ahead, and the manager reports the conflict.
async fn await_free_ports(
    client: &mut Client,
    planner: &Planner,
    step: &RolloutStep,
) -> Result<(), Error> {
    for holder in &step.takes_ports_from {
        for _ in 0..PORT_POLLS_MAX {
            if !planner.lacks_port(&step.name, &client.service(holder).await?) {
                break;
            }
            sleep(PORT_INTERVAL).await;
        }
    }
    Ok(())
}

/// Makes the call that a step needs. Returns the service if the step creates or updates it.
async fn write_service(
    client: &mut Client,
    planner: &Planner,
    step: &RolloutStep,
    operation: Operation,
) -> Result<Option<Service>, Error> {
    match step.action() {
        Action::Keep | Action::Leave => Ok(None),
        Action::Remove => {
            let request = RemoveServiceRequest { service_id: step.service_id.clone() };
            client.control.remove_service(request).await?;
            Ok(None)
        }
        Action::Create => {
            let request = CreateServiceRequest { spec: planner.change(&step.name, None) };
            Ok(client.control.create_service(checked_before(request)).await?.into_inner().service)
        }
        Action::Update => update_service(client, planner, step, operation).await,
    }
}

/// Returns a call whose harms the plan of the deployment has already judged.
fn checked_before<T>(message: T) -> tonic::Request<T> {
    harm::accepting(message, &harm::names(harm::CODES))
}

/// Gives a service its new spec, or only takes away the ports that move to other services.
async fn update_service(
    client: &mut Client,
    planner: &Planner,
    step: &RolloutStep,
    operation: Operation,
) -> Result<Option<Service>, Error> {
    // The service may have changed during the wait for its dependencies.
    let running = client.service(&step.service_id).await?;
    let present = running.spec.as_ref();
    let changed_spec = match operation {
        Operation::Apply(_) => planner.change(&step.name, present),
        Operation::ReleasePorts(_) => present.and_then(|spec| planner.without_moved_ports(spec)),
    };
    // The service already is as the operation would leave it.
    if changed_spec.is_none() {
        return Ok(Some(running));
    }

    let request = UpdateServiceRequest {
        service_id: step.service_id.clone(),
        service_version: running.meta.and_then(|meta| meta.version),
        spec: changed_spec,
        ..Default::default()
    };
    Ok(client.control.update_service(checked_before(request)).await?.into_inner().service)
}
