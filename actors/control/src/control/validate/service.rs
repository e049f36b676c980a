//! Checks of a service spec that do not need the store. A spec that has passed them is then completed with the
//! settings of the stored service, and its TLS secrets are checked in the store.

use std::sync::Arc;

use actors_loops::orchestrator::replicated::REPLICAS_MAX;
use actors_placement::{
    docker::docker_manager,
    project_specs,
    spec::{SPEC_BYTES_MAX, spec_bytes},
    succession::is_required_by_default,
};
use actors_state::store::View;
use protocol::{
    docker_api::{DEFAULT_ROLE_LABEL, ROLE_LABEL, SocketRole},
    image::is_host,
    release::ClientProgram,
    settings,
    wire::{ServiceSpec, UpdateConfig, service_spec::Mode},
    writers::{enforce_singleton, enforce_stop_first},
};

use super::{
    annotations::check_name, duration::check_not_negative, endpoint::check_endpoint,
    service_settings, task::check_task, template::sample_context,
};
use crate::control::Error;

/// A service spec that passed all checks that do not need the store.
#[derive(Clone, Debug)]
pub struct ValidService {
    spec: Arc<ServiceSpec>,
    /// Whether the rollback of a stack restores this spec. Such an update starts no canaries.
    pub is_restored: bool,
}

impl ValidService {
    /// Wraps a spec from a revision of a stack without checks, because the spec was checked when the revision was
    /// stored.
    pub fn checked_before(spec: ServiceSpec) -> Self {
        Self { spec: Arc::new(spec), is_restored: false }
    }

    /// Completes a spec that a client has sent for the service `id`. It gets its facts, and then its settings.
    pub fn admitted(mut self, view: &View, id: &str, client: ClientProgram) -> Result<Self, Error> {
        let stored = view.service(&id.into()).map(|service| &**service);
        project_specs::admit(view, stored, Arc::make_mut(&mut self.spec));

        self.with_settings(view, id, client)
    }

    /// Completes the spec, and checks its settings again. Settings that are given as labels become fields. Settings that
    /// `client` cannot know are copied from the stored service `id`. The only writer of a volume gets the order
    /// stop-first, and on a file server it becomes a singleton.
    pub fn with_settings(
        mut self,
        view: &View,
        id: &str,
        client: ClientProgram,
    ) -> Result<Self, Error> {
        let stored = view.service(&id.into()).map(|service| &*service.spec);
        let spec = Arc::make_mut(&mut self.spec);
        settings::resolve(stored, spec, client).map_err(Error::invalid)?;
        if docker_manager(view).is_none() {
            enforce_singleton(stored, spec);
        }
        enforce_stop_first(stored, spec, is_required_by_default(view));

        service_settings::check(&self.spec)?;
        self.check_certificates(view)?;
        Ok(self)
    }

    /// Checks that the secrets which the routes of the spec begin to use hold certificates.
    pub fn check_certificates(&self, view: &View) -> Result<(), Error> {
        service_settings::check_certificates(view, &self.spec)
    }

    /// The spec.
    pub fn spec(&self) -> &Arc<ServiceSpec> {
        &self.spec
    }

    /// The name; a valid spec has one.
    pub fn name(&self) -> &str {
        self.spec.annotations.as_ref().map_or("", |annotations| &annotations.name)
    }
}

impl TryFrom<Option<ServiceSpec>> for ValidService {
    type Error = Error;

    /// Runs the checks in a fixed order. For a spec with several mistakes,
    /// clients always get the same error.
    fn try_from(spec: Option<ServiceSpec>) -> Result<Self, Error> {
        let mut spec = spec.ok_or_else(Error::incomplete)?;
        check_name(spec.annotations.as_ref().map_or("", |annotations| &annotations.name))?;
        match &spec.task {
            Some(task) => check_task(task, &sample_context(&spec))?,
            None => return Err(Error::invalid("TaskSpec: missing runtime")),
        }
        check_mode(&spec)?;
        check_endpoint(spec.endpoint.as_ref())?;
        check_socket_role(&spec)?;
        service_settings::check(&spec)?;

        // The setter derives the target ports of the task spec, which a client may have left out.
        let routes = std::mem::take(&mut spec.http);
        spec.set_http(routes);

        check_size(&spec)?;
        Ok(Self { spec: Arc::new(spec), is_restored: false })
    }
}

fn check_socket_role(spec: &ServiceSpec) -> Result<(), Error> {
    let label = |name| spec.annotations.as_ref()?.labels.get(name);
    let container = spec.container();
    let misplaced = container.and_then(|container| container.labels.get(ROLE_LABEL));
    if misplaced.is_some() && misplaced != label(ROLE_LABEL) {
        return Err(Error::invalid(format!(
            "{ROLE_LABEL} has no effect as a label of the container: give it to the service, in a compose file under deploy.labels"
        )));
    }
    if label(DEFAULT_ROLE_LABEL).is_some() {
        return Err(Error::invalid(format!(
            "the label {DEFAULT_ROLE_LABEL} is reserved: use {ROLE_LABEL}"
        )));
    }
    let Some(name) = label(ROLE_LABEL) else { return Ok(()) };
    let is_process = container.is_some_and(|container| is_host(&container.image));
    match SocketRole::named(name) {
        None => Err(Error::invalid(format!(
            "the label {ROLE_LABEL} must be viewer, full or engine, not {name:?}"
        ))),
        Some(SocketRole::Viewer | SocketRole::Full) if is_process => Err(Error::invalid(format!(
            "{ROLE_LABEL}={name} needs a container: a process sees the socket of the engine itself"
        ))),
        Some(_) => Ok(()),
    }
}

fn check_size(spec: &ServiceSpec) -> Result<(), Error> {
    let bytes = spec_bytes(spec);
    if bytes > SPEC_BYTES_MAX {
        return Err(Error::invalid(format!(
            "the spec is too large: {bytes} bytes, its endpoint and its log driver counted twice, \
             and at most {SPEC_BYTES_MAX} are possible"
        )));
    }
    Ok(())
}

fn check_mode(spec: &ServiceSpec) -> Result<(), Error> {
    let job = match &spec.mode {
        None => return Err(Error::invalid("Unrecognized service mode")),
        Some(Mode::Replicated(mode)) => {
            let replicas = mode.replicas;
            check_count(replicas, "Number of replicas must be non-negative")?;
            if replicas > REPLICAS_MAX {
                return Err(Error::invalid(format!(
                    "{replicas} replicas are too many: a service can have at most {REPLICAS_MAX}"
                )));
            }
            false
        }
        Some(Mode::ReplicatedJob(mode)) => {
            check_count(mode.max_concurrent, "Maximum concurrent jobs must not be negative")?;
            let completions = mode.total_completions;
            check_count(completions, "Total completed jobs must not be negative")?;
            // A job keeps one task for each completion.
            if completions > REPLICAS_MAX {
                return Err(Error::invalid(format!(
                    "{completions} completions are too many: a job can have at most {REPLICAS_MAX}"
                )));
            }
            true
        }
        Some(Mode::Global(_)) => false,
        Some(Mode::GlobalJob(_)) => true,
    };
    match &spec.update {
        Some(_) if job => return Err(Error::invalid("Jobs may not have an update config")),
        Some(update) => check_update(update)?,
        None => {}
    }
    // SwarmKit stores every rollback config. Its clients could not change a service any more if this
    // check refused the one that the service has. The progress deadline is not SwarmKit's.
    let deadline = spec.rollback.as_ref().and_then(|rollback| rollback.progress_deadline.as_ref());
    check_not_negative(deadline, "TaskSpec: rollback-progress-deadline")
}

/// Counts are unsigned in the request, so a client's negative number arrives as 2⁶³ or more.
fn check_count(count: u64, text: &str) -> Result<(), Error> {
    i64::try_from(count).map(drop).map_err(|_| Error::invalid(text))
}

fn check_update(update: &UpdateConfig) -> Result<(), Error> {
    check_not_negative(update.delay.as_ref(), "TaskSpec: update-delay")?;
    check_not_negative(update.monitor.as_ref(), "TaskSpec: update-monitor")?;
    if !(0.0..=1.0).contains(&update.max_failure_ratio) {
        return Err(Error::invalid(
            "TaskSpec: update-maxfailureratio cannot be less than 0 or bigger than 1",
        ));
    }
    check_not_negative(update.progress_deadline.as_ref(), "TaskSpec: update-progress-deadline")
}
