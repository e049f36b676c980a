//! Creates, updates, rolls back and removes services: see `docs/internals/design/control.md`.

use std::sync::Arc;

use actors_loops::orchestrator::{
    runs::follow_schedule,
    task::{is_job, job_iteration},
    updater::{
        amends_update, continues_update, follow_canary_spec, follow_stable_spec, next_iteration,
        rollback_target, with_proven_spec,
    },
};
use actors_placement::{former_addresses, project_specs, spec::history_up_to};
use actors_state::store::{Transaction, View};
use prost_types::Timestamp;
use protocol::{
    id::{ConfigId, SecretId, ServiceId},
    objects::{Kind, List, Meta, Network, Service},
    settings::SERVICE,
    swarm::update_reason,
    wire::{
        self, JobStatus, PortConfig, ServiceSpec, UpdateStatus, Version, port_config::PublishMode,
        service_spec::Mode, update_status::UpdateState,
    },
};

use super::{
    docker_managers::check_settings, http, readonly_devices, restart_counters, updates, workloads,
};
use crate::control::{Error, validate::ValidService};

/// Returns a service by its id.
pub fn get<'a>(view: &'a View, id: &str) -> Result<&'a Arc<Service>, Error> {
    if id.is_empty() {
        return Err(Error::incomplete());
    }
    view.service(&ServiceId::from(id)).ok_or_else(|| Error::not_found("service", id))
}

/// The service as responses show it: without its history and its stable spec, which would make every
/// list long.
pub fn to_response(service: &Service) -> wire::Service {
    service.to_wire_without_history()
}

/// Creates a service under a new id.
pub fn create(
    transaction: &mut Transaction,
    id: ServiceId,
    valid: &ValidService,
    now: Timestamp,
) -> Result<(), Error> {
    let spec = valid.spec();
    check_attachments(transaction, spec)?;
    check_ports(transaction, &id, spec)?;
    check_ingress(transaction, spec)?;
    check_settings(transaction, SERVICE, None, spec)?;
    http::check_service(transaction, None, spec)?;
    check_references(transaction, spec)?;
    readonly_devices::check(transaction, spec)?;
    let name = valid.name();
    if transaction.service_named(name).is_some() {
        return Err(Error::AlreadyExists(format!(
            "name conflicts with an existing object: service {name} already exists"
        )));
    }

    let mut service = Service {
        id,
        meta: Meta::default(),
        // An autoscaled service starts with a number of replicas within its range.
        spec: workloads::with_kept_replicas(spec, spec),
        spec_version: Some(0),
        previous_spec: None,
        previous_spec_version: None,
        endpoint: None,
        update_status: None,
        job_status: None,
        pending_delete: false,
        allocation_error: "".into(),
        update_iteration: 0,
        history: List::default(),
        stable: None,
    };
    workloads::check(transaction, &service)?;

    follow_schedule(None, &mut service, now.seconds);
    if is_job(&service) {
        service.job_status = Some(JobStatus { job_iteration: None, last_execution: Some(now) });
    }
    Ok(transaction.create(service)?)
}

/// The spec that an update stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpdateKind {
    /// The spec in the request.
    Update,
    /// The spec in the request, which completes the present one. A rollback passes over both.
    Completion,
    /// The spec in the request. If its counter of forced updates is higher, that is for a restart, which the caller records.
    Restart,
    /// The previous spec. The one in the request is checked and then ignored.
    Rollback,
}

/// Replaces the spec of a service that was read at `version`.
pub fn update(
    transaction: &mut Transaction,
    id: &str,
    version: u64,
    valid: &ValidService,
    direction: UpdateKind,
    now: Timestamp,
) -> Result<(), Error> {
    check_attachments(transaction, valid.spec())?;
    let stored = with_proven_spec(transaction, get(transaction, id)?, now);
    workloads::check_not_one_off(&stored)?;
    let requested = workloads::with_kept_replicas(&stored.spec, valid.spec());
    check_change(transaction, &stored, &requested)?;

    let mut service = match direction {
        UpdateKind::Update | UpdateKind::Restart => {
            with_new_spec(transaction, &stored, requested, version)?
        }
        UpdateKind::Completion => Service {
            previous_spec: stored.previous_spec.clone(),
            previous_spec_version: stored.previous_spec_version,
            ..with_new_spec(transaction, &stored, requested, version)?
        },
        UpdateKind::Rollback => with_earlier_spec(transaction, &stored, version, now)?,
    };

    // These checks need the resulting spec, which after a rollback is not the requested one.
    check_settings(transaction, SERVICE, Some(&stored.spec), &service.spec)?;
    http::check_service(transaction, Some(&stored.spec), &service.spec)?;
    workloads::check(transaction, &service)?;

    // Adapt the state that depends on the spec: the next run, the last spec known to work, and the trial of canaries.
    follow_schedule(Some(&stored), &mut service, now.seconds);
    follow_stable_spec(transaction, &stored, &mut service);
    follow_canary_spec(&stored, &mut service, valid.is_restored, now);
    workloads::check_trial(&stored, &service)?;
    if direction != UpdateKind::Restart {
        restart_counters::forget_if_reused(transaction, &stored, &service)?;
    }

    let specs_max = updates::specs_max(transaction);
    service.history = history_up_to(specs_max, &stored, &service, now);

    // An update runs a job again, unless its schedule decides when it runs.
    let keeps_runs = stored.runs().is_some() && service.runs().is_some();
    if is_job(&service) && !keeps_runs {
        let index = job_iteration(&service).saturating_add(1);
        service.job_status =
            Some(JobStatus { job_iteration: Some(Version { index }), last_execution: Some(now) });
    }
    Ok(transaction.update(service)?)
}

/// Checks that a stored service can get the spec of a request.
fn check_change(view: &View, stored: &Service, new: &ServiceSpec) -> Result<(), Error> {
    let old = &stored.spec;
    if old.endpoint != new.endpoint {
        check_ports(view, &stored.id, new)?;
    }
    check_networks(old, new)?;
    check_references(view, new)?;
    workloads::check_new_schedule(view, stored, new)?;

    if kind_of(old) != kind_of(new) {
        return Err(Error::Unimplemented("service mode change is not allowed".to_owned()));
    }
    if stored.name() != new.name() {
        return Err(Error::Unimplemented("renaming services is not supported".to_owned()));
    }
    Ok(())
}

/// Returns the service with a new spec, and with the previous spec to which a rollback returns. `version` is the
/// version at which the client has read the service; it also becomes the version of the new spec.
fn with_new_spec(
    view: &View,
    stored: &Service,
    new: Arc<ServiceSpec>,
    version: u64,
) -> Result<Service, Error> {
    if stored.spec.task != new.task {
        readonly_devices::check(view, &new)?;
    }

    let mut service = stored.clone();
    service.meta.version = version;
    // A new update begins, unless the new spec only adjusts an unfinished update, as scaling does.
    if !continues_update(stored, &new) {
        service.update_iteration = next_iteration(&service);
        service.update_status = None;
    }

    // The replaced spec normally becomes the target of rollbacks. It does not if it is unproven: the new spec only
    // amends its unfinished update, or only canaries have run it.
    let has_canaries = stored.is_on_trial();
    let keeps_previous_spec = amends_update(stored, &new) || has_canaries;
    if !keeps_previous_spec {
        service.previous_spec = Some(service.spec);
        service.previous_spec_version = service.spec_version;
    } else if (stored.spec.mode != new.mode || stored.spec.is_stopped() != new.is_stopped())
        && let Some(previous) = &mut service.previous_spec
    {
        // The previous spec gets the new number of replicas too, so that a rollback does not undo the scaling.
        Arc::make_mut(previous).follow_stop_of(&new);
        Arc::make_mut(previous).mode = new.mode;
    }

    service.spec = new;
    service.spec_version = Some(version);
    Ok(service)
}

/// Returns the service after a manual rollback: with its previous spec or, if canaries are running, with its *stable*
/// spec, which the old tasks beside them have.
fn with_earlier_spec(
    view: &View,
    stored: &Service,
    version: u64,
    now: Timestamp,
) -> Result<Service, Error> {
    let mut service = stored.clone();
    service.meta.version = version;
    service.update_iteration = next_iteration(&service);

    let has_canaries = stored.is_on_trial();
    // `roll_back` swaps the spec with the previous spec, so the stable spec is put in that place first.
    if has_canaries && let Some((stable_version, stable)) = rollback_target(stored) {
        service.previous_spec = Some(stable.into());
        service.previous_spec_version = Some(stable_version);
    }
    roll_back(&mut service, now)?;
    if has_canaries {
        // A second rollback must not lead to the spec that only the canaries have had.
        service.previous_spec = None;
        service.previous_spec_version = None;
    }

    service.spec = workloads::with_kept_replicas(&stored.spec, &service.spec);
    project_specs::restore(view, Some(stored), Arc::make_mut(&mut service.spec));

    // What the previous spec refers to may have been removed since.
    check_references(view, &service.spec)?;
    Ok(service)
}

fn roll_back(service: &mut Service, now: Timestamp) -> Result<(), Error> {
    let Some(previous) = service.previous_spec.take() else {
        let id = &service.id;
        let text = format!("service {id} does not have a previous spec");
        return Err(Error::FailedPrecondition(text));
    };
    service.previous_spec = Some(std::mem::replace(&mut service.spec, previous));
    std::mem::swap(&mut service.spec_version, &mut service.previous_spec_version);

    let reason = update_reason::Kind::RollbackRequested.into();
    let status = UpdateStatus::new(UpdateState::RollbackStarted, reason, Some(now));
    // A job begins another iteration instead, and nothing would ever complete a rollback.
    service.update_status = (!is_job(service)).then_some(status);
    Ok(())
}

/// Removes a service at once. The orchestrator stops its tasks afterwards.
pub fn remove(transaction: &mut Transaction, id: &str) -> Result<(), Error> {
    let service = Service::clone(get(transaction, id)?);
    former_addresses::remember(transaction, &service)?;
    Ok(transaction.remove(Kind::Service, ServiceId::from(id).as_id())?)
}

fn kind_of(spec: &ServiceSpec) -> Option<std::mem::Discriminant<Mode>> {
    spec.mode.as_ref().map(std::mem::discriminant)
}

/// Rejects a change of the deprecated `networks` field if the networks of the task spec stay the same.
#[expect(deprecated, reason = "the field of old clients")]
fn check_networks(old: &ServiceSpec, new: &ServiceSpec) -> Result<(), Error> {
    let of_tasks = |spec: &ServiceSpec| spec.task.clone().unwrap_or_default().networks;
    if old.networks != new.networks && of_tasks(old) == of_tasks(new) {
        let text = "networks must be migrated to TaskSpec before being changed";
        return Err(Error::Unimplemented(text.to_owned()));
    }
    Ok(())
}

/// Checks that every secret and config exists under the ID and the name in its reference.
fn check_references(view: &View, spec: &ServiceSpec) -> Result<(), Error> {
    let Some(container) = spec.container() else { return Ok(()) };
    let secrets = container.secrets.iter().filter(|reference| {
        let secret = view.secret(&SecretId::from(&*reference.secret_id));
        secret.is_none_or(|secret| secret.name() != reference.secret_name)
    });
    missing("secret", secrets.map(|reference| &*reference.secret_name).collect())?;
    let configs = container.configs.iter().filter(|reference| {
        let config = view.config(&ConfigId::from(&*reference.config_id));
        config.is_none_or(|config| config.name() != reference.config_name)
    });
    missing("config", configs.map(|reference| &*reference.config_name).collect())
}

fn missing(kind: &str, names: Vec<&str>) -> Result<(), Error> {
    match names.len() {
        0 => Ok(()),
        1 => Err(Error::invalid(format!("{kind} not found: {}", names[0]))),
        _ => Err(Error::invalid(format!("{kind}s not found: {}", names.join(", ")))),
    }
}

/// Checks that no other service uses the published ports. Only host ports can be shared.
fn check_ports(view: &View, id: &ServiceId, spec: &ServiceSpec) -> Result<(), Error> {
    let wanted: Vec<_> = spec.ports().iter().filter(|port| port.published_port != 0).collect();
    if wanted.is_empty() {
        // Most services publish no port and need no comparison with all others.
        return Ok(());
    }
    for other in view.services().filter(|other| other.id != *id) {
        let allocated = other.endpoint.as_ref().map_or(&[][..], |endpoint| &endpoint.ports);
        for taken in other.spec.ports().iter().chain(allocated) {
            let conflict = wanted.iter().find(|port| {
                (port.published_port, port.protocol) == (taken.published_port, taken.protocol)
                    && (is_ingress(port) || is_ingress(taken))
            });
            if let Some(port) = conflict {
                let how =
                    if is_ingress(taken) { "an ingress port" } else { "a host-published port" };
                return Err(Error::invalid(format!(
                    "port '{}' is already in use by service '{}' ({}) as {how}",
                    port.published_port,
                    other.name(),
                    other.id
                )));
            }
        }
    }
    Ok(())
}

fn is_ingress(port: &PortConfig) -> bool {
    port.publish_mode == PublishMode::Ingress as i32
}

/// Returns the ingress network, which publishes ports on every node, if the cluster has one.
pub(super) fn ingress_network(view: &View) -> Option<&Arc<Network>> {
    view.networks().find(|network| network.body.is_ingress())
}

/// Whether a service needs the ingress network: for a port, or so that HTTP proxies reach it.
pub(super) fn publishes_ingress(spec: &ServiceSpec) -> bool {
    spec.ports().iter().any(is_ingress)
        || spec.task.as_ref().is_some_and(|task| task.is_proxied_container())
}

fn check_ingress(view: &View, spec: &ServiceSpec) -> Result<(), Error> {
    if publishes_ingress(spec) && ingress_network(view).is_none() {
        let text = "service needs ingress network, but no ingress network is present";
        return Err(Error::FailedPrecondition(text.to_owned()));
    }
    Ok(())
}

/// Rejects an explicit attachment to the ingress network: services use it by publishing ports.
fn check_attachments(view: &View, spec: &ServiceSpec) -> Result<(), Error> {
    let Some(ingress) = ingress_network(view) else { return Ok(()) };
    let networks = spec.task.as_ref().map_or(&[][..], |task| &task.networks);
    if networks.iter().any(|network| network.target == ingress.id.as_str()) {
        let name = ingress.name();
        return Err(Error::invalid(format!(
            "Service cannot be explicitly attached to the ingress network \"{name}\""
        )));
    }
    Ok(())
}
