//! One task: its state, addresses, usage, logs, and the spec that it was created with.

use maud::{Html, html};
use protocol::{
    swarm::{TaskExplanation, TaskSummary, UsageSample},
    wire::{
        GetTaskRequest, ServiceSpec, Task, TaskState, TaskStatus, node_status::State,
        task_status::RuntimeStatus,
    },
};
use swarm_client::{Error, human, object::task::service_name};

use super::{logs, service::why_not_running};
use crate::{
    feeds::{ClusterState, LogFilter, in_time, last_answer},
    health::Health,
    visit::{Content, Visit},
    widgets::{
        ROWS_MAX, age, card, configuration::configuration, link, node_link, port, short,
        usage_of_task,
    },
};

/// How much of the ID of a container is shown: as much as `docker ps` shows.
const CONTAINER_ID_CHARS: usize = 12;

/// All that the dashboard knows about the state of a task.
struct TaskReport<'t> {
    task: &'t Task,
    status: TaskStatus,
    /// Why the task does not run, if the leader has said so.
    explanation: Option<&'t TaskExplanation>,
    usage: Option<UsageSample>,
}

/// Renders the page of the task whose ID is in the address. There are no feeds for the explanation and the usage of
/// a single task, so both are picked from those of its service.
pub(crate) async fn render(visit: Visit) -> Result<Content, Error> {
    let task = read_task(&visit).await?;
    let filter =
        LogFilter { task_id: Some(task.id.clone()), ..logs::filter(&visit, &task.service_id) };
    let (tail, details, usage) = tokio::join!(
        visit.feeds.logs(&filter),
        visit.feeds.details(&task.service_id),
        visit.feeds.usage(&task.service_id, &task.node_id)
    );

    let explanation = last_answer(&details).and_then(|details| {
        details.explanation.tasks.iter().find(|explained| explained.task_id == task.id)
    });
    let usage = last_answer(&usage).and_then(|usage| usage_of_task(usage, &task.id));
    let status = task.status.clone().unwrap_or_default();
    let report = TaskReport { task: &task, status, explanation, usage };

    let title = title(&task);
    // `configuration` renders service specs, so the task's spec is wrapped in an otherwise empty service spec.
    let spec = ServiceSpec { task: task.spec.clone(), ..Default::default() };
    let body = html! {
        h1 { (title) " " (report.health(&visit.cluster)) }
        (identity(&visit.cluster, &task))
        (report.state_card(&visit.cluster))
        (logs::section(&filter, &tail.unwrap_or_default(), &[]))
        (configuration(&spec, &visit.cluster.summary.networks))
    };
    Ok(Content { title, body })
}

/// Asks the leader for the task, because the summary of the cluster has no single tasks.
async fn read_task(visit: &Visit) -> Result<Task, Error> {
    let request = GetTaskRequest { task_id: visit.name.clone() };
    let response = in_time(visit.client()?.control.get_task(request)).await?;
    Ok(response.into_inner().task.unwrap_or_default())
}

/// Names a task after its service, and after its slot if it has one.
fn title(task: &Task) -> String {
    let service = service_name(task);
    if task.has_slot() {
        format!("Task {service}.{}", task.slot)
    } else {
        format!("Task of {service}")
    }
}

/// Renders the ID of a task, with links to its service and its node.
fn identity(cluster: &ClusterState, task: &Task) -> Html {
    html! {
        p.facts {
            code { (task.id) }
            span { "service " (link("services", service_name(task))) }
            @if !task.node_id.is_empty() {
                span { "node " (node_link(&task.node_id, cluster.node_name(&task.node_id))) }
            }
        }
    }
}

impl TaskReport<'_> {
    /// Returns the health of the task. It builds the `TaskSummary` from which tables of tasks get their health, so
    /// that this page agrees with those tables.
    fn health(&self, cluster: &ClusterState) -> Health {
        let is_live = (TaskState::Assigned..=TaskState::Running).contains(&self.status.state());
        let node = cluster.summary.nodes.iter().find(|node| node.id == self.task.node_id);
        let node_status = node.and_then(|node| node.status.as_ref());
        let is_node_down = node_status.is_some_and(|status| status.state() == State::Down);

        let last_end = self.explanation.and_then(|explanation| explanation.last_end.as_ref());
        Health::of_task(&TaskSummary {
            state: self.status.state,
            desired_state: self.task.desired_state,
            error: self.status.err.clone(),
            recorded_error_reason: self.status.recorded_error_reason.clone(),
            is_lost: is_live && is_node_down,
            is_unhealthy: self.status.is_unhealthy(),
            is_being_stopped_by_node: self.status.is_being_stopped_by_node(),
            follows_failure: last_end.is_some_and(|end| !end.error.is_empty()),
            ..Default::default()
        })
    }

    /// Renders what is wrong with the task, and then its times, process, usage and addresses.
    fn state_card(&self, cluster: &ClusterState) -> Html {
        let Self { task, status, .. } = self;
        let body = html! {
            @if let Some(explanation) = self.explanation {
                div { (why_not_running(cluster, explanation)) }
            } @else if !status.err.is_empty() {
                p { (short(&status.err)) }
            }
            p.facts {
                span { "created " (age(task.meta.and_then(|meta| meta.created_at))) }
                span { "changed " (age(status.timestamp)) }
                span { "desired state " (task.desired_state().as_str_name().to_lowercase()) }
                (self.process())
                @if let Some(usage) = self.usage {
                    span { "CPU " (human::cpu_percent(usage.nano_cpus)) }
                    span { "memory " (human::bytes(usage.memory_bytes as i64)) }
                }
                (self.addresses_and_ports())
            }
        };
        card("State", body)
    }

    /// Renders the exit code of a task that has ended, or else its process ID, which is 0 while unknown. The
    /// container ID follows, unless it only repeats the ID of the task.
    fn process(&self) -> Html {
        let Some(RuntimeStatus::Container(container)) = &self.status.runtime_status else {
            return html! {};
        };
        let has_ended = self.status.state() > TaskState::Running;
        let id = &container.container_id;
        let has_own_id = !id.is_empty() && *id != self.task.id;

        html! {
            @if has_ended {
                span { "exit code " (container.exit_code) }
            } @else if container.pid != 0 {
                span { "process " (container.pid) }
            }
            @if has_own_id { span { "container " code { (format!("{id:.CONTAINER_ID_CHARS$}")) } } }
        }
    }

    /// Renders where the task can be reached: in its networks, and on its node.
    fn addresses_and_ports(&self) -> Html {
        let addresses = self.task.networks.iter().flat_map(|network| &network.addresses);
        let ports = self.status.port_status.iter().flat_map(|status| &status.ports);

        html! {
            @for address in addresses.take(ROWS_MAX) { span.tag { (address) } }
            @for published in ports.take(ROWS_MAX) { span.tag { (port(published)) } }
        }
    }
}
