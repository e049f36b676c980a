//! Converts the merged files to the specs that Docker's command line and engine would write.

mod backup;
mod build;
mod container;
pub(crate) mod data_settings;
mod deploy;
mod fixed_addresses;
mod hook_volumes;
mod hooks;
mod ignored;
mod interfaces;
mod mounts;
mod networks;
mod options;
mod order;
mod payloads;
mod ports;
mod pre_start;
mod project;
mod resources;
mod restrictions;
mod rewrite;
mod scope;
mod service;
mod settings;
mod shared_namespaces;
mod unset_variables;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

use protocol::wire::{NetworkSpec, SecretSpec, ServiceSpec};
use rollout::plan::data::anonymous::VolumeSource;

use self::scope::StackScope;
use crate::{
    context::Context,
    diagnostic::{Diagnostic, Place},
    load::Project,
    tree::{Field, Mapping},
};

pub use self::{
    build::{Build, default_image},
    networks::overlay_subnets,
    order::Condition,
    payloads::SECRET_BYTES_MAX,
    scope::{NAMESPACE_LABEL, PAYLOAD_NAME_BYTES_MAX, project_service_name},
};
pub(crate) use self::{
    networks::{BRIDGE_OPTION_PREFIX, is_restricting_bridge_option},
    restrictions::{Restriction, ServiceRestrictions},
    rewrite::section_mut,
};

/// The objects of a stack. Services refer to the others by name only.
#[derive(Clone, Debug)]
pub struct Stack {
    pub name: String,
    /// The networks to create: those that a service uses.
    pub networks: Vec<Declared<NetworkSpec>>,
    /// The names of the networks that must exist.
    pub external_networks: Vec<Declared<String>>,
    /// Those of the external networks that have `internal: true`, with the places of that key.
    pub(crate) expected_internal: BTreeMap<String, Place>,
    /// Those of the external networks that the leader has found in the engine of a node, with their names there.
    pub engine_networks: BTreeMap<String, String>,
    /// The external local volumes that services mount, with the places of their definitions.
    pub external_volumes: BTreeMap<String, Place>,
    pub secrets: PayloadSet,
    pub configs: PayloadSet,
    /// Each service follows those that it depends on.
    pub services: Vec<StackService>,
    /// The full names of the services that no active profile selects.
    pub inactive_services: BTreeSet<String>,
    /// The services that [`Stack::select`] has left out. They are among the inactive ones.
    pub unselected: Vec<StackService>,
    /// The absolute sources of the writable bind mounts of the services that no active profile selects.
    pub inactive_writes: BTreeSet<String>,
    pub warnings: Vec<Diagnostic>,
    /// What a manager or a node would refuse. A stack with any must not be deployed.
    pub refusals: Vec<Diagnostic>,
    /// The folder of the project, if it was read as Compose does.
    pub project_folder: Option<PathBuf>,
    /// The builds of a Compose project, by the names of their services.
    pub builds: BTreeMap<String, Declared<Build>>,
    /// The services of a Compose project that have `pull_policy: always`.
    pub pulled_always: BTreeSet<String>,
    /// The relative paths by which a Compose project names the sources of bind mounts, by their absolute paths.
    pub relative_sources: BTreeMap<String, String>,
    pub data: data_settings::DataSettings,
    pub unset_variables: Vec<protocol::swarm::UnsetVariable>,
}

/// A value, and the place that defines it.
#[derive(Clone, Debug)]
pub struct Declared<T> {
    pub place: Place,
    pub value: T,
}

/// The secrets or the configs of a stack. The spec of a config is that of a secret without a driver.
#[derive(Clone, Debug, Default)]
pub struct PayloadSet {
    pub own: Vec<Declared<SecretSpec>>,
    /// The names of those that services use and that must exist.
    pub external: Vec<Declared<String>>,
    /// A variable that is not set, by the name of the object in whose `content` it stands.
    pub unset_variables: BTreeMap<String, String>,
}

/// A service of a stack.
#[derive(Clone, Debug)]
pub struct StackService {
    /// Its key under `services`.
    pub key: String,
    pub place: Place,
    pub spec: ServiceSpec,
    /// The full names of the services that it waits for.
    pub depends_on: BTreeMap<String, Condition>,
    /// The items of its `volumes_from`, in the order of their precedence.
    pub volume_sources: Vec<VolumeSource>,
    /// Whether an attached `up` shows its output without being asked to, which `attach: false` prevents.
    pub is_attached: bool,
    pub(crate) restrictions: ServiceRestrictions,
}

impl StackService {
    /// Takes away what only the deployed service may have: its ports, routes and schedule.
    pub fn reduce_to_run(&mut self) {
        self.spec.remove_triggers();
    }

    /// Returns this service as a part of the request that deploys its stack. The caller passes `spec`, because only
    /// it knows the IDs of the networks, secrets and configs that the files refer to by name.
    pub fn message(&self, spec: ServiceSpec) -> protocol::swarm::StackService {
        let depends_on = self
            .depends_on
            .iter()
            .map(|(name, condition)| (name.clone(), (*condition).into()))
            .collect();
        protocol::swarm::StackService { spec: Some(spec), depends_on }
    }
}

/// Converts a project to the stack with a name.
pub fn convert(project: Project<'_>, name: &str) -> Result<Stack, Diagnostic> {
    let Project { mut root, mut context, inactive, folder, .. } = project;
    scope::check_stack_name(name, &root)?;
    let project_folder = context.is_compose.then_some(folder);
    let mut hook_owners = BTreeMap::new();
    let mut volume_sources = BTreeMap::new();
    if context.is_compose {
        volume_sources = rewrite::resolve_references(&mut root, name, &mut context)?;
        hook_owners = pre_start::add_jobs(&mut root, name, &mut context)?;
    }

    let section = |key| Field(root.get(key));
    warn_of_other_name(section("name"), name, &mut context)?;

    let mut scope = StackScope::new(name, &root, &inactive, context);
    let services = section("services").required(&root, "services")?;
    let jobs = order::awaited_jobs(services.map()?.values().chain(inactive.values()));
    let mut converted = BTreeMap::new();
    let mut restrictions = BTreeMap::new();
    let mut unset_variables = Vec::new();
    for (key, node) in services.map()? {
        let mut spec = service::convert(key, node, jobs.contains(&**key), &mut scope)?;
        if let Some(owner) = hook_owners.remove(&**key) {
            spec.edit_facts(|facts| facts.hook_owner = owner);
        }
        let name = scope.service_name(key);
        unset_variables.extend(unset_variables::of_service(&name, node, &scope.context));
        restrictions.insert(&**key, restrictions::apply(node, &mut spec, &scope)?);
        converted.insert(&**key, spec);
    }
    ports::check_conflicts(services, &converted, &mut scope);
    if scope.context.is_compose {
        shared_namespaces::check(services, &converted, &mut scope);
    }
    let mut services = order::sorted(services, converted, &mut scope)?;
    for service in &mut services {
        service.restrictions = restrictions.remove(service.key.as_str()).unwrap_or_default();
        service.volume_sources = volume_sources.remove(&service.key).unwrap_or_default();
    }
    hook_volumes::share(services.iter_mut().map(|service| &mut service.spec).collect());

    let (mut networks, external_networks) = networks::definitions(&mut scope)?;
    networks::retain_joined(&mut networks, &services);
    fixed_addresses::reserve(&mut networks, &services)?;
    let secrets = payloads::definitions("secrets", &mut scope)?;
    let configs = payloads::definitions("configs", &mut scope)?;
    mounts::check_definitions(&mut scope)?;

    let unread_protection = scope.context.unread_protection.take();
    let data = data_settings::read(&root, project_folder.as_deref(), unread_protection)?;

    Ok(Stack {
        name: name.to_owned(),
        networks,
        external_networks,
        engine_networks: BTreeMap::new(),
        secrets,
        configs,
        services,
        inactive_services: names_with_hooks(&inactive, &scope),
        unselected: Vec::new(),
        inactive_writes: mounts::written_sources(&inactive),
        external_volumes: scope.external_volumes,
        expected_internal: scope.expected_internal,
        data,
        unset_variables,
        project_folder,
        builds: scope.builds,
        pulled_always: scope.pulled_always,
        relative_sources: scope.relative_sources,
        warnings: scope.context.warnings.into_iter().collect(),
        refusals: scope.refusals.into_iter().collect(),
    })
}

/// Warns if the files give the stack another name than the command line does.
fn warn_of_other_name(
    written: Field<'_>,
    name: &str,
    context: &mut Context<'_>,
) -> Result<(), Diagnostic> {
    if let Some(own) = written.0
        && own.text()? != name
    {
        context.warn(&own.place, format!("ignored: the command line calls the stack {name}"));
    }
    Ok(())
}

/// Returns the full names of some services, and of the jobs for their hooks.
fn names_with_hooks(services: &Mapping, scope: &StackScope<'_, '_>) -> BTreeSet<String> {
    let of_hooks = services.iter().flat_map(|(key, service)| pre_start::job_keys(key, service));
    services.keys().cloned().chain(of_hooks).map(|key| scope.service_name(&key)).collect()
}
