//! `swarmctl start` and `restart`.

use std::{collections::BTreeMap, time::Duration};

use clap::Args;
use protocol::{
    compose_project::GROUP_LABEL,
    wire::{Service, ServiceSpec, Task},
};
use rollout::health::{has_ended, has_failed_update, has_turned_unhealthy, is_active};
use swarm_client::{
    Client, Error,
    convergence::{ServiceWaits, Stage},
    object::{mode::scale_spec, service::name, task::is_running},
};
use tokio::time::timeout;

use super::{announce, checked_levels, chosen_services, sent_content::SentContent};
use crate::{
    connection::Connection,
    stack::{
        commands::{
            SelectedServices,
            order::DependencyGraph,
            stop_manner::{StopTimeout, with_manner},
            target::{DeployedProject, hook_owner},
        },
        files::ProjectFiles,
        transition::{Transition, spec_of, write},
    },
    value,
};

/// How long the services of one level may take to run.
pub(crate) const START_TIMEOUT: Duration = Duration::from_secs(600);

/// `swarmctl start`.
#[derive(Args)]
pub(crate) struct StartProject {
    #[command(flatten)]
    selected: SelectedServices,
    /// Maximum time to wait for a service, in seconds or with a unit, 0 for no limit [default: 10m]
    #[arg(long, value_parser = value::seconds_or_span)]
    wait_timeout: Option<Duration>,
}

/// `swarmctl restart`.
#[derive(Args)]
pub(crate) struct RestartProject {
    #[command(flatten)]
    selected: SelectedServices,
    /// Do not restart the services that depend on the named ones with `restart: true`
    #[arg(long)]
    no_deps: bool,
    #[command(flatten)]
    timeout: StopTimeout,
}

pub(crate) async fn start(
    flags: StartProject,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let files = files.followed_by(flags.selected.files);
    let mut project = DeployedProject::open(&files, connection).await?;
    let chosen = startable_services(&mut project, &files, &flags.selected.services.keys).await?;

    let graph = DependencyGraph::read(&mut project, &files).await;
    let needed = graph.with_dependencies(&chosen);
    let services = Vec::from_iter(needed.iter().filter_map(|name| project.named(name)).cloned());

    let limit = match flags.wait_timeout {
        Some(Duration::ZERO) => Duration::MAX,
        given => given.unwrap_or(START_TIMEOUT),
    };
    let start = ServiceStart { limit, ..ServiceStart::new(Transition::Start) };
    start.run(&mut project, &graph, services).await
}

pub(crate) async fn restart(
    flags: RestartProject,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let files = files.followed_by(flags.selected.files);
    let mut project = DeployedProject::open(&files, connection).await?;
    let mut services =
        startable_services(&mut project, &files, &flags.selected.services.keys).await?;

    let graph = DependencyGraph::read(&mut project, &files).await;
    if !flags.no_deps {
        services = graph
            .with_followers(&services)
            .iter()
            .filter_map(|name| project.named(name))
            .cloned()
            .collect();
    }

    let content = SentContent::send(&mut project, &files, &services).await?;
    let restart = ServiceStart { content, ..ServiceStart::new(Transition::Restart) };

    let client = project.client.clone();
    let work = Box::pin(restart.run(&mut project, &graph, services.clone()));
    with_manner(client, &services, flags.timeout.manner(), work).await
}

/// Like `chosen_services`, but fails unless the named services are deployed.
async fn startable_services(
    project: &mut DeployedProject,
    files: &ProjectFiles,
    keys: &[String],
) -> Result<Vec<Service>, Error> {
    project.check_deployed()?;
    for key in keys {
        if spec_of(project.service(key)?).is_placeholder() {
            return Err(Error::Failed(format!(
                "only `run` has used {key} so far: deploy it with `swarmctl up {key}`"
            )));
        }
    }

    chosen_services(project, files, keys).await
}

/// How deployed services are started or restarted.
pub(crate) struct ServiceStart {
    transition: Transition,
    limit: Duration,
    content: SentContent,
    /// The replicas that services get, by their full names.
    pub(crate) replicas: BTreeMap<String, u64>,
}

impl ServiceStart {
    pub(crate) fn new(transition: Transition) -> Self {
        Self {
            transition,
            limit: START_TIMEOUT,
            content: SentContent::default(),
            replicas: BTreeMap::new(),
        }
    }

    /// Changes services. Each level runs before the next begins.
    pub(crate) async fn run(
        &self,
        project: &mut DeployedProject,
        graph: &DependencyGraph,
        mut services: Vec<Service>,
    ) -> Result<(), Error> {
        let tasks = project.tasks().await?;
        services.retain(|service| is_affected(service, project, &tasks));
        let levels = checked_levels(project, graph, &services).await?;

        let client = &mut project.client;
        for turn in levels.into_iter().flat_map(|level| turns(level, &tasks)) {
            let mut waits = ServiceWaits::default();
            for service in &turn {
                let needs_rerun = has_ended(service, &tasks) || has_failed_update(service);
                let written = write(client, service, |spec| self.edit(spec, needs_rerun)).await?;
                announce(service, written.map(|_| self.transition))?;

                let goal =
                    if spec_of(service).is_job() { Stage::Converged } else { Stage::Running };
                waits.add(name(service), &service.id, written, goal);
            }
            await_running(client, waits, self.limit).await?;
        }
        Ok(())
    }

    fn edit(&self, spec: &mut ServiceSpec, needs_rerun: bool) -> Result<(), Error> {
        self.transition.apply(spec, needs_rerun);
        if let Some(&replicas) = self.replicas.get(spec.name()) {
            scale_spec(spec, replicas).map_err(Error::usage)?;
        }
        self.content.apply(spec).map_err(Error::Failed)
    }
}

/// Whether a start concerns a service. A `pre_start` hook runs only while no replica of its service does.
fn is_affected(service: &Service, project: &DeployedProject, tasks: &[Task]) -> bool {
    if let Some(owner) = hook_owner(service) {
        return project.named(owner).is_some_and(|owner| !is_active(owner, tasks));
    }

    let spec = spec_of(service);
    !spec.has_schedule() && !spec.is_placeholder()
}

/// Splits a level, so that the running members of groups follow the other services: the unhealthy members together, and
/// then the serving ones, one at a time.
fn turns(level: Vec<Service>, tasks: &[Task]) -> Vec<Vec<Service>> {
    let has_task = |service: &Service, is_meant: fn(&Task) -> bool| {
        tasks.iter().any(|task| task.service_id == service.id && is_meant(task))
    };

    let mut others = Vec::new();
    let mut unhealthy = Vec::new();
    let mut serving = Vec::new();
    for service in level {
        if spec_of(&service).label(GROUP_LABEL).is_none() || !has_task(&service, is_running) {
            others.push(service);
        } else if has_task(&service, has_turned_unhealthy) {
            unhealthy.push(service);
        } else {
            serving.push(vec![service]);
        }
    }

    let mut turns = vec![others, unhealthy];
    turns.extend(serving);
    turns.retain(|turn| !turn.is_empty());
    turns
}

pub(crate) async fn await_running(
    client: &mut Client,
    mut waits: ServiceWaits,
    limit: Duration,
) -> Result<(), Error> {
    if let Ok(outcome) = timeout(limit, waits.finish(client)).await {
        return outcome;
    }

    Err(Error::Failed(format!(
        "timed out after {} s waiting for a service, so the services that depend on it were not \
         started; last status of {}",
        limit.as_secs(),
        waits.status().unwrap_or_default()
    )))
}

#[cfg(test)]
mod tests {
    use protocol::wire::{ContainerStatus, TaskState, task_status::RuntimeStatus};

    use super::*;

    fn member(id: &str) -> Service {
        let mut spec = ServiceSpec::default();
        spec.annotations.get_or_insert_default().labels.insert(GROUP_LABEL.into(), "etcd".into());
        Service { id: id.into(), spec: Some(spec), ..Default::default() }
    }

    fn running(service: &str) -> Task {
        let mut task = Task { service_id: service.into(), ..Default::default() };
        task.set_desired_state(TaskState::Running);
        task.status.get_or_insert_default().set_state(TaskState::Running);
        task
    }

    #[test]
    fn running_members_restart_one_at_a_time_after_the_stopped_ones() {
        let turns = turns(["a", "b", "c", "d"].map(member).into(), &["a", "b"].map(running));

        let ids =
            |turn: &Vec<Service>| String::from_iter(turn.iter().map(|service| service.id.as_str()));
        assert_eq!(Vec::from_iter(turns.iter().map(ids)), ["cd", "a", "b"]);
    }

    #[test]
    fn unhealthy_member_restarts_before_the_serving_ones() {
        let mut tasks = ["a", "b"].map(running);
        let container = ContainerStatus { is_unhealthy: true, ..Default::default() };
        tasks[1].status.get_or_insert_default().runtime_status =
            Some(RuntimeStatus::Container(container));

        let turns = turns(["a", "b"].map(member).into(), &tasks);

        assert_eq!(turns, [[member("b")], [member("a")]]);
    }
}
