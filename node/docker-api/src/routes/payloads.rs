//! `/secrets` and `/configs`. The requests for both have the same encoding, as far as a config has the fields
//! of a secret.

use axum::response::Response;
use http::StatusCode;
use protocol::wire::{
    CreateSecretRequest, ListSecretsRequest, RemoveSecretRequest, SecretSpec, UpdateSecretRequest,
    list_secrets_request,
};
use serde_json::json;

use super::check_is_create;
use crate::{
    call::{Call, JsonBody},
    cluster::StoredObject,
    error::Result,
    json::Json,
    response,
};

pub(super) async fn list<T: StoredObject + Json>(call: Call) -> Result<Response> {
    let filters = call.filters()?.only(&["id", "label", "name", "names"])?;
    let filters = Some(list_secrets_request::Filters {
        names: filters.get("names"),
        name_prefixes: filters.get("name"),
        id_prefixes: filters.get("id"),
        labels: filters.labels("label"),
    });
    Ok(response::list(call.control().await?.list::<T>(ListSecretsRequest { filters }).await?))
}

pub(super) async fn inspect<T: StoredObject + Json>(call: Call) -> Result<Response> {
    Ok(response::object(call.control().await?.find::<T>(&call.id).await?))
}

pub(super) async fn create<T: StoredObject>(call: Call, body: JsonBody) -> Result<Response> {
    check_is_create(&call)?;
    let request = CreateSecretRequest { spec: Some(body.read::<SecretSpec>()?) };
    let created: T = call.control().await?.one("Create", request).await?;
    Ok(response::value(StatusCode::CREATED, &json!({ "ID": created.id() })))
}

pub(super) async fn update<T: StoredObject>(call: Call, body: JsonBody) -> Result<()> {
    let (spec, secret_version) =
        (Some(body.read()?), call.object_version(&T::KIND.to_lowercase())?);
    let control = call.control().await?;
    let secret_id = control.id_of::<T>(&call.id).await?;
    let request = UpdateSecretRequest { secret_id, secret_version, spec };
    control.write(&format!("Update{}", T::KIND), request).await
}

pub(super) async fn remove<T: StoredObject>(call: Call) -> Result<StatusCode> {
    let control = call.control().await?;
    let request = RemoveSecretRequest { secret_id: control.id_of::<T>(&call.id).await? };
    control.write(&format!("Remove{}", T::KIND), request).await?;
    Ok(StatusCode::NO_CONTENT)
}
