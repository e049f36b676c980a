//! Every operation and every resulting status of a task, as listed in
//! `docs/internals/design/agent.md#task-states`, and then whole lifecycles.

use std::sync::Arc;

use prost_types::Timestamp;
use protocol::wire::{
    self, ContainerStatus,
    TaskState::{
        self, Accepted, Assigned, Complete, Failed, New, Orphaned, Pending, Preparing, Ready,
        Rejected, Remove, Running, Shutdown, Starting,
    },
    TaskStatus, task_status,
};

use super::logic::{
    Command, TaskEvent, TaskLifecycle,
    operations::{
        Operation, RetryDecision, RuntimeStatus, apply_result, next_operation, operation,
    },
};
use crate::agent::{Assignment, traits::ExecutorError};

const EVERY: [TaskState; 14] = [
    New, Pending, Assigned, Accepted, Preparing, Ready, Starting, Running, Complete, Shutdown,
    Failed, Rejected, Remove, Orphaned,
];

const LATER: Timestamp = Timestamp { seconds: 7, nanos: 0 };

fn rests(observed: &[TaskState], desired: TaskState) {
    for &state in observed {
        assert_eq!(operation(state, desired), None, "{state:?} desired {desired:?}");
    }
}

fn does(observed: &[TaskState], desired: &[TaskState], expected: Operation) {
    for &state in observed {
        for &target in desired {
            assert_eq!(operation(state, target), Some(expected), "{state:?} desired {target:?}");
        }
    }
}

#[test]
fn active_task_with_desired_state_shutdown_is_stopped() {
    let alive = [New, Pending, Assigned, Accepted, Preparing, Ready, Starting, Running];
    does(&alive, &[Shutdown, Remove], Operation::Shutdown);
}

#[test]
fn ended_task_with_desired_state_shutdown_needs_no_operation() {
    let ended = [Complete, Shutdown, Failed, Rejected, Orphaned];
    rests(&ended, Shutdown);
    rests(&ended, Remove);
}

#[test]
fn task_beyond_its_desired_state_needs_no_operation() {
    for desired in [Ready, Running, Complete] {
        let beyond: Vec<_> = EVERY.into_iter().filter(|state| *state > desired).collect();
        rests(&beyond, desired);
    }
}

#[test]
fn started_step_is_finished_even_if_no_further_state_is_desired() {
    does(&[Preparing], &[Preparing, Ready, Running, Complete], Operation::Prepare);
    does(&[Starting], &[Starting, Running, Complete], Operation::Start);
    does(&[Running], &[Running, Complete], Operation::Wait);
}

#[test]
fn task_in_its_desired_state_needs_no_operation() {
    for state in [New, Pending, Assigned, Accepted, Ready, Complete] {
        rests(&[state], state);
    }
}

#[test]
fn task_below_its_desired_state_advances_by_one_step() {
    let further = [Ready, Running, Complete];
    does(&[New, Pending, Assigned], &further, Operation::Advance(Accepted));
    does(&[Accepted], &further, Operation::Advance(Preparing));
    does(&[Ready], &[Running, Complete], Operation::Advance(Starting));
}

fn status(state: TaskState, message: &str, err: &str) -> TaskStatus {
    TaskStatus {
        state: state.into(),
        message: message.to_owned(),
        err: err.to_owned(),
        ..TaskStatus::default()
    }
}

/// Applies the result of an operation in state `before`, and compares state, message and error.
#[track_caller]
fn settles(
    before: (TaskState, &str),
    ended: (Operation, Result<(), ExecutorError>),
    after: (TaskState, &str, &str),
    decision: RetryDecision,
) {
    let mut found = status(before.0, before.1, "earlier");
    let runtime = RuntimeStatus::default();
    assert_eq!(apply_result(&mut found, ended.0, ended.1, runtime, LATER), decision);
    assert_eq!((found.state(), &*found.message, &*found.err), after);
}

fn failed(text: &str) -> Result<(), ExecutorError> {
    Err(ExecutorError::Failed(text.to_owned()))
}

#[test]
fn success_leads_to_the_next_state_and_clears_the_error() {
    let ok = |operation, from, to, message| {
        settles((from, "m"), (operation, Ok(())), (to, message, ""), RetryDecision::Proceed);
    };
    ok(Operation::Resolve, Assigned, Accepted, "accepted");
    ok(Operation::Advance(Accepted), Assigned, Accepted, "accepted");
    ok(Operation::Advance(Preparing), Accepted, Preparing, "preparing");
    ok(Operation::Prepare, Preparing, Ready, "prepared");
    ok(Operation::Advance(Starting), Ready, Starting, "starting");
    ok(Operation::Start, Starting, Running, "started");
    ok(Operation::Wait, Running, Complete, "finished");
    ok(Operation::Shutdown, Running, Shutdown, "shutdown");
}

#[test]
fn task_that_should_be_preparing_only_pulls_once() {
    let mut found = status(Preparing, "preparing", "");
    assert_eq!(next_operation(&found, Preparing), Some(Operation::Pull));
    apply_result(&mut found, Operation::Pull, Ok(()), RuntimeStatus::default(), LATER);
    assert_eq!((found.state(), &*found.message), (Preparing, "image pulled"));
    assert_eq!(next_operation(&found, Preparing), None);
    assert_eq!(next_operation(&found, Ready), Some(Operation::Prepare));
}

#[test]
fn operation_without_next_state_keeps_the_status() {
    let same = (Running, "started", "earlier");
    for operation in [Operation::Resolve, Operation::Update, Operation::Remove] {
        settles((Running, "started"), (operation, Ok(())), same, RetryDecision::Proceed);
    }
    for operation in [Operation::Update, Operation::Remove] {
        settles((Running, "started"), (operation, failed("no")), same, RetryDecision::Proceed);
    }
}

#[test]
fn repeated_prepare_or_start_counts_as_success() {
    let prepared = (Operation::Prepare, Err(ExecutorError::AlreadyPrepared));
    settles((Preparing, "preparing"), prepared, (Ready, "prepared", ""), RetryDecision::Proceed);
    let started = (Operation::Start, Err(ExecutorError::AlreadyStarted));
    settles((Starting, "starting"), started, (Running, "started", ""), RetryDecision::Proceed);
}

#[test]
fn progress_becomes_the_message_and_clears_the_error() {
    let progress = Err(ExecutorError::InProgress("pulling".to_owned()));
    let after = (Preparing, "pulling", "");
    settles((Preparing, "m"), (Operation::Prepare, progress), after, RetryDecision::Proceed);
}

#[test]
fn temporary_error_is_recorded_and_retried() {
    let error = Err(ExecutorError::Temporary("not yet".to_owned()));
    let after = (Preparing, "preparing", "not yet");
    settles((Preparing, "preparing"), (Operation::Prepare, error), after, RetryDecision::Retry);
}

#[test]
fn ended_task_keeps_its_error() {
    let busy = || Err(ExecutorError::Temporary("busy".to_owned()));
    let same = (Failed, "started", "earlier");
    for operation in [Operation::Resolve, Operation::Remove, Operation::End] {
        settles((Failed, "started"), (operation, busy()), same, RetryDecision::Retry);
    }
    settles((Failed, "started"), (Operation::End, failed("no")), same, RetryDecision::Retry);
    settles((Failed, "started"), (Operation::End, Ok(())), same, RetryDecision::Proceed);
}

#[test]
fn timeout_is_retried_and_not_recorded() {
    let error = Err(ExecutorError::TimedOut("too late".to_owned()));
    let after = (Preparing, "preparing", "earlier");
    settles((Preparing, "preparing"), (Operation::Prepare, error), after, RetryDecision::Retry);
}

#[test]
fn error_rejects_a_task_before_its_start_and_fails_it_afterwards() {
    let ends = |operation, from, message, to| {
        let after = (to, message, "broken");
        settles((from, message), (operation, failed("broken")), after, RetryDecision::Proceed);
    };
    ends(Operation::Prepare, Preparing, "preparing", Rejected);
    ends(Operation::Start, Starting, "starting", Failed);
    ends(Operation::Wait, Running, "started", Failed);
    ends(Operation::Shutdown, Ready, "prepared", Rejected);
    ends(Operation::Shutdown, Running, "started", Failed);
}

#[test]
fn missing_controller_ends_an_active_task() {
    let text = "resolving controller failed";
    let refused = || (Operation::Resolve, failed("unsupported runtime"));
    for (from, to) in
        [(Assigned, Rejected), (Preparing, Rejected), (Starting, Failed), (Running, Failed)]
    {
        settles((from, "m"), refused(), (to, text, "unsupported runtime"), RetryDecision::Proceed);
    }
    settles(
        (Complete, "finished"),
        refused(),
        (Complete, "finished", "earlier"),
        RetryDecision::Proceed,
    );
}

#[test]
fn exit_code_is_part_of_the_error() {
    let exit = |reason: Option<&str>| {
        Err(ExecutorError::Exit { code: 137, reason: reason.map(str::to_owned) })
    };
    let after = (Failed, "started", "task: non-zero exit (137)");
    settles((Running, "started"), (Operation::Wait, exit(None)), after, RetryDecision::Proceed);
    let after = (Failed, "started", "task: non-zero exit (137): oom");
    settles(
        (Running, "started"),
        (Operation::Wait, exit(Some("oom"))),
        after,
        RetryDecision::Proceed,
    );
}

fn runtime(pid: i32, exit_code: i32) -> RuntimeStatus {
    let container =
        ContainerStatus { container_id: "c".to_owned(), pid, exit_code, ..Default::default() };
    RuntimeStatus {
        exit_cause: None,
        container: Some(container),
        ports: Some(wire::PortStatus::default()),
        obstacle: None,
        is_stalled: false,
    }
}

#[test]
fn runtime_status_is_added_from_starting_on() {
    for (from, step, attached) in [
        (Preparing, Operation::Prepare, false),
        (Ready, Operation::Advance(Starting), true),
        (Starting, Operation::Start, true),
    ] {
        let mut found = status(from, "", "");
        apply_result(&mut found, step, Ok(()), runtime(5, 0), LATER);
        assert_eq!(found.runtime_status.is_some(), attached, "{step:?}");
        assert_eq!(found.port_status.is_some(), attached, "{step:?}");
    }
}

#[test]
fn a_rejected_task_has_an_empty_container_and_no_ports() {
    let mut found = status(Preparing, "preparing", "");
    apply_result(&mut found, Operation::Prepare, failed("no"), runtime(5, 126), LATER);
    let empty = task_status::RuntimeStatus::Container(ContainerStatus::default());
    assert_eq!((found.state(), found.runtime_status), (Rejected, Some(empty)));
    assert_eq!(found.port_status, None);
}

#[test]
fn exit_code_of_the_error_is_used_unless_it_is_zero() {
    for (of_error, of_container, expected) in [(3, 0, 3), (3, 1, 3), (0, 1, 1)] {
        let mut found = status(Running, "started", "");
        let exit = Err(ExecutorError::Exit { code: of_error, reason: None });
        apply_result(&mut found, Operation::Wait, exit, runtime(5, of_container), LATER);
        let Some(task_status::RuntimeStatus::Container(container)) = found.runtime_status else {
            panic!("no container status")
        };
        assert_eq!(container.exit_code, expected);
    }
}

#[test]
fn timestamp_changes_only_with_the_status() {
    let mut found = status(Preparing, "preparing", "not yet");
    let again = || Err(ExecutorError::Temporary("not yet".to_owned()));
    apply_result(&mut found, Operation::Prepare, again(), RuntimeStatus::default(), LATER);
    assert_eq!(found.timestamp, None);
    apply_result(&mut found, Operation::Prepare, Ok(()), RuntimeStatus::default(), LATER);
    assert_eq!(found.timestamp, Some(LATER));
}

fn assignment(state: TaskState, desired: TaskState) -> Assignment {
    let task =
        wire::Task { id: "t".to_owned(), desired_state: desired.into(), ..wire::Task::default() };
    Assignment { task: Arc::new(task), status: status(state, "", ""), is_assigned: true }
}

/// The lifecycle of a task that has a controller and runs `operation`.
fn at_work(state: TaskState, desired: TaskState, operation: Operation) -> TaskLifecycle {
    let (mut lifecycle, first) = TaskLifecycle::begin(assignment(state, desired));
    assert_eq!(first, [Command::Run(Operation::Resolve)]);
    let found = lifecycle.step(TaskEvent::Ended(Ok(()), RuntimeStatus::default()), LATER);
    assert_eq!(found, [Command::Run(operation)]);
    lifecycle
}

fn ended(result: Result<(), ExecutorError>) -> TaskEvent {
    TaskEvent::Ended(result, RuntimeStatus::default())
}

/// Completes every operation successfully, and returns the published states.
fn run(lifecycle: &mut TaskLifecycle, mut commands: Vec<Command>) -> Vec<TaskState> {
    let mut published = Vec::new();
    while let Some(command) = commands.pop() {
        assert!(commands.is_empty(), "one thing at a time");
        match command {
            Command::Run(_) => commands = lifecycle.step(ended(Ok(())), LATER),
            Command::Publish(status) => {
                published.push(status.state());
                commands = lifecycle.step(TaskEvent::Published, LATER);
            }
            Command::Cancel | Command::Retry | Command::LogFailure(..) | Command::Finish { .. } => {
                panic!("unexpected {command:?}")
            }
        }
    }
    published
}

#[test]
fn a_task_runs_to_its_end_step_by_step() {
    let (mut lifecycle, first) = TaskLifecycle::begin(assignment(Assigned, Running));
    let all = [Accepted, Preparing, Ready, Starting, Running, Complete];
    assert_eq!(run(&mut lifecycle, first), all);
}

#[test]
fn task_with_desired_state_ready_waits_until_it_should_run() {
    let (mut lifecycle, first) = TaskLifecycle::begin(assignment(Assigned, Ready));
    assert_eq!(run(&mut lifecycle, first), [Accepted, Preparing, Ready]);
    let more = lifecycle.step(TaskEvent::Assigned(assignment(Assigned, Running)), LATER);
    assert_eq!(more, [Command::Run(Operation::Update)]);
    assert_eq!(run(&mut lifecycle, more), [Starting, Running, Complete]);
}

#[test]
fn restored_task_continues_from_its_status() {
    at_work(Starting, Running, Operation::Start);
    at_work(Running, Running, Operation::Wait);
}

#[test]
fn restored_task_that_has_ended_is_stopped_once() {
    for state in [Complete, Failed, Rejected, Shutdown] {
        let mut lifecycle = at_work(state, Running, Operation::End);
        let busy = ended(Err(ExecutorError::Temporary("busy".to_owned())));
        let failure = Command::LogFailure(Operation::End, "busy".to_owned());
        assert_eq!(lifecycle.step(busy, LATER), [failure, Command::Retry]);
        let change = lifecycle.step(TaskEvent::Assigned(assignment(New, Shutdown)), LATER);
        assert_eq!(change, [Command::Cancel, Command::Run(Operation::End)]);
        assert_eq!(lifecycle.step(ended(Ok(())), LATER), [Command::Run(Operation::Update)]);
        assert_eq!(lifecycle.step(ended(Ok(())), LATER), []);
    }
}

#[test]
fn change_interrupts_an_operation_and_updates_the_controller_first() {
    let mut lifecycle = at_work(Running, Running, Operation::Wait);
    let stop = assignment(New, Shutdown);
    let found = lifecycle.step(TaskEvent::Assigned(stop.clone()), LATER);
    assert_eq!(found, [Command::Cancel, Command::Run(Operation::Update)]);
    let found = lifecycle.step(ended(Ok(())), LATER);
    assert_eq!(found, [Command::Run(Operation::Shutdown)]);
    assert_eq!(lifecycle.task(), &*stop.task);
}

#[test]
fn an_equal_or_lowered_task_interrupts_nothing() {
    let mut lifecycle = at_work(Running, Running, Operation::Wait);
    assert_eq!(lifecycle.step(TaskEvent::Assigned(assignment(New, Running)), LATER), []);
    assert_eq!(lifecycle.step(TaskEvent::Assigned(assignment(New, Ready)), LATER), []);
    assert_eq!(lifecycle.task().desired_state(), Running);
}

#[test]
fn change_during_a_status_report_is_applied_after_it() {
    let mut lifecycle = at_work(Starting, Running, Operation::Start);
    let published = lifecycle.step(ended(Ok(())), LATER);
    assert!(matches!(published[..], [Command::Publish(_)]));
    assert_eq!(lifecycle.step(TaskEvent::Assigned(assignment(New, Shutdown)), LATER), []);
    assert_eq!(lifecycle.step(TaskEvent::Published, LATER), [Command::Run(Operation::Update)]);
}

#[test]
fn temporary_error_is_published_once_and_the_operation_repeated() {
    let mut lifecycle = at_work(Preparing, Running, Operation::Prepare);
    let again = || ended(Err(ExecutorError::Temporary("not yet".to_owned())));
    let published = lifecycle.step(again(), LATER);
    assert!(matches!(&published[..], [Command::Publish(status)] if status.err == "not yet"));
    assert_eq!(lifecycle.step(TaskEvent::Published, LATER), [Command::Retry]);
    assert_eq!(lifecycle.step(TaskEvent::RetryDue, LATER), [Command::Run(Operation::Prepare)]);
    assert_eq!(lifecycle.step(again(), LATER), [Command::Retry]);
}

#[test]
fn progress_is_published_once_and_the_operation_continues_at_once() {
    let mut lifecycle = at_work(Preparing, Running, Operation::Prepare);
    let progress = |text: &str| ended(Err(ExecutorError::InProgress(text.to_owned())));
    for text in ["1 of 2 MB", "2 of 2 MB"] {
        let published = lifecycle.step(progress(text), LATER);
        assert!(matches!(&published[..], [Command::Publish(status)] if status.message == text));
        assert_eq!(lifecycle.step(TaskEvent::Published, LATER), [Command::Run(Operation::Prepare)]);
        assert_eq!(lifecycle.step(progress(text), LATER), [Command::Run(Operation::Prepare)]);
    }
}

#[test]
fn unassigned_task_is_removed_during_an_operation() {
    let mut lifecycle = at_work(Running, Running, Operation::Wait);
    let leaving = Assignment { is_assigned: false, ..assignment(New, Running) };
    let found = lifecycle.step(TaskEvent::Assigned(leaving), LATER);
    assert_eq!(found, [Command::Cancel, Command::Run(Operation::Remove)]);
    assert_eq!(lifecycle.step(ended(Ok(())), LATER), [Command::Finish { clean: true }]);
    assert_eq!(lifecycle.step(TaskEvent::Assigned(assignment(New, Shutdown)), LATER), []);
}

#[test]
fn removal_is_repeated_after_a_temporary_error_and_ends_after_any_other() {
    let leaving = Assignment { is_assigned: false, ..assignment(Running, Running) };
    let (mut lifecycle, _) = TaskLifecycle::begin(leaving);
    assert_eq!(lifecycle.step(ended(Ok(())), LATER), [Command::Run(Operation::Remove)]);
    let busy = ended(Err(ExecutorError::Temporary("busy".to_owned())));
    let failure = Command::LogFailure(Operation::Remove, "busy".to_owned());
    assert_eq!(lifecycle.step(busy, LATER), [failure, Command::Retry]);
    assert_eq!(lifecycle.step(TaskEvent::RetryDue, LATER), [Command::Run(Operation::Remove)]);
    let failure = Command::LogFailure(Operation::Remove, "no".to_owned());
    assert_eq!(
        lifecycle.step(ended(failed("no")), LATER),
        [failure, Command::Finish { clean: false }]
    );
}

#[test]
fn task_without_a_controller_is_idle_and_can_be_removed() {
    let (mut lifecycle, _) = TaskLifecycle::begin(assignment(Assigned, Running));
    let published = lifecycle.step(ended(failed("unsupported")), LATER);
    assert!(matches!(&published[..], [Command::Publish(status)] if status.state() == Rejected));
    assert_eq!(lifecycle.step(TaskEvent::Published, LATER), []);
    let leaving = Assignment { is_assigned: false, ..assignment(New, Running) };
    let found = lifecycle.step(TaskEvent::Assigned(leaving), LATER);
    assert_eq!(found, [Command::Run(Operation::Resolve)]);
    let failure = Command::LogFailure(Operation::Resolve, "unsupported".to_owned());
    assert_eq!(
        lifecycle.step(ended(failed("unsupported")), LATER),
        [failure, Command::Finish { clean: false }]
    );
}

#[test]
fn refused_update_is_logged_and_the_task_continues() {
    let mut lifecycle = at_work(Running, Running, Operation::Wait);
    lifecycle.step(TaskEvent::Assigned(assignment(New, Complete)), LATER);
    let failure = Command::LogFailure(Operation::Update, "unsupported".to_owned());
    let found = lifecycle.step(ended(failed("unsupported")), LATER);
    assert_eq!(found, [failure, Command::Run(Operation::Wait)]);
}

#[test]
fn first_running_status_has_the_obstacle() {
    let mut status = TaskStatus { state: Starting.into(), ..Default::default() };
    let runtime = RuntimeStatus { obstacle: Some("no route".into()), ..Default::default() };

    apply_result(&mut status, Operation::Start, Ok(()), runtime, Default::default());

    assert_eq!((status.state(), status.err.as_str()), (Running, "no route"));
}
