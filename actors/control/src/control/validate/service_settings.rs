//! Checks of the settings of a service that SwarmKit does not have.

use std::{cell::LazyCell, collections::BTreeSet, slice};

use actors_sessions::ingress::logic::http::{
    PEM_BYTES_MAX, newest_secrets, password_file, secret_pem,
};
use actors_state::store::View;
use protocol::{
    cluster_image,
    container_option::PortAddress,
    http::{passwords::check_file, read_routes},
    image::is_host,
    swarm::{HttpRoute, Sticky},
    wire::{ContainerSpec, ServiceSpec, port_config::PublishMode, service_spec::Mode},
};

use crate::control::Error;

/// How many different target ports the routes of one service can have.
const TARGETS_MAX: usize = 32;

/// Runs the checks of settings that do not need the store.
pub(super) fn check(spec: &ServiceSpec) -> Result<(), Error> {
    check_data_settings(spec)?;
    if let Some(container) = spec.container() {
        check_cluster_image(&container.image)?;
        check_options(spec, container)?;
        check_port_addresses(spec, container)?;
    }
    check_routes(spec)
}

/// Checks that each secret of the routes holds a certificate or an htpasswd file. Secrets that the stored service already uses are
/// exempt, so that a bad new version of such a secret does not block other changes to the service.
pub(super) fn check_certificates(view: &View, spec: &ServiceSpec) -> Result<(), Error> {
    let stored = view.service_named(spec.name());
    let stored_routes = stored.map(|service| service.spec.http.as_slice()).unwrap_or_default();
    let secrets = LazyCell::new(|| newest_secrets(view));

    for name in spec.http.iter().filter_map(HttpRoute::secret) {
        if stored_routes.iter().any(|route| route.secret() == Some(name)) {
            continue;
        }

        let flaw = match secrets.get(name).copied().map(secret_pem) {
            Some(Ok(_)) => continue,
            Some(Err(flaw)) => flaw.to_string(),
            None => "does not exist".to_owned(),
        };
        return Err(Error::invalid(format!(
            "tls needs a secret {name} with a certificate chain and its private key in PEM, \
             of at most {} KiB, but that secret {flaw}",
            PEM_BYTES_MAX / 1024
        )));
    }

    for name in spec.http.iter().filter_map(HttpRoute::password_secret) {
        let was_named = stored_routes.iter().any(|route| route.password_secret() == Some(name));
        let file = password_file(secrets.get(name).copied());
        if let Err(why) = file.and_then(|text| check_file(text.as_bytes()))
            && !was_named
        {
            return Err(Error::invalid(format!("the secret {name} for auth {why}")));
        }
    }
    Ok(())
}

/// Refuses `sticky` and `singleton` where the mode or the order of updates contradicts them.
fn check_data_settings(spec: &ServiceSpec) -> Result<(), Error> {
    let Some(task) = &spec.task else { return Ok(()) };

    let is_global = matches!(spec.mode, Some(Mode::Global(_) | Mode::GlobalJob(_)));
    let has_data_setting = task.is_singleton() || task.sticky() != Sticky::Default;
    if is_global && has_data_setting {
        return Err(Error::invalid(
            "sticky and singleton have no effect on global tasks, which never change their node: \
             remove the setting",
        ));
    }

    if task.is_singleton() && spec.has_start_first_order() {
        return Err(Error::invalid(
            "a singleton cannot start before its old task has stopped: use the order stop-first \
             for updates and rollbacks",
        ));
    }
    Ok(())
}

/// Refuses an image name that begins with `swarm.invalid/`, as the cluster's own images do, but does not continue with
/// a valid `NAME[:TAG][@DIGEST]`.
fn check_cluster_image(image: &str) -> Result<(), Error> {
    if image.starts_with(cluster_image::PREFIX) && cluster_image::reference(image).is_none() {
        return Err(Error::invalid(
            "invalid name of an image of the cluster: use a name of `swarmctl image ls`, with :TAG \
             or @DIGEST",
        ));
    }
    Ok(())
}

/// Checks that the container options are valid, and refuses them for a plain process (the image `host`). Also refuses
/// start-first updates if the volumes that the image declares pass from task to task, because both tasks would use
/// them.
fn check_options(spec: &ServiceSpec, container: &ContainerSpec) -> Result<(), Error> {
    if container.instructions().keeps_image_volumes() && spec.has_start_first_order() {
        return Err(Error::invalid(
            "with start-first, two tasks would have the volumes of the image open: set the order \
             in the compose file",
        ));
    }

    for checked in container.checked_options() {
        let option = checked.map_err(Error::invalid)?;
        if is_host(&container.image) {
            return Err(Error::invalid(format!(
                "a process cannot have the option {}: remove it, or name an image",
                option.name
            )));
        }
    }
    Ok(())
}

/// Checks that each port which is limited to an address is in host mode. In ingress mode it would
/// be open on all nodes.
fn check_port_addresses(spec: &ServiceSpec, container: &ContainerSpec) -> Result<(), Error> {
    for limit in container.instructions().port_addresses() {
        let mut host_ports =
            spec.ports().iter().filter(|port| port.publish_mode() == PublishMode::Host);
        if !host_ports.any(|port| limit.is_for(port)) {
            let PortAddress { port, address, .. } = limit;
            return Err(Error::invalid(format!(
                "port {port:.32} is limited to {address}, so it must stay in host mode: change it \
                 in the compose file, or remove port-address with --container-options"
            )));
        }
    }
    Ok(())
}

/// Checks the HTTP routes of a spec, without regard to other services.
fn check_routes(spec: &ServiceSpec) -> Result<(), Error> {
    if spec.is_job() && !spec.http.is_empty() {
        return Err(Error::invalid(
            "a job cannot have HTTP routes: use a replicated or global service",
        ));
    }

    let targets: BTreeSet<_> = spec.http.iter().map(|route| route.target).collect();
    if targets.len() > TARGETS_MAX {
        return Err(Error::invalid(format!(
            "the HTTP routes of a service can have at most {TARGETS_MAX} target ports"
        )));
    }

    spec.http.iter().try_for_each(check_route)
}

/// Checks a route by printing it and reading it back, because the parser has all rules for routes.
fn check_route(route: &HttpRoute) -> Result<(), Error> {
    let read_back = read_routes(&route.to_string())
        .map_err(|why| Error::invalid(format!("an HTTP route {why}")))?;

    if read_back != slice::from_ref(route) {
        return Err(Error::invalid(format!(
            "an HTTP route is not in its canonical form: write {}",
            read_back[0]
        )));
    }
    Ok(())
}
