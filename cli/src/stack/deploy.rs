//! `stack deploy`: writes a plan, each service once those that it depends on are ready.

use std::{collections::BTreeMap, time::Duration};

use clap::{Args, builder::NonEmptyStringValueParser};
use compose::{Condition, Stack};
use protocol::wire::{
    CreateNetworkRequest, CreateServiceRequest, RemoveServiceRequest, Service, ServiceSpec,
    UpdateServiceRequest, container_spec::PullOptions, port_config::PublishMode,
};
use swarm_client::{
    Client, Error,
    convergence::{POLL_TIMEOUT, ServiceWaits, Stage},
    object::{mode::is_job, service::name},
    payload::versions,
    retry::retry_on_conflict,
    spec_warnings,
};
use tokio::time::{sleep, timeout};

use super::{
    changes,
    files::ComposeFiles,
    images::ImageResolution,
    objects,
    plan::{PayloadWrite, PlannedService, StackPlan},
    references::PayloadVersion,
};
use crate::{
    annotations, connection::Connection, output::Format, service::ApplyOptions, text, value,
    wait::ServiceBars,
};

/// The maximum number of warnings about networks and ports after a deployment.
const NETWORK_WARNINGS_MAX: usize = 20;

/// `stack deploy`.
#[derive(Args)]
pub(crate) struct DeployStack {
    /// Stack name [default: `name` in the compose files]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    stack: Option<String>,
    #[command(flatten)]
    files: ComposeFiles,
    /// Remove services that are no longer in the compose files
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    prune: Option<bool>,
    /// Send the credentials of `docker login` to the nodes that pull the images
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    with_registry_auth: Option<bool>,
    /// When to ask the registries for the digests of the images
    #[arg(long, value_enum, default_value = "always")]
    resolve_image: ImageResolution,
    #[command(flatten)]
    manner: ApplyOptions,
}

pub(super) async fn deploy(flags: DeployStack, connection: &Connection) -> Result<(), Error> {
    let (mut stack, manner) = (flags.files.stack(flags.stack)?, flags.manner);
    if flags.with_registry_auth == Some(true) {
        add_credentials(&mut stack)?;
    }
    let mut client = connection.open().await?;
    client.check_reads_values().await?;
    let specs: Vec<_> = stack.services.iter().map(|service| &service.spec).collect();
    text::warn(&spec_warnings::of_stack(&mut client, &specs).await);
    let mut plan = Box::pin(StackPlan::new(
        &mut client,
        stack,
        flags.prune == Some(true),
        flags.resolve_image,
    ))
    .await?;
    let changes = changes::changes(&plan);
    if manner.dry_run {
        return changes::print(&changes, manner.format);
    }
    // Only a flag ends the wait for dependencies; a missing terminal does not.
    let limit = manner.wait(true);
    if limit.is_none() && plan.services.iter().any(|service| !service.wanted.depends_on.is_empty())
    {
        let text = "with --detach, depends_on only orders the writes: no service waits for another";
        text::warn(&[text.to_owned()]);
    }
    let pending = std::mem::take(&mut plan.services);
    let (waits, bars) = (ServiceWaits::default(), ServiceBars::new(manner.quiet));
    let mut rollout = Rollout {
        client,
        plan,
        pending,
        networked: Vec::new(),
        waits,
        bars,
        format: manner.format,
    };
    Box::pin(rollout.prune_and_write_resources()).await?;
    let outcome = Box::pin(rollout.write_services(limit, manner.wait_here().is_some())).await;
    // Warnings that come later than this are left to `service explain`.
    let _ = timeout(POLL_TIMEOUT, rollout.warn_of_networks()).await;
    outcome?;
    match manner.format {
        Format::Json => changes::print(&changes, Format::Json),
        Format::Table | Format::Template(_) => Ok(()),
    }
}

fn add_credentials(stack: &mut Stack) -> Result<(), Error> {
    let mut has_any = false;
    for container in stack.services.iter_mut().filter_map(|service| service.spec.container_mut()) {
        let registry_auth = match protocol::image::is_host(&container.image) {
            true => String::new(),
            false => value::registry_auth(&container.image)?,
        };
        has_any |= !registry_auth.is_empty();
        container.pull_options =
            (!registry_auth.is_empty()).then_some(PullOptions { registry_auth });
    }
    if !has_any {
        text::warn(&["no credentials for any image: `docker login` has stored none".to_owned()]);
    }
    Ok(())
}

/// A deployment in progress.
struct Rollout {
    client: Client,
    plan: StackPlan,
    /// The services that are not written yet, each after those that it depends on.
    pending: Vec<PlannedService>,
    /// The names and IDs of the others, if they have networks or ingress ports.
    networked: Vec<(String, String)>,
    waits: ServiceWaits,
    bars: ServiceBars,
    format: Format,
}

impl Rollout {
    fn report(&mut self, line: &str) -> Result<(), Error> {
        if self.format == Format::Json {
            return Ok(());
        }
        self.bars.erase();
        text::print_line(line)
    }

    /// Prunes services, and writes the networks, secrets and configs.
    async fn prune_and_write_resources(&mut self) -> Result<(), Error> {
        for service in std::mem::take(&mut self.plan.pruned) {
            self.report(&format!("Removing service {}", name(&service)))?;
            self.client
                .control
                .remove_service(RemoveServiceRequest { service_id: service.id })
                .await?;
        }
        for network in std::mem::take(&mut self.plan.networks) {
            let name = annotations::name(network.value.annotations.as_ref()).to_owned();
            self.report(&format!("Creating network {name}"))?;
            let created = self
                .client
                .control
                .create_network(CreateNetworkRequest { spec: Some(network.value) });
            let created =
                created.await.map_err(|status| network.place.diagnostic(Error::from(status)))?;
            self.plan
                .references
                .networks
                .insert(name, created.into_inner().network.unwrap_or_default().id);
        }
        for (kind, write) in std::mem::take(&mut self.plan.payloads) {
            match write {
                PayloadWrite::Create { name: shared, spec } => {
                    let name = annotations::name(spec.value.annotations.as_ref()).to_owned();
                    self.report(&format!("Creating {} {name}", kind.noun()))?;
                    let created = self.client.create_payload(kind, spec.value).await;
                    let id = created.map_err(|error| spec.place.diagnostic(error))?;
                    self.plan.references.add(kind, &shared, PayloadVersion { id, name });
                }
                PayloadWrite::Relabel(object) => {
                    self.report(&format!("Updating {} {}", kind.noun(), versions::name(&object)))?;
                    self.client.update_payload(kind, object).await?;
                }
            }
        }
        Ok(())
    }

    /// Writes the services. With a `limit`, it waits that long for their dependencies, and if `converges`,
    /// for all of them.
    async fn write_services(
        &mut self,
        limit: Option<Duration>,
        converges: bool,
    ) -> Result<(), Error> {
        let longest = limit.unwrap_or(Duration::MAX);
        let stopped = tokio::select! {
            biased;
            _ = tokio::signal::ctrl_c() => "stopped waiting".to_owned(),
            () = sleep(longest) => format!("timed out after {} s (--wait-timeout)", longest.as_secs_f64()),
            outcome = Box::pin(self.follow(limit.is_some(), converges)) => {
                return outcome.map_err(|error| self.with_pending(&error.to_string()));
            }
        };
        let status = self.waits.status().map(|status| format!("; last status of {status}"));
        let text = format!("{stopped}, written services continue in the background");
        Err(self.with_pending(&(text + &status.unwrap_or_default())))
    }

    /// Says where the networks and ports of the services do not work.
    async fn warn_of_networks(&mut self) {
        let mut count = 0;
        for (name, id) in &self.networked {
            let warnings = self.client.network_warnings(id).await;
            text::warn(&warning_lines(name, &warnings, count));
            count += warnings.len();
            if count > NETWORK_WARNINGS_MAX {
                break;
            }
        }
    }

    /// Returns an error that also names the services that a failure has kept from being written.
    fn with_pending(&self, why: &str) -> Error {
        let names: Vec<_> = self
            .pending
            .iter()
            .filter(|one| one.spec.is_some())
            .map(PlannedService::name)
            .collect();
        Error::Failed(match names.is_empty() {
            true => why.to_owned(),
            false => format!("{why}; not deployed yet: {}", objects::listed(names)),
        })
    }

    async fn follow(&mut self, is_ordered: bool, converges: bool) -> Result<(), Error> {
        // A service that does not change waits for nothing.
        let awaited = |service: &PlannedService| {
            let all =
                service.wanted.depends_on.iter().filter(|_| is_ordered && service.spec.is_some());
            all.map(|(name, condition)| (name.clone(), stage(*condition))).collect::<Vec<_>>()
        };
        let mut goals = BTreeMap::<String, Stage>::new();
        for (name, stage) in self.pending.iter().flat_map(awaited) {
            goals.entry(name).and_modify(|goal| *goal = stage.max(*goal)).or_insert(stage);
        }
        loop {
            let mut index = 0;
            while let Some(next) = self.pending.get(index) {
                if !awaited(next).iter().all(|(name, stage)| self.waits.has_reached(name, *stage)) {
                    index += 1;
                    continue;
                }
                let service = self.write(index).await?;
                if service.spec.as_ref().is_some_and(is_networked) {
                    self.networked.push((name(&service).to_owned(), service.id.clone()));
                }
                let is_changed = self.pending.remove(index).spec.is_some();
                // Tasks that ran before need not prove that they are stable.
                let end =
                    if is_changed || is_job(&service) { Stage::Converged } else { Stage::Running };
                if let Some(goal) = goals.get(name(&service)).copied().max(converges.then_some(end))
                {
                    let version = service.spec_version.map(|version| version.index);
                    self.waits.add(name(&service), &service.id, version, goal);
                }
            }
            if self.pending.is_empty() && self.waits.status().is_none() {
                return Ok(());
            }
            let polled = self.waits.poll(&mut self.client).await;
            self.bars.draw(&self.waits);
            polled?;
        }
    }

    /// Creates or updates a pending service unless it is unchanged, and returns it.
    async fn write(&mut self, index: usize) -> Result<Service, Error> {
        let PlannedService { running, spec, .. } = &self.pending[index];
        let name = self.pending[index].name();
        self.report(&match (running, spec) {
            (None, _) => format!("Creating service {name}"),
            (Some(running), Some(_)) => format!("Updating service {name} (id: {})", running.id),
            (Some(_), None) => format!("Keeping service {name}"),
        })?;
        let Self { client, plan, pending, .. } = self;
        let PlannedService { wanted, running, spec } = &pending[index];
        let written = retry_on_conflict(async || {
            let running = match running {
                Some(running) if spec.is_none() => return Ok(running.clone()),
                // It may have changed during the wait for its dependencies.
                Some(running) => client.service(&running.id).await?,
                None => {
                    let request = CreateServiceRequest { spec: plan.spec(wanted, None) };
                    let created = client.control.create_service(request).await?;
                    return Ok(created.into_inner().service.unwrap_or_default());
                }
            };
            let Some(spec) = plan.spec(wanted, Some(&running)) else { return Ok(running) };
            let service_version = running.meta.and_then(|meta| meta.version);
            let request = UpdateServiceRequest {
                service_id: running.id,
                service_version,
                spec: Some(spec),
                ..UpdateServiceRequest::default()
            };
            Ok(client
                .control
                .update_service(request)
                .await?
                .into_inner()
                .service
                .unwrap_or_default())
        });
        Box::pin(written).await.map_err(|error| wanted.place.diagnostic(error).into())
    }
}

/// Whether a service has networks or ingress ports.
pub(super) fn is_networked(spec: &ServiceSpec) -> bool {
    let mut ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    spec.task.as_ref().is_some_and(|task| !task.networks.is_empty())
        || ports.any(|port| port.publish_mode() == PublishMode::Ingress)
}

/// Returns the lines for the network warnings of a service, after `shown` warnings of other services.
pub(super) fn warning_lines(name: &str, warnings: &[String], shown: usize) -> Vec<String> {
    let room = NETWORK_WARNINGS_MAX.saturating_sub(shown);
    let mut lines: Vec<_> =
        warnings.iter().take(room).map(|one| format!("service {name}: {one}")).collect();
    if warnings.len() > room {
        lines.push(
            "more warnings are left out: `swarmctl service explain NAME` shows those of a service"
                .to_owned(),
        );
    }
    lines
}

fn stage(condition: Condition) -> Stage {
    match condition {
        Condition::Started => Stage::Started,
        Condition::Healthy => Stage::Running,
        Condition::Completed => Stage::Converged,
    }
}
