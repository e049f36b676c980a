//! Promotes canaries.

use protocol::{swarm::PromoteRequest, wire::Service};

use crate::{Client, Error};

impl Client {
    /// Continues the update of a service from its canaries. The leader refuses if the spec has changed since
    /// `service` was read. With `force`, canaries that do not run give way to an ordinary update.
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
