//! The calls about configs.

use actors_manager::control::{
    Error, list,
    logic::config,
    validate::{self, ValidConfig},
};
use actors_state::store::Transaction;
use protocol::random::os_random;
use protocol::{
    id::ConfigId,
    wire::{
        Config, CreateConfigRequest, CreateConfigResponse, GetConfigRequest, GetConfigResponse,
        ListConfigsRequest, ListConfigsResponse, RemoveConfigRequest, RemoveConfigResponse,
        UpdateConfigRequest, UpdateConfigResponse,
    },
};
use tonic::Response;

use super::{Control, ControlResult, answer, checked};
use crate::service::listing::all;

pub(super) async fn create(
    control: &Control,
    request: CreateConfigRequest,
) -> ControlResult<CreateConfigResponse> {
    let valid = checked(ValidConfig::try_from(request.spec))?;
    let id = ConfigId::random(&mut os_random());
    let created = id.clone();
    let view = control.write(move |transaction| config::create(transaction, &id, valid)).await?;
    let found = config::get(&view, created.as_str());
    answer(found, Config::from, |config| CreateConfigResponse { config })
}

pub(super) async fn get(
    control: &Control,
    request: GetConfigRequest,
) -> ControlResult<GetConfigResponse> {
    let view = control.read().await?;
    let found = config::get(&view, &request.config_id);
    answer(found, Config::from, |config| GetConfigResponse { config })
}

pub(super) async fn list(
    control: &Control,
    request: ListConfigsRequest,
) -> ControlResult<ListConfigsResponse> {
    let view = control.read().await?;
    let found = list::configs(&view, &request);
    let configs = all(found, |found| Config::from(found), "configs", "name, id or label")?;
    Ok(Response::new(ListConfigsResponse { configs }))
}

pub(super) async fn update(
    control: &Control,
    request: UpdateConfigRequest,
) -> ControlResult<UpdateConfigResponse> {
    let UpdateConfigRequest { config_id: id, config_version, spec } = request;
    let version = checked(validate::version(&id, config_version))?;
    let spec = checked(spec.ok_or_else(Error::incomplete))?;
    let updated = id.clone();
    let change =
        move |transaction: &mut Transaction| config::update(transaction, &id, version, spec);
    let view = control.write(change).await?;
    let found = config::get(&view, &updated);
    answer(found, Config::from, |config| UpdateConfigResponse { config })
}

pub(super) async fn remove(
    control: &Control,
    request: RemoveConfigRequest,
) -> ControlResult<RemoveConfigResponse> {
    let id = request.config_id;
    control.write(move |transaction| config::remove(transaction, &id)).await?;
    Ok(Response::new(RemoveConfigResponse {}))
}
