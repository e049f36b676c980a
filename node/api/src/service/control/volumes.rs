//! The calls about cluster volumes.

use actors_manager::control::{list, logic::volume, validate::ValidVolume};
use protocol::random::os_random;
use protocol::{
    id::VolumeId,
    wire::{
        CreateVolumeRequest, CreateVolumeResponse, GetVolumeRequest, GetVolumeResponse,
        ListVolumesRequest, ListVolumesResponse, RemoveVolumeRequest, RemoveVolumeResponse,
        UpdateVolumeRequest, UpdateVolumeResponse, Volume,
    },
};
use tonic::Response;

use super::{Control, ControlResult, answer, checked};
use crate::service::listing::all;

pub(super) async fn create(
    control: &Control,
    request: CreateVolumeRequest,
) -> ControlResult<CreateVolumeResponse> {
    let valid = checked(ValidVolume::try_from(request.spec))?;
    let id = VolumeId::random(&mut os_random());
    let created = id.clone();
    let view = control.write(move |transaction| volume::create(transaction, &id, valid)).await?;
    let found = volume::get(&view, created.as_str());
    answer(found, Volume::from, |volume| CreateVolumeResponse { volume })
}

pub(super) async fn get(
    control: &Control,
    request: GetVolumeRequest,
) -> ControlResult<GetVolumeResponse> {
    let view = control.read().await?;
    let found = volume::get(&view, &request.volume_id);
    answer(found, Volume::from, |volume| GetVolumeResponse { volume })
}

pub(super) async fn list(
    control: &Control,
    request: ListVolumesRequest,
) -> ControlResult<ListVolumesResponse> {
    let view = control.read().await?;
    let found = list::volumes(&view, &request);
    let by = "name, id, group, driver or label";
    let volumes = all(found, |found| Volume::from(found), "volumes", by)?;
    Ok(Response::new(ListVolumesResponse { volumes }))
}

pub(super) async fn update(
    control: &Control,
    request: UpdateVolumeRequest,
) -> ControlResult<UpdateVolumeResponse> {
    let id = request.volume_id.clone();
    let view = control.write(move |transaction| volume::update(transaction, request)).await?;
    answer(volume::get(&view, &id), Volume::from, |volume| UpdateVolumeResponse { volume })
}

pub(super) async fn remove(
    control: &Control,
    request: RemoveVolumeRequest,
) -> ControlResult<RemoveVolumeResponse> {
    let RemoveVolumeRequest { volume_id: id, force } = request;
    control.write(move |transaction| volume::remove(transaction, &id, force)).await?;
    Ok(Response::new(RemoveVolumeResponse {}))
}
