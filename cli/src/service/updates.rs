//! `service pause-update`, `service resume-update`, `service promote`, and the earlier specs of a service.

use protocol::swarm::{EarlierSpec, HistoryRequest, PauseRequest, ResumeRequest};
use swarm_client::{Client, Error};
use tonic::Status;

use crate::text;

/// Pauses the update of a service.
pub(super) async fn pause(client: &mut Client, name: &str) -> Result<(), Error> {
    let service_id = client.service(name).await?.id;
    let request = PauseRequest { service_id: service_id.clone() };
    client.updates.pause(request).await.map_err(error)?;
    text::print_line(service_id)
}

/// Continues the paused update of a service.
pub(super) async fn resume(client: &mut Client, name: &str) -> Result<(), Error> {
    let service_id = client.service(name).await?.id;
    let request = ResumeRequest { service_id: service_id.clone() };
    client.updates.resume(request).await.map_err(error)?;
    text::print_line(service_id)
}

/// Lets the update of a service go on from its canaries.
pub(super) async fn promote(client: &mut Client, name: &str, force: bool) -> Result<(), Error> {
    let service = client.service(name).await?;
    client.promote(&service, force).await?;
    text::print_line(service.id)
}

/// Returns the earlier specs of a service, the newest first.
pub(super) async fn history(client: &mut Client, id: &str) -> Result<Vec<EarlierSpec>, Error> {
    let request = HistoryRequest { service_id: id.to_owned() };
    Ok(client.updates.history(request).await.map_err(error)?.into_inner().specs)
}

fn error(status: Status) -> Error {
    Error::of_call("the history of services and pausing their updates", status)
}
