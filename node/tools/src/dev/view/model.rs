//! The services and tasks of the live view, as rows of a table and as lines about changes. Prints nothing itself.
//! It also formats the output of tasks.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use prost_types::Timestamp;
use protocol::wire::{
    LogMessage, Meta, Service, Task, TaskState, WatchActionKind, WatchMessage, object::Object,
    service_spec::Mode, watch_message::Event,
};

use crate::dev::sample;

/// How many tasks of a slot are shown: the current one and the one before it.
const TASKS_PER_SLOT: usize = 2;

/// Services and tasks, with the last line printed about each.
#[derive(Debug, Default)]
pub(super) struct ClusterModel {
    /// The base port of the sample service.
    port_base: Option<u16>,
    services: BTreeMap<String, Service>,
    tasks: BTreeMap<String, Task>,
    printed: BTreeMap<String, String>,
}

impl ClusterModel {
    pub(super) fn new(port_base: Option<u16>) -> Self {
        Self { port_base, ..Self::default() }
    }

    /// Replaces all objects. Returns a line for each one that has changed.
    pub(super) fn replace(&mut self, services: Vec<Service>, tasks: Vec<Task>) -> Vec<String> {
        self.services = services.into_iter().map(|service| (service.id.clone(), service)).collect();
        self.tasks = tasks.into_iter().map(|task| (task.id.clone(), task)).collect();
        let known = self.services.keys().chain(self.tasks.keys()).chain(self.printed.keys());
        let touched = known.cloned().collect();
        self.changed_lines(&touched)
    }

    /// Applies the changes of a transaction. Returns a line for each object that has changed.
    pub(super) fn apply(&mut self, message: WatchMessage) -> Vec<String> {
        let mut touched = BTreeSet::new();
        for event in message.events {
            self.take(event, &mut touched);
        }
        self.changed_lines(&touched)
    }

    fn take(&mut self, event: Event, touched: &mut BTreeSet<String>) {
        let removed = event.action() == WatchActionKind::WatchActionRemove;
        match event.object.and_then(|object| object.object) {
            Some(Object::Service(service)) => {
                touched.insert(service.id.clone());
                put(&mut self.services, service.id.clone(), service, removed, |old| old.meta);
            }
            Some(Object::Task(task)) => {
                touched.extend([task.id.clone(), task.service_id.clone()]);
                put(&mut self.tasks, task.id.clone(), task, removed, |old| old.meta);
            }
            // Other kinds are not requested.
            Some(
                Object::Node(_)
                | Object::Network(_)
                | Object::Cluster(_)
                | Object::Secret(_)
                | Object::Resource(_)
                | Object::Extension(_)
                | Object::Config(_)
                | Object::Volume(_),
            )
            | None => {}
        }
    }

    /// Returns a line for each object that has changed. Tasks come first, because they explain the
    /// changes of their service.
    fn changed_lines(&mut self, touched: &BTreeSet<String>) -> Vec<String> {
        let (mut of_tasks, mut of_services) = (Vec::new(), Vec::new());
        for id in touched {
            let text = match (self.tasks.get(id), self.services.get(id)) {
                (Some(task), _) => self.task_line(task),
                (None, Some(service)) => Some(self.service_line(service)),
                (None, None) => None,
            };
            let before = match &text {
                Some(text) => self.printed.insert(id.clone(), text.clone()),
                None => self.printed.remove(id),
            };
            let lines = if before.as_ref().is_some_and(|line| line.starts_with("service ")) {
                &mut of_services
            } else {
                &mut of_tasks
            };
            match (text, before) {
                (Some(text), before) if before.as_ref() != Some(&text) => lines.push(text),
                (None, Some(before)) if before.starts_with("service ") => {
                    let name = before.split(": ").next().unwrap_or_default();
                    lines.push(format!("{name}: removed"));
                }
                (Some(_) | None, _) => {}
            }
        }
        of_tasks.append(&mut of_services);
        of_tasks
    }

    fn service_line(&self, service: &Service) -> String {
        format!("service {}: {} running", service_name(service), self.replicas(service))
    }

    /// Returns a line of a task's output behind the task's name. Escape sequences and control
    /// characters are removed, so that a task cannot disturb the other lines.
    pub(super) fn output_line(&self, message: &LogMessage) -> String {
        let task_id = message.context.as_ref().map_or("", |context| &context.task_id);
        let name = self.tasks.get(task_id).map_or(task_id.to_owned(), task_name);

        let raw = String::from_utf8_lossy(&message.data);
        let unstyled = anstream::adapter::strip_str(&raw).to_string();
        let text = unstyled.trim_end().replace(char::is_control, " ");
        format!("{name} | {text}")
    }

    /// Returns the line of a task that has an error or an address, or has completed. For other
    /// tasks, the count in the line of their service is enough.
    fn task_line(&self, task: &Task) -> Option<String> {
        let detail = self.detail(task);
        let is_complete = state(task) == TaskState::Complete.as_str_name();
        if detail.is_empty() && !is_complete {
            return None;
        }

        let blank = if detail.is_empty() { "" } else { " " };
        Some(format!("task {} {}: {}{blank}{detail}", task_name(task), task.id, state(task)))
    }

    /// Returns the number of running tasks, followed by the desired number if the service is replicated.
    fn replicas(&self, service: &Service) -> String {
        let runs = |task: &&Task| {
            task.service_id == service.id
                && state(task) == TaskState::Running.as_str_name()
                && task.desired_state() == TaskState::Running
        };
        let running = self.tasks.values().filter(runs).count();
        match service.spec.as_ref().and_then(|spec| spec.mode.as_ref()) {
            Some(Mode::Replicated(replicated)) => format!("{running}/{}", replicated.replicas),
            Some(Mode::Global(_) | Mode::ReplicatedJob(_) | Mode::GlobalJob(_)) | None => {
                running.to_string()
            }
        }
    }

    /// Returns the error of a failed task, or the address of a running sample task.
    fn detail(&self, task: &Task) -> String {
        let status = task.status.clone().unwrap_or_default();
        if !status.err.is_empty() {
            return status
                .err
                .chars()
                .map(|one| if one.is_control() { ' ' } else { one })
                .collect();
        }
        let is_up = status.state() == TaskState::Running;
        let is_sample = named(task) == sample::NAME;
        match self.port_base.and_then(|base| sample::port(base, task.slot)) {
            Some(port) if is_up && is_sample => format!("http://127.0.0.1:{port}"),
            Some(_) | None => String::new(),
        }
    }

    /// Returns the view: services, then the newest tasks of each slot.
    pub(super) fn rows(&self, now: &Timestamp) -> Vec<String> {
        let mut services: Vec<_> = self.services.values().collect();
        services.sort_by_key(|service| service_name(service));
        let mut rows = vec![["SERVICE".to_owned(), "RUNNING".to_owned()]];
        rows.extend(services.iter().map(|one| [service_name(one).to_owned(), self.replicas(one)]));
        let mut picture = aligned(&rows);
        picture.push(String::new());
        let mut tasks: Vec<_> = self.tasks.values().collect();
        tasks.sort_by_key(|task| {
            let created = task.meta.and_then(|meta| meta.created_at).unwrap_or_default();
            (named(task), task.slot, Reverse((created.seconds, created.nanos)), &task.id)
        });
        let mut rows = vec![["TASK", "STATE", "SINCE", "DETAIL"].map(str::to_owned)];
        for of_slot in tasks.chunk_by(|one, other| task_name(one) == task_name(other)) {
            rows.extend(of_slot.iter().take(TASKS_PER_SLOT).map(|task| {
                let since = task.status.as_ref().and_then(|status| status.timestamp);
                let since = since.map(|since| lasted(&since, now)).unwrap_or_default();
                [task_name(task), state(task).to_owned(), since, self.detail(task)]
            }));
        }
        picture.extend(aligned(&rows));
        picture
    }
}

/// Inserts or removes an object. An object that is older than the stored one is ignored: its change
/// precedes the list.
fn put<T>(
    objects: &mut BTreeMap<String, T>,
    id: String,
    object: T,
    removed: bool,
    meta: impl Fn(&T) -> Option<Meta>,
) {
    let version = |object| meta(object).and_then(|meta| meta.version).map(|version| version.index);
    if removed {
        objects.remove(&id);
    } else if objects.get(&id).is_none_or(|old| version(old) <= version(&object)) {
        objects.insert(id, object);
    }
}

fn service_name(service: &Service) -> &str {
    let annotations = service.spec.as_ref().and_then(|spec| spec.annotations.as_ref());
    annotations.map_or("", |annotations| &annotations.name)
}

/// The name of the service that a task belongs to.
fn named(task: &Task) -> &str {
    task.service_annotations.as_ref().map_or("", |service| &service.name)
}

fn task_name(task: &Task) -> String {
    format!("{}.{}", named(task), task.slot)
}

fn state(task: &Task) -> &'static str {
    task.status.as_ref().map_or(TaskState::New, |status| status.state()).as_str_name()
}

/// Formats a duration in its largest unit.
fn lasted(since: &Timestamp, now: &Timestamp) -> String {
    match now.seconds.saturating_sub(since.seconds).max(0) {
        seconds @ 0..60 => format!("{seconds}s"),
        seconds @ 60..3600 => format!("{}m", seconds / 60),
        seconds @ 3600..86_400 => format!("{}h", seconds / 3600),
        seconds => format!("{}d", seconds / 86_400),
    }
}

/// Aligns the columns of a table.
fn aligned<const COLUMNS: usize>(rows: &[[String; COLUMNS]]) -> Vec<String> {
    let wide = |column: usize| rows.iter().map(|row| row[column].chars().count()).max();
    let widths: [usize; COLUMNS] = std::array::from_fn(|column| wide(column).unwrap_or(0));
    let line = |row: &[String; COLUMNS]| {
        let cells = row.iter().zip(widths).map(|(cell, width)| format!("{cell:<width$}  "));
        cells.collect::<String>().trim_end().to_owned()
    };
    rows.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use protocol::wire::{self, Annotations, ReplicatedService, ServiceSpec, TaskStatus, Version};

    use super::*;

    const NOW: Timestamp = Timestamp { seconds: 1_000, nanos: 0 };

    fn meta(version: u64) -> Meta {
        let created_at = Some(Timestamp { seconds: 900, nanos: 0 });
        Meta { version: Some(Version { index: version }), created_at, updated_at: None }
    }

    fn annotations(name: &str) -> Annotations {
        Annotations { name: name.to_owned(), ..Annotations::default() }
    }

    fn service(version: u64, replicas: u64) -> Service {
        let mode = Some(Mode::Replicated(ReplicatedService { replicas }));
        let spec =
            ServiceSpec { annotations: Some(annotations("sample")), mode, ..Default::default() };
        Service {
            id: "s".into(),
            meta: Some(meta(version)),
            spec: Some(spec),
            ..Service::default()
        }
    }

    fn task(id: &str, version: u64, state: TaskState, err: &str) -> Task {
        let status = TaskStatus {
            timestamp: Some(Timestamp { seconds: 988, nanos: 0 }),
            state: state.into(),
            err: err.to_owned(),
            ..TaskStatus::default()
        };
        Task {
            id: id.to_owned(),
            meta: Some(meta(version)),
            service_id: "s".into(),
            service_annotations: Some(annotations("sample")),
            slot: 1,
            status: Some(status),
            desired_state: TaskState::Running.into(),
            ..Task::default()
        }
    }

    fn message(events: impl IntoIterator<Item = (WatchActionKind, Object)>) -> WatchMessage {
        let event = |(action, object): (WatchActionKind, Object)| Event {
            action: action.into(),
            object: Some(wire::Object { object: Some(object) }),
            old_object: None,
        };
        WatchMessage { events: events.into_iter().map(event).collect(), version: None }
    }

    #[test]
    fn each_change_is_one_line() {
        let mut board = ClusterModel::new(Some(8080));
        let news = board.replace(vec![service(1, 1)], Vec::new());
        assert_eq!(news, ["service sample: 0/1 running"]);
        let runs = || (WatchActionKind::WatchActionUpdate, task("t", 3, TaskState::Running, ""));
        let (action, running) = runs();
        let news = board.apply(message([(action, Object::Task(running))]));
        let up = "task sample.1 t: RUNNING http://127.0.0.1:8081";
        assert_eq!(news, [up, "service sample: 1/1 running"]);
        let (action, running) = runs();
        assert!(board.apply(message([(action, Object::Task(running))])).is_empty(), "known");
        let older = Object::Task(task("t", 2, TaskState::Starting, ""));
        assert!(board.apply(message([(action, older)])).is_empty(), "from before the listing");
        let failed = Object::Task(task("t", 4, TaskState::Failed, "exit\n1"));
        let news = board.apply(message([(action, failed)]));
        assert_eq!(news, ["task sample.1 t: FAILED exit 1", "service sample: 0/1 running"]);
        let gone = WatchActionKind::WatchActionRemove;
        let news = board.apply(message([
            (gone, Object::Task(task("t", 4, TaskState::Failed, ""))),
            (gone, Object::Service(service(1, 1))),
        ]));
        assert_eq!(news, ["service sample: removed"]);
    }

    #[test]
    fn starting_task_gets_no_line() {
        let mut board = ClusterModel::new(None);

        let news = board.replace(Vec::new(), vec![task("t", 1, TaskState::Starting, "")]);

        assert!(news.is_empty(), "{news:?}");
    }

    #[test]
    fn output_follows_the_name_of_its_task_without_control_characters() {
        let mut board = ClusterModel::new(None);
        board.replace(Vec::new(), vec![task("t", 1, TaskState::Starting, "")]);
        let mut message =
            LogMessage { data: b"\xff\x1b[31m\ra\n"[..].into(), ..Default::default() };
        message.context.get_or_insert_default().task_id = "t".into();

        // `task` makes slot 1 of the service `sample`. The invalid byte is replaced, the colour is
        // dropped, and `\r` becomes a space.
        assert_eq!(board.output_line(&message), "sample.1 | \u{fffd} a");
    }

    #[test]
    fn missed_changes_are_printed() {
        let mut board = ClusterModel::new(None);
        board.replace(vec![service(1, 2)], vec![task("t", 2, TaskState::Running, "")]);
        let news = board.replace(vec![service(3, 1)], Vec::new());
        assert_eq!(news, ["service sample: 0/1 running"]);
    }

    #[test]
    fn rows_show_services_and_the_newest_tasks() {
        let mut board = ClusterModel::new(Some(8080));
        let ended = ["a", "b"].map(|id| task(id, 2, TaskState::Failed, "it broke"));
        let mut newest = task("z", 3, TaskState::Running, "");
        newest.meta = newest.meta.map(|meta| Meta { created_at: Some(NOW), ..meta });
        board.replace(vec![service(1, 1)], ended.into_iter().chain([newest]).collect());
        assert_eq!(
            board.rows(&NOW),
            [
                "SERVICE  RUNNING",
                "sample   1/1",
                "",
                "TASK      STATE    SINCE  DETAIL",
                "sample.1  RUNNING  12s    http://127.0.0.1:8081",
                "sample.1  FAILED   12s    it broke",
            ]
        );
    }

    #[test]
    fn durations_are_shown_in_their_largest_unit() {
        let since = |seconds| lasted(&Timestamp { seconds, nanos: 0 }, &NOW);
        assert_eq!([since(1_001), since(999), since(0)], ["0s", "1s", "16m"]);
        assert_eq!([since(-7_000), since(i64::MIN)].map(|text| text.len()), [2, 16]);
    }
}
