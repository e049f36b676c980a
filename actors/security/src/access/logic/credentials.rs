//! Keeps stored registry credentials from deployers. A deployer reads a stand-in, and a spec that it sends back with that
//! stand-in gets the stored credentials again.

use std::sync::Arc;

use actors_state::{api::Error, store::View};
use logins::registry_of;
use prost::Message;
use protocol::{
    image::{CREDENTIALS_STAND_IN as STAND_IN, ImageReference},
    objects::Service,
    rpc::Rpc,
    swarm::{self, change_request::Change},
    wire::{self, ServiceSpec},
};

use super::{
    deployer::decode,
    projects::{Reach, all_specs},
};

/// The message that has the credentials, and nothing else.
pub(super) const MESSAGE: &str = "docker.swarmkit.v1.ContainerSpec.PullOptions";

pub(super) fn hide(credentials: &str) -> String {
    if credentials.is_empty() { String::new() } else { STAND_IN.to_owned() }
}

/// Finds the credentials for which a stand-in stands.
struct StoredCredentials<'a> {
    view: &'a View,
    reach: Option<&'a Reach>,
}

impl StoredCredentials<'_> {
    /// Returns stored credentials for the registry of an image: those of the service with that name, or else those that any
    /// service has for the same repository, or else for another one.
    fn find(&self, service: Option<&str>, image: &str) -> Option<&str> {
        // A limited operator could otherwise use them for the images of other projects.
        if self.reach.is_some_and(|reach| !reach.may_use_repository(image)) {
            return None;
        }

        let is_reachable = |service: &&Arc<Service>| {
            self.reach.is_none_or(|reach| reach.owns_service(&service.spec))
        };
        let named = service.and_then(|name| self.view.service_named(name)).filter(is_reachable);

        best_credentials(named.into_iter(), image)
            .or_else(|| best_credentials(self.view.services().filter(is_reachable), image))
    }

    /// Replaces a stand-in. Without stored credentials, it becomes empty.
    fn restore(&self, service: Option<&str>, image: &str, credentials: &mut String) {
        if credentials == STAND_IN {
            self.find(service, image).unwrap_or_default().clone_into(credentials);
        }
    }

    fn restore_in_spec(&self, spec: &mut Option<ServiceSpec>) {
        let Some(spec) = spec else { return };
        let service = spec.name().to_owned();
        let Some(container) = spec.container_mut() else { return };
        let Some(options) =
            container.pull_options.as_mut().filter(|options| options.registry_auth == STAND_IN)
        else {
            return;
        };

        self.restore(Some(&service), &container.image, &mut options.registry_auth);
        container.pull_options.take_if(|options| options.registry_auth.is_empty());
    }

    fn restore_in_change(&self, request: &mut swarm::ChangeRequest) {
        let Some(Change::Deployment(deployment)) = &mut request.change else { return };

        let planned = deployment.project.iter_mut().flat_map(|project| {
            project.services.iter_mut().chain(&mut project.unselected_services)
        });
        let finished = deployment.finished.iter_mut().flat_map(|finished| &mut finished.services);
        for service in planned.chain(finished) {
            self.restore_in_spec(&mut service.spec);
        }
    }
}

/// Returns the credentials that services have or had for the registry of an image, preferably for its repository.
fn best_credentials<'v>(
    services: impl Iterator<Item = &'v Arc<Service>>,
    image: &str,
) -> Option<&'v str> {
    let specs = services.flat_map(|service| all_specs(service));
    let containers = specs
        .filter_map(ServiceSpec::container)
        .filter(|stored| registry_of(&stored.image) == registry_of(image));
    let logins = containers
        .filter_map(|stored| Some((&stored.image, &stored.pull_options.as_ref()?.registry_auth)));

    let is_other_repository =
        |stored: &str| ImageReference::of(stored).name != ImageReference::of(image).name;
    let (_, credentials) = logins
        .filter(|(_, credentials)| !credentials.is_empty())
        .min_by_key(|(stored, _)| is_other_repository(stored))?;
    Some(credentials)
}

/// Returns a message of a deployer with the stored credentials in place of its stand-ins; `None` if it has none. `reach` is
/// that of a limited operator.
pub fn restore(
    rpc: &Rpc,
    message: &[u8],
    view: &View,
    reach: Option<&Reach>,
) -> Result<Option<Vec<u8>>, Error> {
    if !message.windows(STAND_IN.len()).any(|part| part == STAND_IN.as_bytes()) {
        return Ok(None);
    }

    let stored = StoredCredentials { view, reach };
    match rpc.path {
        "/docker.swarmkit.v1.Control/CreateService" => {
            edit(message, |request: &mut wire::CreateServiceRequest| {
                stored.restore_in_spec(&mut request.spec)
            })
        }
        "/docker.swarmkit.v1.Control/UpdateService" => {
            edit(message, |request: &mut wire::UpdateServiceRequest| {
                stored.restore_in_spec(&mut request.spec)
            })
        }
        "/swarm.v1.Advisor/Plan" => edit(message, |request: &mut swarm::PlanRequest| {
            stored.restore_in_spec(&mut request.spec)
        }),
        "/swarm.v1.Changes/Plan" | "/swarm.v1.Changes/Submit" => {
            edit(message, |request| stored.restore_in_change(request))
        }
        "/swarm.v1.Updates/StartRun" => edit(message, |request: &mut swarm::StartRunRequest| {
            if let Some(options) = &mut request.options {
                stored.restore_in_spec(&mut options.spec);
            }
        }),
        "/swarm.v1.Projects/PullImage" => edit(message, |request: &mut swarm::PullImageRequest| {
            if let Some(image) = &mut request.image {
                stored.restore(None, &image.name, &mut image.registry_auth);
            }
        }),
        "/swarm.v1.Images/GetDistribution" => {
            edit(message, |request: &mut swarm::GetDistributionRequest| {
                stored.restore(None, &request.image, &mut request.registry_auth);
            })
        }
        _ => Ok(None),
    }
}

fn edit<M: Message + Default>(
    message: &[u8],
    change: impl FnOnce(&mut M),
) -> Result<Option<Vec<u8>>, Error> {
    let mut request = decode(message)?;
    change(&mut request);

    Ok(Some(request.encode_to_vec()))
}
