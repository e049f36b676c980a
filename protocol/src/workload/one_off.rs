//! The spec of a one-off job, which runs one command with the image, settings and data of a service.

use super::{RolloutPhase, TaskRole};
use crate::{
    container_option::{KEEP_IMAGE_VOLUMES, PORT_ADDRESS},
    docker_api::ROLE_LABEL,
    image::is_host,
    injected_bug,
    objects::Service,
    swarm::{RunOptions, StartRunRequest, Sticky},
    template::{Context, expand},
    wire::{
        Annotations, ContainerSpec, EndpointSpec, HealthConfig, ReplicatedJob, RestartPolicy,
        ServiceSpec, TaskSpec, endpoint_spec::ResolutionMode, service_spec::Mode,
    },
};

const STACK_LABEL: &str = "com.docker.stack.namespace";

/// The placeholders of templates that have a value only when a task exists and has a node.
const TASK_PLACEHOLDERS: [&str; 3] = [".Node", ".Task.ID", ".Task.Name"];

impl StartRunRequest {
    /// Whether the request needs a job of its own, as opposed to a run of a scheduled job.
    pub fn is_one_off(&self) -> bool {
        !self.command.is_empty() || self.options.is_some()
    }

    /// Whether the job runs the same program as the tasks of its service.
    pub fn has_default_command(&self) -> bool {
        self.command.is_empty() && self.entrypoint.is_empty()
    }

    /// Returns the job that runs the command with the data of `service`. By default, it has nothing by
    /// which traffic for the service could reach it, not even the labels that other proxies read.
    pub fn job_spec(&self, service: &Service) -> ServiceSpec {
        let options = self.options.clone().unwrap_or_default();
        let source = options.spec.as_ref().unwrap_or_else(|| source_spec(service));
        let ports = options.spec.as_ref().map_or(Vec::new(), |spec| spec.ports().to_vec());
        // For example `web-run-1a2b3c4d`, in at most 63 characters.
        let name = format!("{:.50}-run-{:.8}", service.name(), self.request_id);

        let mut task = source.task.clone().unwrap_or_default();
        // An empty policy has the condition NONE, so the command runs once.
        task.restart = Some(RestartPolicy::default());
        isolate_from_traffic(&mut task, alias_in_stack(source, &name), &options);
        if !injected_bug!(RunSharesAnonymousVolumes) {
            give_own_anonymous_volumes(&mut task, source, service);
        }
        self.adapt_placement(&mut task);

        if let Some(container) = task.container_mut() {
            expand_templates(container, &first_task_context(service, source));
            self.override_image(container);
            self.override_command(container);
            remove_service_settings(container);
            container.labels.extend(options.labels.clone());
            if let Some(project) = service.spec.owning_project() {
                container.ensure_project_label(project);
            }
            if ports.is_empty() {
                container.remove_option(PORT_ADDRESS);
            }
            // As under Compose, a shell that is detached waits for input.
            container.open_stdin = self.options.is_some() && self.streams.is_none();
            if let Some(streams) = self.streams {
                container.set_run_streams(streams);
            }
        }

        let mut labels = source.annotations.clone().unwrap_or_default().labels;
        // Only the label with the tasks' role at the Docker API stays.
        labels.retain(|key, _| key == ROLE_LABEL);

        let single_task = ReplicatedJob { max_concurrent: 1, total_completions: 1 };
        let mut job = ServiceSpec {
            annotations: Some(Annotations { name, labels, ..Default::default() }),
            task: Some(task),
            mode: Some(Mode::ReplicatedJob(single_task)),
            // With DNS round robin, the job gets no virtual IP.
            endpoint: Some(EndpointSpec { mode: ResolutionMode::Dnsrr.into(), ports }),
            ..Default::default()
        };

        job.edit_facts(|facts| {
            facts.is_removed_run = options.is_removed;
            if self.has_default_command() && !source.is_job() {
                facts.server_of_run = service.id.to_string();
            }
        });
        job
    }

    /// Lets the job run beside the tasks of the service, on the node that has their data.
    fn adapt_placement(&self, task: &mut TaskSpec) {
        let has_local_volumes = task.binding_mounts().next().is_some();
        let placement = task.placement.get_or_insert_default();
        placement.singleton = false;

        // The command must not find an empty volume in place of the data.
        placement.set_sticky(if has_local_volumes { Sticky::Require } else { Sticky::Default });

        // The platforms describe the image of the service, not the requested one.
        if !self.image.is_empty() {
            placement.platforms.clear();
        }
    }

    /// Sets the image of the request, if the request names one.
    fn override_image(&self, container: &mut ContainerSpec) {
        if self.image.is_empty() {
            return;
        }

        // The credentials must not go to another registry.
        if image_owner(&container.image) != image_owner(&self.image) {
            container.pull_options = None;
        }
        container.image.clone_from(&self.image);
    }

    /// Sets the entrypoint, the command and the variables of the request. The request uses Docker's terms:
    /// its entrypoint is the spec's `command`, and its command is the spec's `args`.
    fn override_command(&self, container: &mut ContainerSpec) {
        if !self.entrypoint.is_empty() {
            container.command = vec![self.entrypoint.clone()];
        } else if is_host(&container.image) && !self.command.is_empty() {
            // For a process on the host, the requested command names the program itself.
            container.command.clear();
        }
        if !self.has_default_command() {
            container.args.clone_from(&self.command);
        }

        let is_overridden = |old: &str| self.env.iter().any(|new| key(new) == key(old));
        container.env.retain(|variable| !is_overridden(variable));
        // Nodes expand variables as templates, but the requested values are meant literally.
        container.env.extend(self.env.iter().map(|variable| escape_template(variable)));
    }
}

/// The spec that the job copies. During a trial the current spec may still be rolled back, so the job gets
/// the spec of the old tasks.
fn source_spec(service: &Service) -> &ServiceSpec {
    match service.rollout_phase() {
        RolloutPhase::Trial(_) => service.spec_for(TaskRole::Regular).spec,
        RolloutPhase::Ordinary | RolloutPhase::Retiring | RolloutPhase::Run => &service.spec,
    }
}

/// Returns the job's network alias, which is its name without the stack: `web-run-1a2b` for
/// `shop_web-run-1a2b`. From this alias, the DNS resolver knows the job's stack, and looks names up
/// there first. `None` outside a stack.
fn alias_in_stack<'n>(source: &ServiceSpec, job_name: &'n str) -> Option<&'n str> {
    let stack = source.label(STACK_LABEL)?;
    job_name.strip_prefix(stack)?.strip_prefix('_')
}

/// Removes the HTTP targets, aliases and fixed addresses by which clients reach the service. The job
/// keeps the networks, under `own_alias`.
fn isolate_from_traffic(task: &mut TaskSpec, own_alias: Option<&str>, options: &RunOptions) {
    task.http_targets.clear();
    for network in &mut task.networks {
        if !options.keeps_aliases {
            network.aliases.clear();
        }
        network.aliases.extend(own_alias.map(str::to_owned));
        network.addresses.clear();
    }
}

/// Gives the job new anonymous volumes, as Compose does. Those of the service belong to its containers. `source` is the
/// spec from which the task was copied.
fn give_own_anonymous_volumes(task: &mut TaskSpec, source: &ServiceSpec, service: &Service) {
    let facts = service.spec.facts();
    let Some(container) = task.container_mut() else { return };

    for mount in &mut container.mounts {
        if service.spec.has_as_anonymous(&facts.project, mount) || source.has_inherited(mount) {
            mount.make_temporary();
        }
    }
}

/// Removes the settings that belong to the program of the service, and not to another command.
fn remove_service_settings(container: &mut ContainerSpec) {
    container.remove_option(KEEP_IMAGE_VOLUMES);
    container.remove_hooks();
    container.hostname.clear();
    container.keep_labels_for_run();
    container.tty = false;

    // `NONE` also turns off the health check of the image.
    let disabled = HealthConfig { test: vec!["NONE".to_owned()], ..Default::default() };
    container.healthcheck = Some(disabled);
}

/// The values that templates have in the lowest slot of the service. If each slot has its own volume, the
/// job thus gets the data of that slot.
fn first_task_context(service: &Service, source: &ServiceSpec) -> Context {
    // Jobs number their slots from 0, and replicated services from 1.
    let first_slot = if source.is_job() { "0" } else { "1" };
    Context {
        service_id: service.id.to_string(),
        service_name: service.name().to_owned(),
        service_labels: source.annotations.clone().unwrap_or_default().labels,
        task_slot: first_slot.to_owned(),
        ..Context::default()
    }
}

/// Expands the templates in mount sources and variables with the service's values in `context`. The
/// node would expand them with the name of the job, so that `{{.Service.Name}}-data` would be a new,
/// empty volume. Texts that need the task or its node are left to the node.
fn expand_templates(container: &mut ContainerSpec, context: &Context) {
    let mount_sources = container.mounts.iter_mut().map(|mount| &mut mount.source);
    for text in mount_sources.chain(&mut container.env) {
        let needs_task = TASK_PLACEHOLDERS.iter().any(|placeholder| text.contains(placeholder));
        if !needs_task && let Ok(value) = expand(text, context) {
            // The node expands the text again, which must not change it.
            *text = escape_template(&value);
        }
    }
}

/// Returns a template that expands to exactly `text`: each `{{` becomes an action that prints `{{`.
fn escape_template(text: &str) -> String {
    text.replace("{{", r#"{{"{{"}}"#)
}

/// The registry of an image, or its account at Docker Hub, which decides whether the same credentials
/// apply. `None` for a plain name such as `nginx`.
fn image_owner(image: &str) -> Option<&str> {
    image.split_once('/').map(|(owner, _path)| owner)
}

/// The key in `KEY=VALUE`, or the whole text if it has no value.
fn key(pair: &str) -> &str {
    pair.split('=').next().unwrap_or_default()
}
