//! `service ps` and `node ps`: the tasks of services or nodes as Docker's command line shows them.

use std::collections::BTreeSet;

use clap::Args;
use protocol::{
    cluster_image,
    image::ImageReference,
    wire::{Task, TaskState, TaskStatus, list_tasks_request},
};
use serde_json::{Value, json};
use swarm_client::{
    Client, Error,
    object::task::{Instance, created, failure, image, service_name},
    resolve::NodeNames,
};

use super::{
    container_state::ContainerFields,
    last_state,
    lost::{is_lost, task_json},
    ports,
};
use crate::{
    output::{self, Format, Listing, Template, json},
    text::{
        self, Page,
        human::{self, capitalized},
        table::{Layout, Table},
    },
};

/// The maximum length of an error, unless `--no-trunc` is given.
const ERROR_CHARS_MAX: usize = 30;

const COLUMNS: [&str; 8] =
    ["ID", "NAME", "IMAGE", "NODE", "DESIRED STATE", "CURRENT STATE", "ERROR", "PORTS"];

/// The flags of both commands.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct PsOptions {
    /// Do not shorten errors and images
    #[arg(long)]
    no_trunc: bool,
    #[command(flatten)]
    listing: Listing,
}

/// Prints the tasks that match the filters and a scope, which adds the services or nodes.
pub(crate) async fn print(
    client: &mut Client,
    options: &PsOptions,
    scope: impl FnOnce(&mut list_tasks_request::Filters),
) -> Result<(), Error> {
    let mut filters = options.filters(client).await?;
    scope(&mut filters);
    let tasks = client.tasks(filters).await?;
    print_tasks(client, options, tasks).await
}

impl PsOptions {
    pub(crate) async fn filters(
        &self,
        client: &mut Client,
    ) -> Result<list_tasks_request::Filters, Error> {
        output::tasks(client, &self.listing.output.filter).await
    }

    /// Removes the filters with a key that the caller applies itself, and returns their values.
    pub(crate) fn take_filters(&mut self, key: &str) -> Vec<String> {
        self.listing
            .output
            .filter
            .extract_if(.., |filter| filter.key == key)
            .map(|filter| filter.value)
            .collect()
    }

    pub(crate) fn listing(&self) -> &Listing {
        &self.listing
    }

    pub(crate) fn is_whole(&self) -> bool {
        self.no_trunc
    }

    /// Whether a person reads the listing, and has not selected its tasks by filters.
    pub(crate) fn is_plain_table(&self) -> bool {
        let Listing { quiet, output } = &self.listing;
        !quiet && output.filter.is_empty() && output.format == Format::Table
    }
}

/// Prints tasks in the format that the options ask for.
pub(crate) async fn print_tasks(
    client: &mut Client,
    options: &PsOptions,
    mut tasks: Vec<Task>,
) -> Result<(), Error> {
    let Listing { quiet, output } = &options.listing;
    if let Some(template) = options.listing.template() {
        return print_template(client, tasks, template).await;
    }
    let global = client.global_services(&tasks).await?;
    tasks.sort_by_cached_key(|task| (place(task, &global), created(task)));
    if *quiet {
        return text::print(&Page::of_lines(tasks.iter().map(|task| &task.id)));
    }

    let mut nodes = NodeNames::default();
    nodes.request(client, tasks.iter().map(|task| &*task.node_id)).await;
    if output.format == Format::Json {
        return json::print(&Vec::from_iter(tasks.iter().map(|task| task_json(task, &nodes))));
    }

    let service = |task| client.name_or_id(service_name(task), &task.service_id);
    text::print(&table(&tasks, &global, &nodes, service, options.no_trunc))
}

/// The name and the ID of a task's service, and its instance: what tasks are sorted by.
fn place(task: &Task, global: &BTreeSet<String>) -> (String, String, Instance) {
    let instance = Instance::of(task, global.contains(&task.service_id));
    (service_name(task).to_owned(), task.service_id.clone(), instance)
}

/// The sorted tasks. Below the current task of an instance, the others are indented.
fn table<'t>(
    tasks: &'t [Task],
    global: &BTreeSet<String>,
    nodes: &NodeNames,
    service: impl Fn(&'t Task) -> &'t str,
    is_whole: bool,
) -> Page {
    // In each instance, the task that should run comes first: after a rollback, it need not be the newest. The sort
    // is stable, so the other tasks keep their order.
    let mut tasks: Vec<_> = tasks.iter().collect();
    tasks.sort_by_cached_key(|task| {
        let is_given_up = task.desired_state() > TaskState::Running;
        (place(task, global), is_given_up)
    });

    let mut table = Table::plain(&COLUMNS);
    let mut last = None;
    for task in tasks {
        let place = place(task, global);
        let name = name(service(task), &place.2);
        let name = match last.as_ref() == Some(&place) {
            // Network attachments have no service, and no history.
            _ if task.service_id.is_empty() => task.id.clone(),
            true => format!(" \\_ {name}"),
            false => name,
        };
        let image = image(task.spec.as_ref());
        let tag = name_in_files(task).unwrap_or(ImageReference::of(image).without_digest);
        let error = error_text(task, nodes);
        let error = if is_whole { error } else { human::shortened(&error, ERROR_CHARS_MAX) };
        let error = if error.is_empty() { error } else { format!("\"{error}\"") };
        table.row(&[
            &task.id,
            &name,
            if is_whole { image } else { tag },
            nodes.name(&task.node_id),
            &capitalized(task.desired_state().as_str_name()),
            &current_state(task, nodes),
            &error,
            &ports(task, "*"),
        ]);
        last = Some(place);
    }
    table.align(Layout::PS)
}

fn name_in_files(task: &Task) -> Option<&str> {
    cluster_image::name_in_files(image(task.spec.as_ref()), task.service_annotations.as_ref())
}

/// Returns the column `CURRENT STATE` of a task. The last report of a lost task is not current.
fn current_state(task: &Task, nodes: &NodeNames) -> String {
    if is_lost(task, nodes) { "Lost".to_owned() } else { capitalized(&last_state(task)) }
}

/// Returns the column `ERROR` of a task, which also says why a task is lost.
fn error_text(task: &Task, nodes: &NodeNames) -> String {
    if task.is_stopped_outside() {
        return protocol::reason::STOPPED_OUTSIDE.to_owned();
    }

    let error = failure(task);
    let has_ended = task.status.as_ref().is_some_and(|status| status.state() > TaskState::Running);

    if error.is_empty() && !has_ended && nodes.is_down(&task.node_id) {
        return "node is down".to_owned();
    }
    error
}

/// Prints tasks with a template, by instance and the newest first.
pub(super) async fn print_template(
    client: &mut Client,
    tasks: Vec<Task>,
    template: Template,
) -> Result<(), Error> {
    template.print(template_rows(client, tasks).await?.into_iter().map(|row| row.fields))
}

/// A task, and what a template can print of it.
pub(crate) struct TemplateRow {
    pub(crate) task: Task,
    pub(crate) fields: Value,
}

/// Returns a row for each task, by instance and the newest first.
pub(crate) async fn template_rows(
    client: &mut Client,
    mut tasks: Vec<Task>,
) -> Result<Vec<TemplateRow>, Error> {
    let global = client.global_services(&tasks).await?;
    tasks.sort_by_cached_key(|task| (place(task, &global), created(task)));
    let mut nodes = NodeNames::default();
    nodes.request(client, tasks.iter().map(|task| &*task.node_id)).await;

    let fields_of = |task: &Task| {
        let service = client.name_or_id(service_name(task), &task.service_id);
        let container = task.status.as_ref().and_then(TaskStatus::container);
        let fields = if is_lost(task, &nodes) {
            ContainerFields::unknown()
        } else {
            ContainerFields::of(task, &text::now())
        };

        json!({
            "ID": task.id,
            "Name": name(service, &place(task, &global).2),
            "Service": service,
            "Image": image(task.spec.as_ref()),
            "Node": nodes.name(&task.node_id),
            "DesiredState": capitalized(task.desired_state().as_str_name()),
            "CurrentState": current_state(task, &nodes),
            "Error": error_text(task, &nodes),
            "Ports": ports(task, "*"),
            "ContainerID": container.map_or("", |container| &container.container_id),
            "State": fields.state,
            "Health": fields.health,
            "Status": fields.status,
            "ExitCode": fields.exit_code,
        })
    };
    Ok(tasks.into_iter().map(|task| TemplateRow { fields: fields_of(&task), task }).collect())
}

/// The name of the tasks of an instance: `web.1`.
fn name(service: &str, instance: &Instance) -> String {
    match instance {
        Instance::Slot(slot) => format!("{service}.{slot}"),
        Instance::Node(id) => format!("{service}.{id}"),
    }
}

#[cfg(test)]
mod tests {
    use protocol::wire::{
        Annotations, ContainerSpec, ContainerStatus, Meta, Node, NodeStatus, TaskSpec, TaskStatus,
        node_status::State, task_spec::Runtime, task_status::RuntimeStatus,
    };

    use super::*;

    fn task(id: &str, slot: u64, seconds: i64, state: TaskState, exit_code: i32) -> Task {
        let created_at = Some(prost_types::Timestamp { seconds, nanos: 0 });
        let image = "redis:3@sha256:1".to_owned();
        let runtime = Runtime::Container(ContainerSpec { image, ..ContainerSpec::default() });
        let container = ContainerStatus { exit_code, ..ContainerStatus::default() };
        Task {
            id: id.to_owned(),
            slot,
            node_id: "n1".to_owned(),
            service_id: "s1".to_owned(),
            service_annotations: Some(Annotations { name: "web".to_owned(), ..Default::default() }),
            meta: Some(Meta { created_at, ..Meta::default() }),
            spec: Some(TaskSpec { runtime: Some(runtime), ..TaskSpec::default() }),
            status: Some(TaskStatus {
                state: state.into(),
                runtime_status: Some(RuntimeStatus::Container(container)),
                ..TaskStatus::default()
            }),
            desired_state: TaskState::Running.into(),
            ..Task::default()
        }
    }

    fn rows(tasks: &[Task], global: &[&str], is_whole: bool) -> Vec<String> {
        let global = global.iter().map(|id| (*id).to_owned()).collect();
        let table = table(tasks, &global, &NodeNames::default(), service_name, is_whole);
        let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
        table.lines().map(words).collect()
    }

    #[test]
    fn earlier_tasks_of_a_slot_are_indented_below_the_newest() {
        let tasks = [
            task("c", 1, 3, TaskState::Running, 0),
            task("b", 1, 2, TaskState::Failed, 3),
            task("a", 2, 1, TaskState::Shutdown, 143),
        ];
        let expected = [
            "ID NAME IMAGE NODE DESIRED STATE CURRENT STATE ERROR PORTS",
            "c web.1 redis:3 n1 Running Running",
            "b \\_ web.1 redis:3 n1 Running Failed \"exit code 3\"",
            "a web.2 redis:3 n1 Running Shutdown",
        ];
        assert_eq!(rows(&tasks, &[], false), expected);
        assert!(rows(&tasks, &[], true)[1].contains(" redis:3@sha256:1 "), "it is not shortened");
    }

    #[test]
    fn sent_image_has_the_name_of_the_compose_file() {
        let mut sent = task("a", 1, 1, TaskState::Running, 0);
        let container = sent.spec.as_mut().and_then(TaskSpec::container_mut).unwrap();
        container.image = format!("{}redis@sha256:1", cluster_image::PREFIX);
        let labels = &mut sent.service_annotations.as_mut().unwrap().labels;
        labels.insert(rollout::compare::IMAGE_LABEL.to_owned(), "redis:7".to_owned());

        assert!(rows(&[sent], &[], false)[1].starts_with("a web.1 redis:7 "));
    }

    #[test]
    fn task_that_should_run_is_above_a_newer_one_that_was_shut_down() {
        // Both tasks are in slot 1, and were created at seconds 1 and 2. A rollback can leave a slot like this.
        let staying = task("a", 1, 1, TaskState::Running, 0);
        let mut newer = task("b", 1, 2, TaskState::Shutdown, 0);
        newer.set_desired_state(TaskState::Shutdown);

        let rows = rows(&[newer, staying], &[], false);

        let below_header = &rows[1];
        // A row begins with the task's ID and `SERVICE.SLOT`, and `task` calls the service `web`.
        assert!(below_header.starts_with("a web.1 "));
    }

    /// Whether the table says "node is down" for a task and its node in these states.
    fn says_node_is_down(node_state: State, task_state: TaskState) -> bool {
        let status = Some(NodeStatus { state: node_state.into(), ..NodeStatus::default() });
        let mut nodes = NodeNames::default();
        // `task` puts every task on the node `n1`.
        nodes.add(Node { id: "n1".to_owned(), status, ..Node::default() });

        let tasks = [task("a", 1, 1, task_state, 0)];
        table(&tasks, &BTreeSet::new(), &nodes, service_name, false).contains("node is down")
    }

    #[test]
    fn running_task_of_a_down_node_is_shown_as_lost() {
        let status = Some(NodeStatus { state: State::Down.into(), ..NodeStatus::default() });
        let mut nodes = NodeNames::default();
        nodes.add(Node { id: "n1".to_owned(), status, ..Node::default() });

        assert_eq!(current_state(&task("a", 1, 1, TaskState::Running, 0), &nodes), "Lost");
    }

    #[test]
    fn task_that_has_not_ended_says_that_its_node_is_down() {
        assert!(says_node_is_down(State::Down, TaskState::Running));
    }

    #[test]
    fn task_that_has_ended_does_not_mention_its_node() {
        assert!(!says_node_is_down(State::Down, TaskState::Complete));
    }

    #[test]
    fn task_on_a_ready_node_does_not_mention_its_node() {
        assert!(!says_node_is_down(State::Ready, TaskState::Running));
    }

    #[test]
    fn tasks_of_a_global_service_are_named_after_their_nodes() {
        let tasks = [task("a", 0, 1, TaskState::Running, 0)];
        assert!(rows(&tasks, &["s1"], false)[1].starts_with("a web.n1 "));
        assert!(rows(&tasks, &[], false)[1].starts_with("a web.0 "), "the first slot of a job");
    }

    #[test]
    fn exit_code_is_shown_unless_the_error_names_it() {
        let check = |err: &str, expected: &str| {
            let mut task = task("a", 1, 1, TaskState::Failed, 137);
            task.status.as_mut().unwrap().err = err.to_owned();
            assert_eq!(failure(&task), expected);
        };
        check("task: non-zero exit (137)", "task: non-zero exit (137)");
        check("out of memory", "out of memory (exit code 137)");
        check("", "exit code 137");
    }
}
