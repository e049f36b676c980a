//! Gives a service the order start-first only once its image is known to declare no volume.
//!
//! A task that starts first has anonymous volumes, which cannot be kept afterwards. So a service with an unknown image
//! begins as stop-first. The later change replaces no task that has reported its image.

use protocol::{
    container_option::KEEP_IMAGE_VOLUMES,
    wire::{ServiceSpec, UpdateConfig, UpdateServiceRequest},
};
use swarm_client::{Client, Error, retry::retry_on_conflict};

use super::logic::DeployedService;

/// The settings for updates and rollbacks that the files ask for.
pub(super) struct DeferredOrder {
    update: Option<UpdateConfig>,
    rollback: Option<UpdateConfig>,
}

impl DeferredOrder {
    pub(super) fn of(spec: &ServiceSpec) -> Self {
        Self { update: spec.update, rollback: spec.rollback }
    }

    /// Writes the settings, unless another client has changed the service since it was read.
    pub(super) async fn apply(
        &self,
        client: &mut Client,
        service: &DeployedService,
    ) -> Result<(), Error> {
        let mut spec =
            ServiceSpec { update: self.update, rollback: self.rollback, ..service.spec.clone() };
        if let Some(container) = spec.container_mut() {
            container.remove_option(KEEP_IMAGE_VOLUMES);
        }

        retry_on_conflict(async || {
            let stored = client.service(&service.id).await?;
            if stored.spec.as_ref() != Some(&service.spec) {
                return Ok(());
            }

            let request = UpdateServiceRequest {
                service_id: stored.id,
                service_version: stored.meta.and_then(|meta| meta.version),
                spec: Some(spec.clone()),
                ..Default::default()
            };
            Box::pin(client.control.update_service(request)).await?;
            Ok(())
        })
        .await
    }
}
