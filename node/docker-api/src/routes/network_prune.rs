//! `/networks/prune`. The engine would also remove the helpers of containers that do not run.

use axum::{extract::Request, response::Response};
use http::{Method, StatusCode};
use protocol::{duration, objects::unix_nanos, wire::RemoveNetworkRequest};
use serde_json::{Value, json};
use swarm_client::time::now;

use super::networks::{create, is_helper, of_cluster, of_engine};
use crate::{
    call::Call,
    engine::escaped,
    error::{Error, Result},
    filters::{self, Filters},
    json::{self, NetworkResource, text},
    response,
};

pub(super) async fn create_or_prune(call: Call, request: Request) -> Result<Response> {
    if call.id == "prune" { prune(&call).await } else { create(call, request).await }
}

/// Returns the time before which networks must have been created, in nanoseconds since 1970.
fn pruned_until(filters: &Filters) -> Result<i64> {
    let Some(until) = filters.get("until").pop() else { return Ok(i64::MAX) };
    let time = filters::timestamp(&until).or_else(|_| json::read(&until.as_str().into()));
    let ago = || Some(unix_nanos(&now()).saturating_sub(duration::nanoseconds(&until)?));
    let invalid = || Error::invalid(format!("invalid until filter: '{until}'"));
    time.ok().map(|time| unix_nanos(&time)).or_else(ago).ok_or_else(invalid)
}

/// Tries to remove each network that the filters select. One that is in use, or gone, is no error.
async fn prune(call: &Call) -> Result<Response> {
    let filters = call.filters()?.only(&["label", "label!", "until"])?;
    let (until, mut removed) = (pruned_until(&filters)?, Vec::new());
    let is_selected = |network: &Value| {
        let labels = serde_json::from_value(network["Labels"].clone()).unwrap_or_default();
        json::read(&network["Created"]).is_ok_and(|created| unix_nanos(&created) <= until)
            && filters.has_labels("label", &labels)
            && (filters.get("label!").is_empty() || !filters.has_labels("label!", &labels))
            && network["Ingress"] != true
            && network["ConfigOnly"] != true
    };
    let mut record = |network: Value, outcome: Result<()>| match outcome {
        Err(error) if error.status.is_client_error() => Ok(()),
        outcome => outcome.map(|()| removed.push(network["Name"].clone())),
    };
    call.engine().check_not_down().await?;
    let local = of_engine(call, "/networks").await?.into_iter().filter(|it| !is_helper(it));
    for network in local.filter(is_selected) {
        let target = format!("/networks/{}", escaped(text(&network["Id"])));
        let outcome = call.engine().json(call.version, Method::DELETE, &target, None).await;
        record(network, outcome.map(drop))?;
    }
    if let Some(control) = call.control_if_any().await? {
        let shared = of_cluster(&control).await?.map(|it| json::to_value(NetworkResource(it)));
        for network in shared.filter(is_selected) {
            let network_id = text(&network["Id"]).to_owned();
            let request = RemoveNetworkRequest { network_id, name: String::new() };
            record(network, control.write("RemoveNetwork", request).await)?;
        }
    }
    Ok(response::value(StatusCode::OK, &json!({ "NetworksDeleted": removed })))
}
