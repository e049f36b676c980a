//! Promotes canaries.
//!
//! Canaries are tasks with the new spec that run beside the old tasks. No old task is replaced until their promotion.

use protocol::{swarm::PromoteRequest, wire::Service};

use crate::{Client, Error};

impl Client {
    /// Promotes the canaries of a service, so that the update replaces the remaining tasks. The leader refuses if
    /// the spec has changed since `service` was read. With `force`, the update goes on even if the canaries do not
    /// run.
    pub async fn promote(&mut self, service: &Service, force: bool) -> Result<(), Error> {
        let request = PromoteRequest {
            service_id: service.id.clone(),
            force,
            spec_version: service.spec_version.unwrap_or_default().index,
        };

        self.updates.promote(request).await.map_err(|status| Error::of_call("canaries", status))?;
        Ok(())
    }
}
