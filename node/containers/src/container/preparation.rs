//! Prepares a task: makes sure of its image, and creates its container with all that it mounts and joins.

use std::{
    cell::{Cell, RefCell},
    fs::File,
};

use actors_agent::agent::traits::ExecutorError;
use bollard::Docker;
use protocol::cluster_image;

use super::TaskContainer;
use crate::{
    NodeEngine,
    engine::EngineError,
    engine::answers::accepted,
    engine::unfinished_request::CHANGE_TIMEOUT,
    images::is_present,
    mounts::packed_files,
    networks::{EnsuredNetworks, NetworkGuard},
    plan::{ContainerPlan, Routers, payload_mounts},
};

/// What the steps before a start pass on to later ones.
#[derive(Default)]
pub(super) struct PreparationState {
    /// Whether `pull` has succeeded, and the engine has not missed the image since.
    pub(super) is_pulled: Cell<bool>,
    /// The sources of writable bind mounts that did not exist before this container.
    pub(super) new_folders: RefCell<Vec<File>>,
}

impl TaskContainer {
    /// Creates the container and what it needs. Its image is known to declare volumes at `volume_paths`.
    pub(super) async fn prepare_container(
        &self,
        volume_paths: &[String],
    ) -> Result<(), ExecutorError> {
        self.unfinished.finish().await;
        if self.look().await?.is_some() {
            return Err(ExecutorError::AlreadyPrepared);
        }

        let routers = self.overlays().routers(None).await?;
        let plan = self.plan(&routers).await?;
        let create = || Box::pin(self.run_creation_steps(plan.clone(), &routers, volume_paths));

        // The previous task has stopped, so nothing waits for the registry again, unless the image is gone.
        if self.preparation.is_pulled.get() {
            let created = create().await;
            let is_image_gone = match &created {
                Ok(()) | Err(ExecutorError::AlreadyPrepared) => false,
                Err(_) => {
                    !self.preparation.is_pulled.get()
                        || is_present(&self.node.engine, &plan.image).await == Ok(false)
                }
            };
            if !is_image_gone {
                return created;
            }
            self.preparation.is_pulled.set(false);
        }

        self.node.images.ensure(&plan.image, &plan.registry_auth).await?;
        create().await
    }

    /// Creates the volumes that have a driver configuration.
    pub(super) async fn create_volumes(&self, plan: &ContainerPlan) -> Result<(), ExecutorError> {
        for volume in plan.volumes.clone() {
            let create =
                |docker: Docker| async move { accepted(docker.create_volume(volume).await) };
            self.node.engine.call(CHANGE_TIMEOUT, create).await?;
        }
        Ok(())
    }

    /// Creates the networks of a plan, keeps them while the guard lives, and decides on the gateway bridge.
    /// If `may_lose_ingress`, a container whose
    /// ingress network cannot be created gets a plan without it.
    pub(super) async fn ensure_networks(
        &self,
        plan: &mut ContainerPlan,
        may_lose_ingress: bool,
    ) -> Result<EnsuredNetworks, ExecutorError> {
        let NodeEngine { config, engine, networks, .. } = &*self.node;

        let project = &self.task.facts().project;
        if plan.has_mac_address() && self.observation.last.borrow().is_some() {
            let names = plan.initial_endpoints().map(|(name, _)| name.clone());
            networks.hold(&self.task.id, names.collect());
        }

        let ensured = match networks.ensure(engine, &config.node_id, project, &plan.networks).await
        {
            // The engine may have another network with the name or the subnet of the ingress network.
            Err(ExecutorError::Failed(error))
                if may_lose_ingress && self.overlays().gives_up_ingress(&error) =>
            {
                *plan = self.plan(&Routers::new()).await?;
                networks.ensure(engine, &config.node_id, project, &plan.networks).await?
            }
            ensured => ensured?,
        };

        plan.set_gateway(ensured.needed_gateway(plan.gateway_use));
        Ok(ensured)
    }

    /// Creates the container, and decides what a failure means.
    pub(super) async fn create_container(
        &self,
        plan: &ContainerPlan,
        networks: Option<NetworkGuard>,
    ) -> Result<(), ExecutorError> {
        let created = self.send_create(plan, networks).await;
        if created.as_ref().is_err_and(EngineError::is_not_found) {
            // Another task may pull the image again before anyone looks for it.
            self.preparation.is_pulled.set(false);
        }

        match created {
            // An image of the cluster leaves the engine with its last task, which may have been
            // removed since the pull. The next attempt fetches the image again.
            Err(error) if error.is_not_found() && plan.image.starts_with(cluster_image::PREFIX) => {
                Err(ExecutorError::Temporary(error.to_string()))
            }
            Err(error) if error.is_conflict() => self.explain_conflict(&plan.name, &error).await,
            created => Ok(created?),
        }
    }

    /// Adds the mounts of the files that this daemon writes for the container: its secrets and
    /// configs, `resolv.conf` and `hosts`.
    pub(super) async fn mount_own_files(
        &self,
        plan: &mut ContainerPlan,
    ) -> Result<(), ExecutorError> {
        let folder = self.payload_folder();
        let mut mounts = payload_mounts(&folder, &plan.payloads);
        packed_files::redirect(&self.task, &mut mounts);
        mounts.extend(self.name_file_mounts(plan).await?);

        if mounts.is_empty() {
            return Ok(());
        }
        self.confinement().await?.mount_files(&mut plan.body, mounts)
    }
}
