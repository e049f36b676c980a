//! The tasks of a simulated agent. It reports them as running, but runs nothing.

use std::{collections::BTreeMap, mem, time::Duration};

use protocol::wire::{
    AssignmentsMessage, Task, TaskState, assignment::Item, assignment_change::AssignmentAction,
    assignments_message::Type,
};

/// The state of a task that an agent reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct StatusReport {
    pub(super) task: String,
    pub(super) state: TaskState,
    /// When the task reached the state. As with a real agent, a repeated report keeps this time.
    pub(super) since: Duration,
}

/// A task that is new to an agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Assigned {
    pub(super) task: String,
    /// The name of its service.
    pub(super) service: String,
}

/// The result of a message.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) reports: Vec<StatusReport>,
    pub(super) assigned: Vec<Assigned>,
    /// Earlier changes were missed, so the stream must be opened again.
    pub(super) has_gap: bool,
}

/// The tasks of a simulated node.
#[derive(Debug)]
pub(super) struct AgentTasks {
    /// How long a task takes to start.
    start_delay: Duration,
    tasks: BTreeMap<String, SimulatedTask>,
    /// The position in the stream after the last message.
    step: String,
}

/// The state of a simulated task.
#[derive(Debug)]
struct SimulatedTask {
    state: TaskState,
    since: Duration,
    desired: TaskState,
    /// When the start delay ends.
    due: Option<Duration>,
}

impl AgentTasks {
    pub(super) fn new(start_delay: Duration) -> Self {
        Self { start_delay, tasks: BTreeMap::new(), step: String::new() }
    }

    /// Applies an assignment message.
    pub(super) fn take(&mut self, message: AssignmentsMessage, now: Duration) -> Step {
        let before = mem::replace(&mut self.step, message.results_in.clone());
        let mut step = Step::default();
        let mut others = match message.r#type() {
            Type::Complete => mem::take(&mut self.tasks),
            Type::Incremental => {
                step.has_gap = message.applies_to != before;
                BTreeMap::new()
            }
        };
        for change in message.changes {
            let action = change.action();
            let Some(Item::Task(task)) = change.assignment.and_then(|assignment| assignment.item)
            else {
                // Simulated tasks need no secrets or configs.
                continue;
            };
            match action {
                AssignmentAction::Update => {
                    let known = others.remove(&task.id).or_else(|| self.tasks.remove(&task.id));
                    self.assign(task, known, now, &mut step);
                }
                AssignmentAction::Remove => drop(self.tasks.remove(&task.id)),
            }
        }
        step
    }

    fn assign(&mut self, task: Task, known: Option<SimulatedTask>, now: Duration, step: &mut Step) {
        let desired = task.desired_state();
        let mut held = match known {
            // The desired state never decreases.
            Some(held) => SimulatedTask { desired: held.desired.max(desired), ..held },
            None => {
                let service = task.service_annotations.map(|service| service.name);
                let service = service.unwrap_or_default();
                step.assigned.push(Assigned { task: task.id.clone(), service });
                let state = task.status.map_or(TaskState::New, |status| status.state());
                SimulatedTask { state, since: now, desired, due: None }
            }
        };
        step.reports.extend(held.advance(&task.id, self.start_delay, now));
        self.tasks.insert(task.id, held);
    }

    /// Starts the tasks whose start delay has ended.
    pub(super) fn advance_time(&mut self, now: Duration) -> Vec<StatusReport> {
        let delay = self.start_delay;
        let tasks = self.tasks.iter_mut();
        tasks.filter_map(|(task, held)| held.advance(task, delay, now)).collect()
    }

    /// Returns when the next start delay ends.
    pub(super) fn due(&self) -> Option<Duration> {
        let starting = self.tasks.values().filter(|held| held.is_starting());
        starting.filter_map(|held| held.due).min()
    }

    /// Returns the states of all tasks, because reports of an earlier session may have been lost.
    pub(super) fn everything(&self) -> Vec<StatusReport> {
        let said = self.tasks.iter().filter(|(_, held)| held.state > TaskState::Assigned);
        said.map(|(task, held)| held.report(task)).collect()
    }
}

impl SimulatedTask {
    /// Advances the task towards its desired state. Returns a report if its state has changed.
    fn advance(&mut self, task: &str, delay: Duration, now: Duration) -> Option<StatusReport> {
        let state = self.next(delay, now);
        if state <= self.state {
            return None;
        }
        (self.state, self.since) = (state, now);
        Some(self.report(task))
    }

    fn report(&self, task: &str) -> StatusReport {
        StatusReport { task: task.to_owned(), state: self.state, since: self.since }
    }

    fn next(&mut self, delay: Duration, now: Duration) -> TaskState {
        if self.state >= TaskState::Complete {
            return self.state;
        }
        if self.desired >= TaskState::Shutdown {
            return TaskState::Shutdown;
        }
        // The state READY also tells an update that the image is pulled.
        if self.desired == TaskState::Preparing {
            return TaskState::Ready;
        }
        if self.desired <= TaskState::Ready {
            return self.desired;
        }
        if self.state < TaskState::Running && now < *self.due.get_or_insert(now + delay) {
            return TaskState::Preparing;
        }
        self.desired
    }

    fn is_starting(&self) -> bool {
        self.state < TaskState::Running && self.desired < TaskState::Shutdown
    }
}

#[cfg(test)]
mod tests {
    use TaskState::{
        Accepted, Assigned as Placed, Complete, Preparing, Ready, Remove, Running, Shutdown,
    };
    use protocol::wire::{Annotations, Assignment, AssignmentChange, Secret, TaskStatus};

    use super::*;

    const AT_ONCE: Duration = Duration::ZERO;

    fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn change(action: AssignmentAction, item: Item) -> AssignmentChange {
        AssignmentChange {
            assignment: Some(Assignment { item: Some(item) }),
            action: action.into(),
        }
    }

    fn wanted(id: &str, state: TaskState, desired: TaskState) -> AssignmentChange {
        let task = Task {
            id: id.into(),
            service_annotations: Some(Annotations { name: "s".into(), ..Annotations::default() }),
            status: Some(TaskStatus { state: state.into(), ..TaskStatus::default() }),
            desired_state: desired.into(),
            ..Task::default()
        };
        change(AssignmentAction::Update, Item::Task(task))
    }

    fn message(kind: Type, step: &str, changes: Vec<AssignmentChange>) -> AssignmentsMessage {
        let (from, to) = step.split_once('>').expect("from>to");
        AssignmentsMessage {
            r#type: kind.into(),
            applies_to: from.into(),
            results_in: to.into(),
            changes,
            ..Default::default()
        }
    }

    #[test]
    fn repeated_report_equals_the_first() {
        let mut agent = AgentTasks::new(seconds(1));
        let assigned = || message(Type::Complete, ">1", vec![wanted("a", Placed, Running)]);
        agent.take(assigned(), seconds(1));
        let first = agent.advance_time(seconds(2));
        agent.take(assigned(), seconds(9));
        assert_eq!(first[0].since, seconds(2));
        assert_eq!(agent.everything(), first);
    }

    fn said(reports: &[StatusReport]) -> Vec<(&str, TaskState)> {
        reports.iter().map(|report| (report.task.as_str(), report.state)).collect()
    }

    /// Checks which states are reported for a sequence of observed and desired states.
    #[track_caller]
    fn check(what: &str, updates: &[(TaskState, TaskState)], expected: &[TaskState]) {
        let mut agent = AgentTasks::new(AT_ONCE);
        let mut found = Vec::new();
        for (state, desired) in updates {
            let changes = vec![wanted("t", *state, *desired)];
            let step = agent.take(message(Type::Incremental, ">", changes), AT_ONCE);
            found.extend(step.reports.iter().map(|report| report.state));
        }
        assert_eq!(found, expected, "{what}");
    }

    #[test]
    fn task_advances_to_its_desired_state() {
        check("to the end", &[(Placed, Running)], &[Running]);
        check("said once", &[(Placed, Running), (Placed, Running)], &[Running]);
        check("up to there", &[(Placed, Ready), (Placed, Running)], &[Ready, Running]);
        check("a job", &[(Placed, Complete)], &[Complete]);
        check("stopped", &[(Placed, Running), (Running, Shutdown)], &[Running, Shutdown]);
        check("removed", &[(Placed, Running), (Running, Remove)], &[Running, Shutdown]);
        check("never begun", &[(Placed, Shutdown)], &[Shutdown]);
        check("not wanted back", &[(Placed, Shutdown), (Placed, Running)], &[Shutdown]);
        check("ended before", &[(Complete, Shutdown)], &[]);
        check("runs already", &[(Running, Running)], &[]);
        check("not so far", &[(Placed, Accepted)], &[Accepted]);
    }

    #[test]
    fn known_tasks_are_not_assigned_again() {
        let mut agent = AgentTasks::new(AT_ONCE);
        let first = vec![wanted("a", Placed, Running), wanted("b", Placed, Running)];
        let step = agent.take(message(Type::Complete, ">1", first), AT_ONCE);
        let tasks: Vec<_> = step.assigned.iter().map(|one| (&*one.task, &*one.service)).collect();
        assert_eq!(tasks, [("a", "s"), ("b", "s")]);
        let again = vec![wanted("a", Running, Running), wanted("c", Placed, Running)];
        let step = agent.take(message(Type::Complete, ">1", again), AT_ONCE);
        assert_eq!(step.assigned.len(), 1, "a was there before");
        assert_eq!(said(&step.reports), [("c", Running)]);
        assert_eq!(said(&agent.everything()), [("a", Running), ("c", Running)], "b is gone");
        let gone = Item::Task(Task { id: "a".into(), ..Task::default() });
        let removed = vec![change(AssignmentAction::Remove, gone)];
        let step = agent.take(message(Type::Incremental, "1>2", removed), AT_ONCE);
        assert_eq!(step, Step::default());
        assert_eq!(said(&agent.everything()), [("c", Running)]);
    }

    #[test]
    fn secrets_are_ignored() {
        let mut agent = AgentTasks::new(AT_ONCE);
        let secret = change(AssignmentAction::Update, Item::Secret(Secret::default()));
        let step = agent.take(message(Type::Complete, ">1", vec![secret]), AT_ONCE);
        assert_eq!(step, Step::default());
    }

    #[test]
    fn gap_is_reported_and_changes_are_applied() {
        let mut agent = AgentTasks::new(AT_ONCE);
        for (task, kind, step, has_gap) in [
            ("a", Type::Complete, ">1", false),
            ("b", Type::Incremental, "1>2", false),
            ("c", Type::Incremental, "3>4", true),
            ("d", Type::Complete, ">1", false),
            ("e", Type::Incremental, "1>2", false),
        ] {
            let changes = vec![wanted(task, Placed, Running)];
            let taken = agent.take(message(kind, step, changes), AT_ONCE);
            assert_eq!((taken.has_gap, taken.reports.len()), (has_gap, 1), "{task}");
        }
    }

    #[test]
    fn task_runs_after_its_start_delay() {
        let mut agent = AgentTasks::new(seconds(5));
        let first = vec![wanted("a", Placed, Running), wanted("b", Placed, Running)];
        let step = agent.take(message(Type::Complete, ">1", first), seconds(10));
        assert_eq!(said(&step.reports), [("a", Preparing), ("b", Preparing)]);
        let stopped = vec![wanted("b", Placed, Shutdown), wanted("c", Placed, Running)];
        let step = agent.take(message(Type::Incremental, "1>2", stopped), seconds(12));
        assert_eq!(said(&step.reports), [("b", Shutdown), ("c", Preparing)]);
        assert_eq!(agent.due(), Some(seconds(15)));
        assert_eq!(agent.advance_time(seconds(14)), []);
        assert_eq!(said(&agent.advance_time(seconds(15))), [("a", Running)]);
        assert_eq!(agent.due(), Some(seconds(17)));
        assert_eq!(said(&agent.advance_time(seconds(20))), [("c", Running)]);
        assert_eq!(agent.due(), None);
    }
}
