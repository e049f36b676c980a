//! Finds the named volumes to which the containers of Docker Compose write. A deployment that renames one would start empty.

use protocol::{
    compose_container::{CONFIG_HASH_LABEL, ONE_OFF_LABEL, PROJECT_LABEL, SERVICE_KEY_LABEL},
    image_volume::is_generated_name,
    swarm::{UsedPlace, data_use::Kind},
};
use serde_json::Value;

use crate::{
    engine::answers::{items, text},
    plan::TASK_LABEL,
};

const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// Returns the writable named volumes of a listed container, if that is one of Compose's replicas in a project.
pub(crate) fn of_container(container: &Value, project: &str) -> Vec<UsedPlace> {
    let labels = &container["Labels"];
    let is_of_compose = labels[CONFIG_HASH_LABEL].is_string() && labels[TASK_LABEL].is_null();
    let is_replica = text(&labels[ONE_OFF_LABEL]) == "False";
    if !is_of_compose || !is_replica || text(&labels[PROJECT_LABEL]) != project {
        return Vec::new();
    }

    let created_seconds = container["Created"].as_i64().unwrap_or_default();
    let mut places = Vec::new();
    for mount in items(&container["Mounts"]).filter(|mount| mount["RW"] == true) {
        let volume = text(&mount["Name"]);
        if !volume.is_empty() && !is_generated_name(volume) {
            places.push(UsedPlace {
                service: text(&labels[SERVICE_KEY_LABEL]).to_owned(),
                generation: created_seconds.saturating_mul(NANOS_PER_SECOND),
                is_of_compose: true,
                ..UsedPlace::at(Kind::Volume, text(&mount["Destination"]), volume)
            });
        }
    }
    places
}
