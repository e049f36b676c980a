//! The requests that a deployer may make. Its role allows a method; this decides about the message, so that a
//! deployer does not become root on a node.

mod disposable;
mod inputs;
mod spec;

use actors_state::{
    api::Error,
    store::{self, View},
};
use prost::Message;
use protocol::{
    facts::admit_labels,
    objects::Service,
    overlay::MTU_OPTION,
    rpc::Rpc,
    swarm::{self, exec_input::Input},
    wire::{self, update_service_request::Rollback, update_status::UpdateState},
};

pub(super) use self::inputs::without_number;
use self::{
    inputs::VersionedKind::{Config, Secret},
    spec::{SharedVolumes, check_service, check_task},
};

/// The driver options of a network that a deployer may set.
const NETWORK_OPTIONS: [&str; 2] = [MTU_OPTION, "encrypted"];

const DENIAL: &str = "Permission denied: a deployer cannot";

/// It changes nothing, but `stack deploy` asks it before the first change of a stack.
const PLAN: &str = "/swarm.v1.Advisor/Plan";

/// Whether the first message of a call must pass [`check`].
pub fn is_checked(rpc: &Rpc) -> bool {
    !rpc.is_read_only || rpc.path == PLAN
}

/// Checks the first message of a call by the deployer with a name. Methods that are not listed are refused.
pub fn check(deployer: &str, rpc: &Rpc, message: &[u8], view: &View) -> Result<(), Error> {
    match rpc.path {
        PLAN => {
            let swarm::PlanRequest { spec, service_id, .. } = decode(message)?;
            DeployerLimits::new(view).check_planned(&service_id, spec.unwrap_or_default())
        }
        // These calls are checked later: each service of a stack passes `check_planned` when the
        // revision is stored, and again when the rollout writes the service.
        // Each step of a command is checked like the call that would do the same.
        "/swarm.v1.Changes/Submit" | "/swarm.v1.Stacks/Forget" => Ok(()),
        // The transactions of these calls protect the images and tags of admins.
        "/swarm.v1.ClusterImages/UploadBlob"
        | "/swarm.v1.ClusterImages/CommitPush"
        | "/swarm.v1.ClusterImages/RemoveImage" => Ok(()),
        "/docker.swarmkit.v1.Control/CreateService" => {
            let request: wire::CreateServiceRequest = decode(message)?;
            check_submitted(None, request.spec.unwrap_or_default(), view)
        }
        "/docker.swarmkit.v1.Control/UpdateService" => check_update(decode(message)?, view),
        "/docker.swarmkit.v1.Control/RemoveService" => {
            service(&decode::<wire::RemoveServiceRequest>(message)?.service_id, view).map(drop)
        }
        "/swarm.v1.Updates/StartRun" => check_run(&decode(message)?, view),
        "/swarm.v1.Updates/Pause" => {
            service(&decode::<swarm::PauseRequest>(message)?.service_id, view).map(drop)
        }
        "/swarm.v1.Updates/Resume" => {
            service(&decode::<swarm::ResumeRequest>(message)?.service_id, view).map(drop)
        }
        "/swarm.v1.Updates/Rebalance" => {
            service(&decode::<swarm::RebalanceRequest>(message)?.service_id, view).map(drop)
        }
        "/swarm.v1.Updates/Promote" => {
            service(&decode::<swarm::PromoteRequest>(message)?.service_id, view).map(drop)
        }
        "/swarm.v1.Updates/StopRun" => {
            service(&decode::<swarm::StopRunRequest>(message)?.service_id, view).map(drop)
        }
        "/docker.swarmkit.v1.Control/RemoveTask" => {
            task(&decode::<wire::RemoveTaskRequest>(message)?.task_id, view)
        }
        "/swarm.v1.FolderMerges/PreviewMerge" | "/swarm.v1.SentFolders/CompareFolder" => {
            check_sent_folder(&decode::<swarm::CompareFolderRequest>(message)?.volume, view)
        }
        "/swarm.v1.LocalVolumes/RemoveLocalVolume" => {
            let request: swarm::RemoveLocalVolumeRequest = decode(message)?;
            disposable::check_removal(deployer, &request.name, view)
        }
        "/swarm.v1.Exec/Run" => match decode::<swarm::ExecInput>(message)?.input {
            Some(Input::Start(start)) => task(&start.task_id, view),
            _ => Err(Error::incomplete()),
        },
        _ => check_input_call(rpc, message, view),
    }
}

/// Checks that a deployer may send a folder into a volume.
pub fn check_sent_folder(volume: &str, view: &View) -> Result<(), Error> {
    let is_of_admin = SharedVolumes::of(view).contains(volume);
    refuse_unless(!is_of_admin, "change a volume of a service that only admins may change")
}

/// Checks a call that writes a network, a secret or a config, and refuses any other call.
fn check_input_call(rpc: &Rpc, message: &[u8], view: &View) -> Result<(), Error> {
    match rpc.path {
        "/docker.swarmkit.v1.Control/CreateNetwork" => {
            check_network(&decode::<wire::CreateNetworkRequest>(message)?.spec.unwrap_or_default())
        }
        "/docker.swarmkit.v1.Control/RemoveNetwork" => {
            let id = decode::<wire::RemoveNetworkRequest>(message)?.network_id;
            let network = view.network(&id.as_str().into());
            let network = network.ok_or_else(|| Error::not_found("network", &id))?;
            let is_allowed = spec::is_overlay(&network.body) && !network.body.is_ingress();
            refuse_unless(is_allowed, "remove the ingress network, or one that is no overlay")?;
            inputs::check_network_removal(&id, network.name(), view)
        }
        "/docker.swarmkit.v1.Control/CreateSecret" => {
            let spec = decode::<wire::CreateSecretRequest>(message)?.spec.unwrap_or_default();
            Secret.check_write(spec.annotations.as_ref(), view)?;
            refuse_unless(spec.driver.is_none(), "use a secret driver")
        }
        "/docker.swarmkit.v1.Control/CreateConfig" => {
            let spec = decode::<wire::CreateConfigRequest>(message)?.spec.unwrap_or_default();
            Config.check_write(spec.annotations.as_ref(), view)
        }
        "/docker.swarmkit.v1.Control/UpdateSecret" => {
            let request: wire::UpdateSecretRequest = decode(message)?;
            let new = request.spec.unwrap_or_default().annotations;
            Secret.check_update(&request.secret_id, request.secret_version, new.as_ref(), view)
        }
        "/docker.swarmkit.v1.Control/UpdateConfig" => {
            let request: wire::UpdateConfigRequest = decode(message)?;
            let new = request.spec.unwrap_or_default().annotations;
            Config.check_update(&request.config_id, request.config_version, new.as_ref(), view)
        }
        "/docker.swarmkit.v1.Control/RemoveSecret" => {
            Secret.check_removal(&decode::<wire::RemoveSecretRequest>(message)?.secret_id, view)
        }
        "/docker.swarmkit.v1.Control/RemoveConfig" => {
            Config.check_removal(&decode::<wire::RemoveConfigRequest>(message)?.config_id, view)
        }
        _ => Err(denied("make this call")),
    }
}

/// The checks of the services that a deployer writes. One value serves any number of services, and
/// searches the view only once for the volumes of admins.
pub struct DeployerLimits<'v> {
    view: &'v View,
    volumes: SharedVolumes<'v>,
}

impl<'v> DeployerLimits<'v> {
    pub fn new(view: &'v View) -> Self {
        Self { view, volumes: SharedVolumes::of(view) }
    }

    /// Checks that a deployer may give a service a spec that is not written yet: that of a preview or of a
    /// stack's revision. The ID of a new service is empty.
    pub fn check_planned(&self, id: &str, mut spec: wire::ServiceSpec) -> Result<(), Error> {
        let is_update = !id.is_empty();
        if is_update {
            self.changeable_service(id)?;
        }

        // A plan can name networks that do not exist yet. Their creation is checked on its own.
        if let Some(task) = &mut spec.task {
            task.networks
                .retain(|network| self.view.network(&network.target.as_str().into()).is_some());
        }
        self.check_spec(&spec)
    }

    /// Checks that a deployer may remove the secret or config with an ID.
    pub fn check_payload_removal(&self, id: &str) -> Result<(), Error> {
        Secret.check_removal(id, self.view)?;
        Config.check_removal(id, self.view)
    }

    /// Returns a service that only admins may change, among those that `is_wanted` accepts.
    pub fn find_admin_service(&self, is_wanted: impl Fn(&Service) -> bool) -> Option<&'v Service> {
        let mut services = self.view.services().map(|service| &**service);
        services.find(|service| {
            is_wanted(service) && self.changeable_service(service.id.as_str()).is_err()
        })
    }

    /// Checks that a deployer may use all fields and HTTP routes of a spec.
    fn check_spec(&self, spec: &wire::ServiceSpec) -> Result<(), Error> {
        let refuse = |forbidden| self.refusal(spec, "use", forbidden);

        check_service(spec, self.view, &self.volumes).map_err(refuse)?;
        spec::check_routes(spec, self.view, &self.volumes).map_err(refuse)
    }

    /// Returns a service if a deployer may change it: neither the current spec nor the spec that an
    /// automatic rollback restores may use anything that is reserved for admins.
    fn changeable_service(&self, id: &str) -> Result<&'v Service, Error> {
        let service =
            self.view.service(&id.into()).ok_or_else(|| Error::not_found("service", id))?;
        let name = service.name();

        check_service(&service.spec, self.view, &self.volumes).map_err(|forbidden| {
            self.refusal(
                &service.spec,
                &format!("change or enter service {name}, which has"),
                forbidden,
            )
        })?;

        if let Some(stable) = stable_spec(service)
            && let Err(forbidden) = check_service(stable, self.view, &self.volumes)
        {
            return Err(denied(&format!(
                "change or enter service {name} until an update of it has succeeded, because an \
                 automatic rollback would restore {forbidden}"
            )));
        }
        Ok(service)
    }

    /// Returns the error for something `forbidden` in a spec. `attempt` are the words that precede it.
    fn refusal(&self, spec: &wire::ServiceSpec, attempt: &str, forbidden: &str) -> Error {
        if forbidden == spec::SHARED_VOLUME
            && let Some(explanation) = self.volumes.explain_former_access(spec)
        {
            return Error::PermissionDenied(format!("{DENIAL} {explanation}"));
        }
        denied(&format!("{attempt} {forbidden}"))
    }
}

/// Decodes the first message of a call.
pub fn decode<M: Message + Default>(message: &[u8]) -> Result<M, Error> {
    M::decode(message).map_err(|error| Error::invalid(error.to_string()))
}

fn denied(what: &str) -> Error {
    Error::PermissionDenied(format!("{DENIAL} {what}: ask an admin"))
}

fn refuse_unless(is_allowed: bool, what: &str) -> Result<(), Error> {
    if is_allowed { Ok(()) } else { Err(denied(what)) }
}

/// Checks that a deployer may create a service with this spec.
fn check_new(spec: &wire::ServiceSpec, view: &View) -> Result<(), Error> {
    DeployerLimits::new(view).check_spec(spec)
}

/// Returns a service if a deployer may change it.
fn service<'a>(id: &str, view: &'a View) -> Result<&'a Service, Error> {
    DeployerLimits::new(view).changeable_service(id)
}

/// The spec that an automatic rollback restores, unless it is the current one. Tasks may still run with it.
/// The service stores a separate copy only if this stable spec is neither its current nor its previous spec.
fn stable_spec(service: &Service) -> Option<&wire::ServiceSpec> {
    if let Some(copy) = service.stable_spec_copy() {
        return Some(copy);
    }

    let state = service.update_status.as_ref().map(|status| status.state());
    let is_previous = match service.stable_version() {
        Some(version) => version == service.previous_spec_version.unwrap_or_default(),
        // SwarmKit's managers record no stable spec. During their updates, the previous spec is
        // stable.
        None => matches!(state, Some(UpdateState::Updating | UpdateState::Paused)),
    };
    service.previous_spec.as_deref().filter(|_| is_previous)
}

fn check_update(request: wire::UpdateServiceRequest, view: &View) -> Result<(), Error> {
    let stored = service(&request.service_id, view)?;
    // The transaction accepts only this version, so the service cannot change after the check.
    if request.service_version.is_some_and(|version| version.index != stored.meta.version) {
        return Err(store::Error::OutOfSequence.into());
    }
    if let Some(previous) = &stored.previous_spec
        && request.rollback() == Rollback::Previous
    {
        check_new(previous, view)?;
    }

    // The service keeps its facts, such as the owner of a hook. Only a return to an earlier spec gives it those that the
    // request's labels state.
    let spec = request.spec.unwrap_or_default();
    check_submitted(Some(&*stored.spec), spec.clone(), view)?;
    check_submitted(None, spec, view)
}

/// Checks a spec with the facts that the leader gives it. Those that the request claims count for nothing.
fn check_submitted(
    stored: Option<&wire::ServiceSpec>,
    mut spec: wire::ServiceSpec,
    view: &View,
) -> Result<(), Error> {
    admit_labels(stored, &mut spec);
    check_new(&spec, view)
}

/// Checks that a deployer may start a run. The deployer must be allowed to change the service, and
/// to create the job that the request makes from the service.
fn check_run(request: &swarm::StartRunRequest, view: &View) -> Result<(), Error> {
    let source = service(&request.service_id, view)?;

    // A request for a future version is refused: the service could reach that version after this
    // check, and an unchecked spec would run. An earlier version is safe, because the transaction
    // accepts it only as the repetition of an earlier request.
    if request.service_version > source.meta.version {
        return Err(store::Error::OutOfSequence.into());
    }

    check_new(&request.job_spec(source), view)
}

/// A task may be from an earlier spec of its service.
fn task(id: &str, view: &View) -> Result<(), Error> {
    let task = view.task(&id.into()).ok_or_else(|| Error::not_found("task", id))?;
    service(task.service_id.as_str(), view)?;
    let wire::Task { spec, networks, .. } = wire::Task::from(&**task);
    let mut networks = networks.iter().filter_map(|attachment| attachment.network.as_ref());
    let checked = match networks.all(spec::is_isolated) {
        true => check_task(&spec.unwrap_or_default(), view, &SharedVolumes::of(view)),
        false => Err(spec::OTHER_NETWORK),
    };
    checked.map_err(|it| denied(&format!("change or enter task {id}, which has {it}")))
}

fn check_network(spec: &wire::NetworkSpec) -> Result<(), Error> {
    let wire::NetworkSpec {
        annotations: _,
        ipv6_enabled: _,
        internal: _,
        attachable: _,
        driver_config,
        ipam,
        ingress: _,
        config_from,
    } = spec;
    let network = wire::Network { spec: Some(spec.clone()), ..Default::default() };
    let mut options = driver_config.iter().flat_map(|driver| driver.options.keys());
    let is_default = |driver: &wire::Driver| {
        ["", "default"].contains(&driver.name.as_str()) && driver.options.is_empty()
    };
    refuse_unless(!network.is_ingress(), "create an ingress network")?;
    refuse_unless(
        spec::is_overlay(&network) && config_from.is_none(),
        "create networks other than overlays",
    )?;
    refuse_unless(
        options.all(|it| NETWORK_OPTIONS.contains(&it.as_str())),
        "set options of a network driver",
    )?;
    refuse_unless(ipam.iter().flat_map(|ipam| &ipam.driver).all(is_default), "use an IPAM driver")
}
