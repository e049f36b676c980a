//! Keeps the removal and the pruning of an engine's volumes away from the data of protected projects.

use std::collections::BTreeMap;

use axum::{extract::Request, response::Response};
use http::{Method, StatusCode};
use protocol::{
    remedy,
    swarm::{FindProtectedVolumesRequest, FindProtectedVolumesResponse},
};
use serde_json::{Value, json};
use tonic::Code;

use crate::{
    call::Call,
    cluster::unary,
    engine::escaped,
    error::{Error, Result},
    filters::Filters,
    json::text,
    response,
};

/// The API version from which a prune keeps named volumes, unless it has the filter `all`.
const ANONYMOUS_PRUNE_VERSION: u32 = 42;

/// The label that an engine gives the volumes whose names it has made up.
const ANONYMOUS_LABEL: &str = "com.docker.volume.anonymous";

/// Asks the leader which of some volumes are protected. Returns the project of each, by the name of the volume.
async fn protecting_projects(call: &Call, names: Vec<String>) -> Result<BTreeMap<String, String>> {
    let unknown = |reason: &str| {
        Error::unavailable(format!(
            "cannot tell whether a protected project needs the data: {reason}"
        ))
    };

    let Some(member) = call.member().await? else {
        return if call.is_locked() {
            Err(unknown("this manager is locked"))
        } else {
            Ok(BTreeMap::new())
        };
    };
    if names.is_empty() {
        return Ok(BTreeMap::new());
    }

    let path = "/swarm.v1.Projects/FindProtectedVolumes".to_owned();
    match unary(&member.calls, path, FindProtectedVolumesRequest { names }).await {
        Ok(FindProtectedVolumesResponse { projects }) => Ok(projects),
        // A Docker leader enforces no protection.
        Err(status) if status.code() == Code::Unimplemented => Ok(BTreeMap::new()),
        Err(status) => Err(unknown(status.message())),
    }
}

/// Fails if a volume of the engine belongs to a protected project.
pub(super) async fn check_unprotected(call: &Call, volume: &str) -> Result<()> {
    let projects = protecting_projects(call, vec![volume.to_owned()]).await?;
    let Some(project) = projects.get(volume) else { return Ok(()) };

    let member = call.member().await?;
    let node = member.as_ref().map_or("NODE", |member| &member.node_id);

    let message = format!(
        "remove {volume}: the volume belongs to the protected project {project}; an admin can \
         delete it with {}",
        remedy::remove_volume_on(volume, node)
    );
    Err(Error::new(StatusCode::CONFLICT, message))
}

/// Removes the unused volumes that the filters select, except for those of protected projects.
pub(super) async fn prune(call: &Call, request: Request) -> Result<Response> {
    let filters = call.filters()?;
    let engine = call.engine();

    let is_engine_older = call.version >= ANONYMOUS_PRUNE_VERSION
        && engine.ping().await?.version < ANONYMOUS_PRUNE_VERSION;
    if is_engine_older && !includes_named_volumes(call, &filters) {
        return Err(Error::invalid(
            "the engine of this node cannot prune anonymous volumes alone: add --all to remove the \
             unused named volumes too",
        ));
    }

    // Volumes that are in use count too, because their containers can be removed at any moment.
    let listed = engine.get(call.version, "/volumes").await?;
    let names = volumes_in(&listed).map(|volume| text(&volume["Name"]).to_owned());
    let protected = protecting_projects(call, names.collect()).await?;

    if !protected.is_empty() {
        prune_one_by_one(call, filters, &protected).await
    } else if is_engine_older {
        let query = serde_urlencoded::to_string([("filters", filters.text_without("all"))]);
        let target = format!("/volumes/prune?{}", query.expect("a pair of strings"));
        engine.ask(call.version, Method::POST, &target, None).await
    } else {
        engine.forward(call.version, request).await
    }
}

fn volumes_in(listing: &Value) -> impl Iterator<Item = &Value> {
    listing["Volumes"].as_array().into_iter().flatten()
}

fn includes_named_volumes(call: &Call, filters: &Filters) -> bool {
    let asks_for_all = !filters.get("all").is_empty() && filters.accepts_flag("all", true);
    call.version < ANONYMOUS_PRUNE_VERSION || asks_for_all
}

/// Does what the engine's prune would do, which cannot leave out volumes by their names.
async fn prune_one_by_one(
    call: &Call,
    filters: Filters,
    protected: &BTreeMap<String, String>,
) -> Result<Response> {
    let filters = filters.only(&["all", "label", "label!"])?;
    let engine = call.engine();
    let usage = engine.get(call.version, "/system/df?type=volume").await?;

    let mut deleted = Vec::new();
    let mut reclaimed_bytes = 0;
    for volume in volumes_in(&usage).filter(|volume| is_prunable(call, &filters, volume)) {
        let name = text(&volume["Name"]);
        if protected.contains_key(name) {
            continue;
        }

        let target = format!("/volumes/{}", escaped(name));
        match engine.json(call.version, Method::DELETE, &target, None).await {
            Ok(_) => {
                deleted.push(name);
                reclaimed_bytes += volume["UsageData"]["Size"].as_u64().unwrap_or_default();
            }
            // The volume is in use again, or gone.
            Err(error) if error.status.is_client_error() => {}
            Err(error) => return Err(error),
        }
    }

    let report = json!({ "VolumesDeleted": deleted, "SpaceReclaimed": reclaimed_bytes });
    Ok(response::value(StatusCode::OK, &report))
}

/// Whether the engine's prune would remove a volume. It spares those of other drivers, and those that mount something.
fn is_prunable(call: &Call, filters: &Filters, volume: &Value) -> bool {
    let has_options = volume["Options"].as_object().is_some_and(|options| !options.is_empty());
    let is_plain = volume["Driver"] == "local" && !has_options;
    let is_unused = volume["UsageData"]["RefCount"] == 0;

    let labels: BTreeMap<String, String> =
        serde_json::from_value(volume["Labels"].clone()).unwrap_or_default();
    let is_of_kind = labels.contains_key(ANONYMOUS_LABEL) || includes_named_volumes(call, filters);
    let is_excluded = !filters.get("label!").is_empty() && filters.has_labels("label!", &labels);

    is_plain && is_unused && is_of_kind && filters.has_labels("label", &labels) && !is_excluded
}
