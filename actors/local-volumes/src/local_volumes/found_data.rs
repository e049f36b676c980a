//! Asks the nodes for data of a project that the store lacks, before a deployment calls a place new.

use std::{collections::BTreeMap, time::Duration};

use actors_placement::{
    bindings::{lost_switches::is_report_due, of_volume, record},
    kept_container::has_container,
};
use actors_state::store::View;
use project_plan::found_data::{IdleService, StoredProject};
use protocol::{
    finding::{Finding, FindingCode},
    objects::{Node, Service, Task, TaskState, unix_nanos},
    swarm::{FoundData, PrepareRequest, ProjectData},
    wire::node_status::State,
};
use tokio::time::{Instant, sleep};

use super::{VolumeCalls, logic::restored_folders};

/// How long a deployment waits for the answers of all nodes.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// How long it waits before that for the nodes to register with, and report to, a restored manager that has just started.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(5);
const REGISTRATION_POLL_INTERVAL: Duration = Duration::from_millis(50);

impl VolumeCalls {
    /// Returns what the nodes have of a project beyond its record, or `None` if there is no reason to ask them. A node
    /// that is ready and does not answer costs a warning.
    pub async fn find_unrecorded_data(
        &self,
        request: &PrepareRequest,
        warnings: &mut Vec<Finding>,
    ) -> Option<FoundData> {
        if !stored_project(&self.store.view(), request).may_lack_data_of(request) {
            return None;
        }

        if self.store.view().is_after_restore() {
            self.wait_for_first_reports(&request.project).await;
        }
        let view = self.store.view();
        let ready = nodes_in_state(&view, State::Ready).map(|node| node.id.clone()).collect();

        let calls = self.nodes();
        let (listed, errors) =
            calls.find_project_data(&view, ready, &request.project, ANSWER_TIMEOUT).await;
        for error in &errors {
            let message = format!("cannot look for earlier data of this project on {error}");
            warnings.push(FindingCode::CheckIncomplete.general(message));
        }

        let mut stored = stored_project(&view, request);
        let names = listed.iter().map(|copy| &copy.name);
        stored.known_volumes = names.filter(|name| is_known(&view, name)).cloned().collect();

        let mut found = stored.unrecorded_data(&listed, |id| view.node_name(id).to_owned());
        found.is_after_restore = view.is_after_restore();
        name_unasked_nodes(&mut found, &view);

        let have_all_answered = errors.is_empty()
            && found.awaited_node_names.is_empty()
            && found.absent_node_names.is_empty();
        let is_whole_project = request.unselected_services.is_empty() && request.create.is_none();
        found.is_complete = have_all_answered && is_whole_project;
        Some(found)
    }

    async fn wait_for_first_reports(&self, project: &str) {
        let began = Instant::now();
        let is_any_due = |view: &View| {
            let survey = restored_folders::progress(view, project).unwrap_or_default();
            nodes_in_state(view, State::Unknown).next().is_some() || is_report_due(view, &survey)
        };

        while began.elapsed() < REGISTRATION_TIMEOUT && is_any_due(&self.store.view()) {
            sleep(REGISTRATION_POLL_INTERVAL).await;
        }
    }
}

fn name_unasked_nodes(found: &mut FoundData, view: &View) {
    let states = [State::Unknown, State::Down, State::Disconnected];

    for node in states.into_iter().flat_map(|state| nodes_in_state(view, state)) {
        let name = view.node_name(node.id.as_str()).to_owned();

        if node.status.state() == State::Unknown && node.status.is_awaited_after_restore() {
            found.awaited_node_names.push(name);
        } else {
            found.absent_node_names.push(name);
        }
    }
}

/// Returns the nodes in a state that can answer. A Docker engine that has joined without `swarmd` cannot.
fn nodes_in_state(view: &View, state: State) -> impl Iterator<Item = &Node> {
    let nodes = view.nodes().map(|node| &**node);
    nodes.filter(move |node| node.status.state() == state && node.program().has_extensions())
}

fn stored_project(view: &View, request: &PrepareRequest) -> StoredProject {
    let services = request.services.iter().chain(&request.unselected_services);
    let names = services.filter_map(|service| Some(service.spec.as_ref()?.name()));
    let deployed = names.filter(|name| view.service_named(name).is_some());

    let founded_at = view.clusters().find_map(|cluster| cluster.meta.created_at);
    let intact_since = founded_at.filter(|_| !view.is_after_restore());

    let data = view.project_data(&request.project).unwrap_or_default();

    StoredProject {
        intact_since_unix_nanos: intact_since.as_ref().map(unix_nanos),
        name: request.project.clone(),
        deployed: deployed.map(str::to_owned).collect(),
        idle: idle_services(view, request, &data),
        data,
        ..Default::default()
    }
}

/// Returns the services of the files that do not run in the cluster, by their keys.
fn idle_services(
    view: &View,
    request: &PrepareRequest,
    data: &ProjectData,
) -> BTreeMap<String, IdleService> {
    let services = request.services.iter().chain(&request.unselected_services);
    let mut idle = BTreeMap::new();

    for spec in services.filter_map(|service| service.spec.as_ref()) {
        let key = spec.container().and_then(|container| container.compose_service_key());
        let Some(key) = key.filter(|_| spec.hook_owner().is_none()) else { continue };

        let deployed = view.service_named(spec.name());
        if deployed.is_some_and(|service| is_in_operation(view, service)) {
            continue;
        }

        let own_uses = data.uses.iter().filter(|one| one.service == spec.name());
        let mut anonymous = own_uses.filter(|one| one.is_anonymous(&request.project));
        let service = IdleService {
            name: spec.name().to_owned(),
            last_generation: deployed.and_then(|service| last_generation(view, service)),
            has_bound_volume: anonymous.any(|one| is_known(view, &one.location)),
        };
        idle.insert(key.to_owned(), service);
    }
    idle
}

/// Whether a service has started and is not stopped. A service that is merely deployed, as by `create`, `run` or a failed
/// `up`, keeps nobody from using Docker Compose.
pub fn is_in_operation(view: &View, service: &Service) -> bool {
    !service.spec.is_stopped() && view.tasks_of_service(&service.id).any(|task| has_started(task))
}

/// Returns when the last task of a service that has started was created.
fn last_generation(view: &View, service: &Service) -> Option<i64> {
    let started = view.tasks_of_service(&service.id).filter(|task| has_started(task));
    started.filter_map(|task| task.meta.created_at.as_ref().map(unix_nanos)).max()
}

fn has_started(task: &Task) -> bool {
    has_container(task) || matches!(task.status.state, TaskState::RUNNING | TaskState::COMPLETE)
}

/// Whether the store knows a volume, so that it is unused on purpose if no record of a project names it.
fn is_known(view: &View, volume: &str) -> bool {
    !volume.is_empty()
        && (of_volume(view, volume).next().is_some() || record(view, volume).is_released)
}
