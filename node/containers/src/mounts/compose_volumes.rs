//! Finds the volumes and the folders of the containers that Docker Compose has created. Only those containers tell
//! whose they are.

use std::{io, path::PathBuf, time::Duration};

use futures_util::future::join_all;
use node_os::blocking::spawn_blocking;
use protocol::{
    compose_container::{CONFIG_HASH_LABEL, ONE_OFF_LABEL, PROJECT_LABEL, SERVICE_KEY_LABEL},
    local_volume::is_system_path,
    swarm::{ProjectOrigin, UsedPlace, data_use::Kind},
};
use serde_json::Value;
use tokio::time::timeout;

use super::{folder_places::FolderFacts, tracked_files::is_all_tracked};
use crate::{
    engine::answers::{items, text},
    plan::TASK_LABEL,
};

const FOLDER_LABEL: &str = "com.docker.compose.project.working_dir";
const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// How long the node waits for a path, which may be on a mount that hangs. The leader waits five seconds for its answer.
const LOOK_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the writable volumes and the paths of a listed container, if that is one of Compose's replicas in a project.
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
        if kind == Kind::NodePath || mount["RW"].as_bool() != Some(false) {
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

/// Returns the volumes among some places, and the paths that may have files which exist nowhere else.
pub(crate) async fn with_data(places: Vec<UsedPlace>) -> Vec<UsedPlace> {
    let verdicts = join_all(places.iter().map(may_have_data)).await;
    places
        .into_iter()
        .zip(verdicts)
        .filter_map(|(place, is_kept)| is_kept.then_some(place))
        .collect()
}

async fn may_have_data(place: &UsedPlace) -> bool {
    !place.is_path() || is_true_or_late(has_data(place), LOOK_TIMEOUT).await
}

async fn is_true_or_late(answer: impl Future<Output = bool>, limit: Duration) -> bool {
    timeout(limit, answer).await.unwrap_or(true)
}

/// Whether a path has files that the repository of its project lacks. A path that this daemon cannot read counts.
async fn has_data(place: &UsedPlace) -> bool {
    let path = PathBuf::from(&place.location);
    let project = PathBuf::from(place.origin.as_ref().map_or("", |origin| &origin.folder));

    let look = move || -> io::Result<Option<(PathBuf, PathBuf)>> {
        if !FolderFacts::of(&path)?.is_some_and(|facts| facts.has_files) {
            return Ok(None);
        }
        Ok(Some((path.canonicalize()?, project.canonicalize()?)))
    };

    match spawn_blocking(look).await {
        Ok(Ok(Some((path, project)))) => !is_all_tracked(&path, &project).await,
        Ok(Ok(None)) => false,
        Ok(Err(_)) | Err(_) => true,
    }
}

fn source_of(mount: &Value) -> Option<(Kind, &str)> {
    if text(&mount["Type"]) == "bind" {
        let path = text(&mount["Source"]);
        return (!is_system_path(path)).then_some((Kind::NodePath, path));
    }

    let volume = text(&mount["Name"]);
    (!volume.is_empty()).then_some((Kind::Volume, volume))
}

#[cfg(test)]
mod tests {
    use std::{fs, future, path::Path, process::Command};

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
                {"Name": "shop_html", "Destination": "/html", "RW": false},
                {"Type": "tmpfs", "Destination": "/cache", "RW": true},
            ],
        })
    }

    #[test]
    fn only_writable_volumes_of_the_project_are_found() {
        let places = of_container(&container(), "shop");

        assert_eq!(
            Vec::from_iter(places.iter().map(|place| place.target.as_str())),
            ["/data", "/logs"]
        );
        assert!(of_container(&container(), "blog").is_empty());
    }

    #[test]
    fn paths_are_found_also_if_they_are_read_only() {
        let mut with_paths = container();
        with_paths["Mounts"] = json!([
            {"Type": "bind", "Source": "/srv/shop/data", "Destination": "/data", "RW": true},
            {"Type": "bind", "Source": "/srv/shop/html", "Destination": "/html", "RW": false},
        ]);

        let places = of_container(&with_paths, "shop");

        assert_eq!(
            Vec::from_iter(places.iter().map(|place| place.target.as_str())),
            ["/data", "/html"]
        );
        assert!(places.iter().all(UsedPlace::is_path));
    }

    #[tokio::test]
    async fn only_files_that_git_lacks_are_data() {
        let project = tempfile::tempdir().unwrap();
        let html = project.path().join("html");
        let page = html.join("index.html");
        let git = |words: &[&str]| {
            assert!(
                Command::new("git")
                    .args(words)
                    .current_dir(&project)
                    .output()
                    .unwrap()
                    .status
                    .success()
            );
        };
        let place_at = |path: &Path| UsedPlace {
            origin: Some(ProjectOrigin {
                folder: project.path().display().to_string(),
                ..Default::default()
            }),
            ..UsedPlace::at(Kind::NodePath, "/data", path.to_str().unwrap())
        };
        fs::create_dir(&html).unwrap();
        assert!(!has_data(&place_at(&html)).await);

        fs::write(&page, "tracked").unwrap();
        assert!(has_data(&place_at(&page)).await);

        fs::write(project.path().join(".gitignore"), "*.db").unwrap();
        git(&["init"]);
        git(&["add", "."]);
        assert!(!has_data(&place_at(&html)).await);

        fs::write(html.join("app.db"), "rows").unwrap();
        assert!(has_data(&place_at(&html)).await);

        fs::write(&page, "written by a task").unwrap();
        assert!(has_data(&place_at(&page)).await);

        git(&["update-index", "--assume-unchanged", "html/index.html"]);
        assert!(has_data(&place_at(&page)).await);

        // A wiki keeps its pages in a repository of its own.
        git(&["init", "html"]);
        git(&["-C", "html", "add", "."]);
        assert!(has_data(&place_at(&html)).await);
    }

    #[tokio::test]
    async fn path_that_hangs_counts_as_data() {
        assert!(is_true_or_late(future::pending(), Duration::ZERO).await);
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
