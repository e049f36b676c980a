//! Finds the anonymous volumes and the folders of the containers that Docker Compose has created. Only those containers tell
//! whose they are.

use std::path::Path;

use protocol::{
    compose_container::{CONFIG_HASH_LABEL, ONE_OFF_LABEL, PROJECT_LABEL, SERVICE_KEY_LABEL},
    image_volume::is_generated_name,
    local_volume::is_system_path,
    swarm::{ProjectOrigin, UsedPlace, data_use::Kind},
};
use serde_json::Value;

use super::folder_places::has_files;
use crate::{
    engine::answers::{items, text},
    plan::TASK_LABEL,
};

const FOLDER_LABEL: &str = "com.docker.compose.project.working_dir";
const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// Returns the anonymous volumes and writable paths of a listed container, if that is one of Compose's replicas in a project.
pub(crate) fn of_container(container: &Value, project: &str) -> Vec<UsedPlace> {
    let labels = &container["Labels"];
    let is_of_compose = labels[CONFIG_HASH_LABEL].is_string() && labels[TASK_LABEL].is_null();
    let is_replica = text(&labels[ONE_OFF_LABEL]) == "False";
    if !is_of_compose || !is_replica || text(&labels[PROJECT_LABEL]) != project {
        return Vec::new();
    }

    let created_seconds = container["Created"].as_i64().unwrap_or_default();
    let folder = labels[FOLDER_LABEL].as_str();
    let origin = folder.map(|folder| ProjectOrigin { folder: folder.into(), ..Default::default() });

    let mut places = Vec::new();
    for mount in items(&container["Mounts"]) {
        let Some((kind, location)) = source_of(mount) else { continue };
        if mount["RW"].as_bool() != Some(false) {
            places.push(UsedPlace {
                service: text(&labels[SERVICE_KEY_LABEL]).to_owned(),
                generation: created_seconds.saturating_mul(NANOS_PER_SECOND),
                origin: origin.clone(),
                is_of_compose: true,
                ..UsedPlace::at(kind, text(&mount["Destination"]), location)
            });
        }
    }
    places
}

/// Whether a place is a volume, or a folder with files. This reads the disk.
pub(crate) fn may_have_data(place: &UsedPlace) -> bool {
    let path = Path::new(&place.location);
    !place.is_path() || (path.is_dir() && has_files(path))
}

fn source_of(mount: &Value) -> Option<(Kind, &str)> {
    if text(&mount["Type"]) == "bind" {
        let path = text(&mount["Source"]);
        return (!is_system_path(path)).then_some((Kind::NodePath, path));
    }

    let volume = text(&mount["Name"]);
    is_generated_name(volume).then_some((Kind::Volume, volume))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn container() -> Value {
        json!({
            "Labels": {
                CONFIG_HASH_LABEL: "1",
                ONE_OFF_LABEL: "False",
                PROJECT_LABEL: "shop",
                SERVICE_KEY_LABEL: "db",
            },
            "Mounts": [
                {"Name": "a".repeat(64), "Destination": "/data", "RW": true},
                {"Name": "shop_logs", "Destination": "/logs", "RW": true},
            ],
        })
    }

    #[test]
    fn only_anonymous_volumes_of_the_project_are_found() {
        let places = of_container(&container(), "shop");

        assert_eq!(Vec::from_iter(places.iter().map(|place| place.target.as_str())), ["/data"]);
        assert!(of_container(&container(), "blog").is_empty());
    }

    #[test]
    fn only_writable_paths_are_found() {
        let mut with_paths = container();
        with_paths["Mounts"] = json!([
            {"Type": "bind", "Source": "/srv/shop/data", "Destination": "/data", "RW": true},
            {"Type": "bind", "Source": "/srv/shop/html", "Destination": "/html", "RW": false},
        ]);

        let places = of_container(&with_paths, "shop");

        assert_eq!(Vec::from_iter(places.iter().map(|place| place.target.as_str())), ["/data"]);
        assert!(places.iter().all(UsedPlace::is_path));
    }

    #[test]
    fn runs_and_tasks_are_no_replicas_of_compose() {
        for (label, value) in [(ONE_OFF_LABEL, "True"), (TASK_LABEL, "x7k")] {
            let mut other = container();
            other["Labels"][label] = json!(value);

            assert!(of_container(&other, "shop").is_empty(), "{label}");
        }
    }
}
