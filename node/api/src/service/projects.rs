//! `swarm.v1.Projects`: returns the stored commands of Compose projects, says which volumes they protect, and asks the nodes about
//! their images and tasks.

use std::time::Duration;

use actors_manager::{
    control::Error,
    project_commands::logic::submit::{find, stored_version},
    stacks::logic::data_record::protecting_projects,
};
use actors_state::store::Store;
use protocol::{
    image_volume::{PATHS_MAX, is_usable_path},
    remedy,
    swarm::{
        FindImagesRequest, FindImagesResponse, FindProtectedVolumesRequest,
        FindProtectedVolumesResponse, GetCommandRequest, ImagePull, LocateImageRequest,
        LocateImageResponse, PlacedTasks, ProjectCommand, PullImageRequest, project_command::State,
        projects_server::Projects,
    },
};
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use super::{
    access::{caller, reach},
    advisor::run_blocking,
    control::checked,
    local_volumes::LocalVolumeService,
};

/// How many images and tasks one request can ask the nodes about.
const IMAGES_MAX: usize = 256;
const TASKS_MAX: usize = 10_000;

const IMAGE_NAME_BYTES_MAX: usize = 1024;
const CREDENTIAL_BYTES_MAX: usize = 64 * 1024;

/// How long `GetCommand` waits for the end of a running command, which its caller then learns without delay.
const COMMAND_END_TIMEOUT: Duration = Duration::from_millis(250);

fn check_count(count: usize, limit: usize, noun: &str) -> Result<(), Status> {
    if count > limit {
        return Err(Status::invalid_argument(format!("ask for at most {limit} {noun} at once")));
    }
    Ok(())
}

pub(super) fn unknown_command(project: &str) -> Error {
    Error::NotFound(format!(
        "the leader no longer knows the command: {} shows its outcome",
        remedy::project_tasks(project)
    ))
}

/// Waits until a command has ended, or is gone. Each of its steps changes the store, but few write the command.
async fn await_end(store: &Store, project: &str, id: &str) {
    let mut running_version = None;
    loop {
        let view = store.view();
        let Some(version) = stored_version(&view, project, id) else { return };

        let is_running = running_version == Some(version)
            || find(&view, project, id).is_some_and(|command| command.state() == State::Running);
        if !is_running {
            return;
        }

        running_version = Some(version);
        store.watch_cache().changed(view.index()).await;
    }
}

#[tonic::async_trait]
impl Projects for LocalVolumeService {
    async fn get_command(
        &self,
        request: Request<GetCommandRequest>,
    ) -> Result<Response<ProjectCommand>, Status> {
        let GetCommandRequest { project, id } = request.into_inner();
        timeout(COMMAND_END_TIMEOUT, await_end(&self.control.store(), &project, &id)).await.ok();

        let stored = find(&self.control.read().await?, &project, &id);

        checked(stored.ok_or_else(|| unknown_command(&project))).map(Response::new)
    }

    async fn find_images(
        &self,
        request: Request<FindImagesRequest>,
    ) -> Result<Response<FindImagesResponse>, Status> {
        let caller = caller(&request)?;
        let FindImagesRequest { names } = request.into_inner();
        check_count(names.len(), IMAGES_MAX, "images")?;
        for name in &names {
            check_count(name.len(), IMAGE_NAME_BYTES_MAX, "bytes of one name")?;
        }

        let view = self.control.read().await?;
        // The nodes also have the images of other projects.
        let reach = reach(&view, Some(&caller));
        let (usable, hidden): (Vec<_>, Vec<_>) = names
            .into_iter()
            .partition(|name| reach.as_ref().is_none_or(|reach| reach.may_use_repository(name)));

        let mut absent_names = self.node_calls().find_absent_images(&view, usable).await;
        absent_names.extend(hidden);
        Ok(Response::new(FindImagesResponse { absent_names }))
    }

    async fn locate_image(
        &self,
        request: Request<LocateImageRequest>,
    ) -> Result<Response<LocateImageResponse>, Status> {
        let LocateImageRequest { spec, mut probed_paths } = request.into_inner();
        probed_paths.retain(|path| is_usable_path(path));
        probed_paths.truncate(PATHS_MAX);

        let spec = spec.unwrap_or_default();
        let name_bytes = spec.container().map_or(0, |container| container.image.len());
        check_count(name_bytes, IMAGE_NAME_BYTES_MAX, "bytes of one name")?;

        let view = self.control.read().await?;
        Ok(Response::new(self.node_calls().locate_image(&view, &spec, probed_paths).await))
    }

    async fn pull_image(
        &self,
        request: Request<PullImageRequest>,
    ) -> Result<Response<ImagePull>, Status> {
        let PullImageRequest { node_id, image } = request.into_inner();
        let image = image.unwrap_or_default();
        check_count(image.name.len(), IMAGE_NAME_BYTES_MAX, "bytes of one name")?;
        check_count(image.registry_auth.len(), CREDENTIAL_BYTES_MAX, "bytes of credentials")?;

        let view = self.control.read().await?;
        let node = node_id.as_str().into();
        Ok(Response::new(self.node_calls().pull_image(&view, &node, image).await))
    }

    async fn find_remnants(
        &self,
        request: Request<PlacedTasks>,
    ) -> Result<Response<PlacedTasks>, Status> {
        let PlacedTasks { tasks } = request.into_inner();
        check_count(tasks.len(), TASKS_MAX, "tasks")?;

        let view = self.control.read().await?;
        let tasks = self.node_calls().find_remnants(&view, tasks).await;
        Ok(Response::new(PlacedTasks { tasks }))
    }

    async fn find_protected_volumes(
        &self,
        request: Request<FindProtectedVolumesRequest>,
    ) -> Result<Response<FindProtectedVolumesResponse>, Status> {
        let view = self.control.read().await?;

        run_blocking(move || {
            let mut projects = protecting_projects(&view, &request.get_ref().names);
            if let Some(reach) = reach(&view, request.extensions().get()) {
                projects.retain(|volume, _| reach.may_use_volume(volume));
                for project in projects.values_mut().filter(|project| !reach.has_project(project)) {
                    "(of another operator)".clone_into(project);
                }
            }
            Ok(FindProtectedVolumesResponse { projects })
        })
        .await
    }
}
