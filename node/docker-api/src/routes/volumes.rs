//! `/volumes`: those of the cluster and those of the engine.

use axum::{
    extract::{FromRequest, Request},
    response::{IntoResponse, Response},
};
use http::{Method, StatusCode};
use protocol::wire::{
    CreateVolumeRequest, ListVolumesRequest, RemoveVolumeRequest, Secret, UpdateVolumeRequest,
    Volume,
};
use serde_json::{Value, json};

use super::{check_is_create, viewer::visible_volume, volume_deletion};
use crate::{
    call::{Call, JsonBody},
    cluster::ControlApi,
    engine::escaped,
    error::{Error, Result, found},
    filters::Filters,
    json::{self, Json, VolumeRequest, VolumeUpdate},
    response,
};

/// The API version that has added cluster volumes.
const CLUSTER_VOLUMES_VERSION: u32 = 42;

/// Returns the control API if the client knows cluster volumes.
async fn control(call: &Call) -> Result<Option<ControlApi>> {
    if call.version < CLUSTER_VOLUMES_VERSION { Ok(None) } else { call.control_if_any().await }
}

fn matches(volume: &Volume, filters: &Filters) -> bool {
    let spec = volume.spec.clone().unwrap_or_default();
    let (own, driver) = (spec.annotations.unwrap_or_default(), spec.driver.unwrap_or_default());
    filters.accepts_part("name", &own.name)
        && filters.accepts("driver", |name| name == driver.name)
        && filters.accepts_flag("dangling", volume.publish_status.is_empty())
        && filters.has_labels("label", &own.labels)
}

pub(super) async fn list(call: Call) -> Result<Response> {
    let filters = call.filters()?.only(&["dangling", "driver", "label", "name"])?;
    let local =
        call.engine().get_if_present(call.version, call.target()).await?.unwrap_or_default();
    let mut volumes = local["Volumes"].as_array().cloned().unwrap_or_default();
    let mut warnings = local["Warnings"].as_array().cloned().unwrap_or_default();
    warnings.extend(call.engine().check_not_down().await.err().map(|error| error.message.into()));
    let shared = async {
        let Some(control) = control(&call).await? else { return Ok(()) };
        let listed = control.list::<Volume>(ListVolumesRequest::default()).await?;
        volumes.extend(listed.filter(|volume| matches(volume, &filters)).map(json::to_value));
        Ok::<_, Error>(())
    };
    warnings.extend(shared.await.err().map(|error| error.message.into()));
    let volumes = Vec::from_iter(volumes.into_iter().map(|volume| visible_volume(&call, volume)));
    Ok(response::value(StatusCode::OK, &json!({ "Volumes": volumes, "Warnings": warnings })))
}

async fn find_local(call: &Call) -> Result<Option<Value>> {
    call.engine().check_not_down().await?;
    let target = format!("/volumes/{}", escaped(&call.id));
    Ok(found(call.engine().get_if_present(call.version, &target).await)?.flatten())
}

/// Finds a cluster volume by its name or its whole ID: the name of a local volume that is gone must not
/// select another one.
async fn find_shared(call: &Call) -> Result<Option<(ControlApi, Volume)>> {
    let Some(control) = control(call).await? else { return Ok(None) };
    let volume = found(control.find::<Volume>(&call.id).await)?.filter(|volume| {
        let own = volume.spec.as_ref().and_then(|spec| spec.annotations.as_ref());
        volume.id == call.id || own.is_some_and(|own| own.name == call.id)
    });
    Ok(volume.map(|volume| (control, volume)))
}

fn missing(call: &Call) -> Error {
    Error::not_found(format!("get {}: no such volume", call.id))
}

pub(super) async fn inspect(call: Call) -> Result<Response> {
    if let Some(volume) = find_local(&call).await? {
        return Ok(response::value(StatusCode::OK, &visible_volume(&call, volume)));
    }
    Ok(response::object(find_shared(&call).await?.ok_or_else(|| missing(&call))?.1))
}

pub(super) async fn remove(call: Call, request: Request) -> Result<Response> {
    if find_local(&call).await?.is_none()
        && let Some((control, volume)) = find_shared(&call).await?
    {
        let request = RemoveVolumeRequest { volume_id: volume.id, force: call.flag("force") };
        control.write("RemoveVolume", request).await?;
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    call.engine().ping().await.map_err(|_| missing(&call))?;
    volume_deletion::check_unprotected(&call, &call.id).await?;
    call.engine().forward(call.version, request).await
}

pub(super) async fn update(call: Call, body: JsonBody) -> Result<()> {
    let (volume_version, control) = (call.object_version("volume")?, call.control().await?);
    let Volume { id: volume_id, spec, .. } = control.find(&call.id).await?;
    let mut sent = VolumeUpdate(spec.unwrap_or_default());
    sent.read(&body.0)?;
    let request = UpdateVolumeRequest { volume_id, volume_version, spec: Some(sent.0) };
    control.write("UpdateVolume", request).await
}

pub(super) async fn create_or_prune(call: Call, request: Request) -> Result<Response> {
    if call.id == "prune" {
        return volume_deletion::prune(&call, request).await;
    }
    check_is_create(&call)?;
    let body = JsonBody::from_request(request, &()).await?;
    let VolumeRequest { mut spec, is_of_cluster } = body.read()?;
    if !is_of_cluster {
        return call.engine().ask(call.version, Method::POST, call.target(), Some(&body.0)).await;
    }
    let control = call.control().await?;
    for reference in &mut spec.secrets {
        reference.secret = control.id_of::<Secret>(&reference.secret).await?;
    }
    let volume: Volume = control.one("Create", CreateVolumeRequest { spec: Some(spec) }).await?;
    Ok((StatusCode::CREATED, response::object(volume)).into_response())
}
