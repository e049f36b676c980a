//! The calls about secrets.

use actors_manager::control::{
    Error, list,
    logic::secret,
    validate::{self, ValidSecret},
};
use actors_state::store::Transaction;
use protocol::random::os_random;
use protocol::{
    id::SecretId,
    wire::{
        CreateSecretRequest, CreateSecretResponse, GetSecretRequest, GetSecretResponse,
        ListSecretsRequest, ListSecretsResponse, RemoveSecretRequest, RemoveSecretResponse,
        UpdateSecretRequest, UpdateSecretResponse,
    },
};
use tonic::Response;

use super::{Control, ControlResult, answer, checked};
use crate::service::listing::all;

pub(super) async fn create(
    control: &Control,
    request: CreateSecretRequest,
) -> ControlResult<CreateSecretResponse> {
    let valid = checked(ValidSecret::try_from(request.spec))?;
    let id = SecretId::random(&mut os_random());
    let created = id.clone();
    let view = control.write(move |transaction| secret::create(transaction, &id, valid)).await?;
    let found = secret::get(&view, created.as_str());
    answer(found, secret::to_response, |secret| CreateSecretResponse { secret })
}

pub(super) async fn get(
    control: &Control,
    request: GetSecretRequest,
) -> ControlResult<GetSecretResponse> {
    let view = control.read().await?;
    let found = secret::get(&view, &request.secret_id);
    answer(found, secret::to_response, |secret| GetSecretResponse { secret })
}

pub(super) async fn list(
    control: &Control,
    request: ListSecretsRequest,
) -> ControlResult<ListSecretsResponse> {
    let view = control.read().await?;
    let found = list::secrets(&view, &request);
    let secrets = all(found, secret::to_response, "secrets", "name, id or label")?;
    Ok(Response::new(ListSecretsResponse { secrets }))
}

pub(super) async fn update(
    control: &Control,
    request: UpdateSecretRequest,
) -> ControlResult<UpdateSecretResponse> {
    let UpdateSecretRequest { secret_id: id, secret_version, spec } = request;
    let version = checked(validate::version(&id, secret_version))?;
    let spec = checked(spec.ok_or_else(Error::incomplete))?;
    let updated = id.clone();
    let change =
        move |transaction: &mut Transaction| secret::update(transaction, &id, version, spec);
    let view = control.write(change).await?;
    let found = secret::get(&view, &updated);
    answer(found, secret::to_response, |secret| UpdateSecretResponse { secret })
}

pub(super) async fn remove(
    control: &Control,
    request: RemoveSecretRequest,
) -> ControlResult<RemoveSecretResponse> {
    let id = request.secret_id;
    control.write(move |transaction| secret::remove(transaction, &id)).await?;
    Ok(Response::new(RemoveSecretResponse {}))
}
