//! Tests of when a wait ends, over sequences of snapshots.

use std::time::Duration;

use protocol::wire::{
    Meta, Service, Task,
    TaskState::{self, Failed, Pending, Rejected, Remove, Running, Shutdown, Starting},
    Version,
    restart_policy::RestartCondition,
};

use super::{
    super::{
        ServiceSnapshot,
        evaluate::{ENDS_MAX, WAIT_TIMEOUT},
        progress::{ProgressTracker, SILENCE_MAX, STABLE_PERIOD, Step},
    },
    restarting, seen, task,
};

/// Polls a service with one replica four times a second. Returns the number of the poll that ended the wait,
/// and its result.
fn wait_for<const N: usize>(polls: [Vec<Task>; N]) -> Option<(usize, Step)> {
    let mut tracker = ProgressTracker::default();
    polls.into_iter().enumerate().find_map(|(poll, tasks)| {
        let seen = ServiceSnapshot { desired: 1, ..seen(tasks) };
        match tracker.update(&seen, Duration::from_millis(250) * poll as u32) {
            Step::Wait(_) => None,
            step @ (Step::Done | Step::Failed(_)) => Some((poll, step)),
        }
    })
}

fn failed(why: &str) -> Step {
    Step::Failed(why.to_owned())
}

#[test]
fn wait_ends_when_tasks_are_stable() {
    let up = || vec![task("a", 1, Running, Running, "")];
    let polls = (STABLE_PERIOD.as_millis() / 250) as usize;
    assert_eq!(wait_for::<30>(std::array::from_fn(|_| up())), Some((polls, Step::Done)));
    let other = || vec![task("b", 1, Running, Running, "")];
    let replaced = |poll| if poll < 10 { up() } else { other() };
    assert_eq!(wait_for::<40>(std::array::from_fn(replaced)), Some((10 + polls, Step::Done)));
    let nothing = ProgressTracker::default().update(&ServiceSnapshot::default(), Duration::ZERO);
    assert_eq!(nothing, Step::Done, "nothing is wanted, so nothing has to stay up");
}

/// A crash loop: one task after the other ends in `state`, and the manager keeps the last `kept` of them.
fn loop_of(state: TaskState, kept: usize) -> [Vec<Task>; 40] {
    let id = |number: usize| format!("{number:02}");
    let made = |number: usize, task: Task| {
        let created_at = Some(prost_types::Timestamp { seconds: number as i64, nanos: 0 });
        Task { meta: Some(Meta { created_at, ..Meta::default() }), ..task }
    };
    std::array::from_fn(|poll| {
        let number = poll / 4;
        let past = (number.saturating_sub(kept)..number)
            .map(|past| made(past, task(&id(past), 1, Shutdown, state, "exit")));
        let now = [Starting, Running, Running, Starting][poll % 4];
        past.chain([made(number, task(&id(number), 1, Running, now, ""))]).collect()
    })
}

#[test]
fn crash_loop_is_an_error_for_any_task_history() {
    let check = |state, kept, why: &str| {
        let ended = wait_for(loop_of(state, kept));
        assert_eq!(ended, Some((4 * ENDS_MAX, failed(why))), "{state:?}, {kept} kept");
    };
    for kept in [1, 2, 5] {
        check(Failed, kept, "tasks in slot 1 keep ending: FAILED: exit");
        check(TaskState::Complete, kept, "tasks in slot 1 keep ending: COMPLETE: exit");
    }
    let gone = "tasks in slot 1 keep ending: it is gone, and so is its state";
    check(Failed, 0, gone);
}

#[test]
fn tasks_replaced_before_the_wait_do_not_count() {
    let old = || vec![task("a", 1, Shutdown, Rejected, "no such command")];
    let with_old = |id: &str, state| [old(), vec![task(id, 1, Running, state, "")]].concat();
    let polls = std::array::from_fn(|_| with_old("bb", Running));
    let done = wait_for::<30>(polls);
    assert!(matches!(done, Some((_, Step::Done))), "the slot runs: {done:?}");
    let polls = std::array::from_fn(|_| with_old("bb", Starting));
    assert_eq!(wait_for::<30>(polls), None, "its next task is on its way");
    let three: Vec<_> = ["a", "aa", "aaa"].map(|id| task(id, 1, Shutdown, Failed, "exit")).into();
    let polls = std::array::from_fn(|_| {
        [three.clone(), vec![task("bbbb", 1, Running, Starting, "")]].concat()
    });
    assert_eq!(wait_for::<30>(polls), None);
}

#[test]
fn a_task_that_is_rejected_once_may_be_replaced() {
    let starting = |id| vec![task(id, 1, Running, Starting, "")];
    let rejected = |id| vec![task(id, 1, Shutdown, Rejected, "no such command")];
    let next = [rejected("a"), starting("bb")].concat();
    assert_eq!(wait_for([starting("a"), next]), None);
    let ended = wait_for(loop_of(Rejected, 2));
    let why = failed("tasks in slot 1 keep ending: REJECTED: exit");
    assert_eq!(ended, Some((4 * ENDS_MAX, why)));
}

#[test]
fn tasks_that_should_be_removed_do_not_count() {
    let gone = |polls: [Vec<Task>; 40]| {
        polls.map(|tasks| {
            let mut tasks = tasks;
            for task in tasks.iter_mut().filter(|task| task.desired_state == Shutdown as i32) {
                task.desired_state = Remove.into();
            }
            tasks
        })
    };
    assert_eq!(wait_for(gone(loop_of(Failed, 2))), None, "their ends are asked for");
    let mut polls = loop_of(Failed, 5).map(|tasks| (tasks, Running));
    polls[4 * ENDS_MAX].1 = Remove;
    let polls = polls.map(|(mut tasks, desired)| {
        if desired == Remove {
            tasks.iter_mut().for_each(|task| task.desired_state = Remove.into());
        }
        tasks
    });
    let polls: Vec<_> = polls.into_iter().take(4 * ENDS_MAX + 1).collect();
    let polls: [_; 4 * ENDS_MAX + 1] = polls.try_into().unwrap();
    assert_eq!(wait_for(polls), None, "the whole slot goes");
}

#[test]
fn new_spec_version_resets_the_count_of_ended_tasks() {
    let mut tracker = ProgressTracker::default();
    let mut last = None;
    for (poll, tasks) in loop_of(Failed, 5).into_iter().enumerate() {
        let index = if poll < 4 * ENDS_MAX - 2 { 1 } else { 2 };
        let service = Service { spec_version: Some(Version { index }), ..Service::default() };
        let seen = ServiceSnapshot { desired: 1, service, ..seen(tasks) };
        let step = tracker.update(&seen, Duration::from_millis(250) * poll as u32);
        if !matches!(step, Step::Wait(_)) {
            last = Some((poll, step));
            break;
        }
    }
    let why = failed("tasks in slot 1 keep ending: FAILED: exit");
    assert_eq!(last, Some((4 * (2 * ENDS_MAX - 1), why)));
}

/// Polls a service with three replicas for ten seconds. One of its tasks may have ended before the wait.
fn wait_for_three(written: Option<u64>, past: Task, others: [TaskState; 2]) -> Option<Step> {
    let [two, three] = others;
    let others = [task("b", 2, Running, two, ""), task("c", 3, Running, three, "")];
    let tasks = [vec![past], others.to_vec()].concat();
    let service = restarting(RestartCondition::None, 0);
    let seen = ServiceSnapshot { service, desired: 3, ..seen(tasks) };
    let mut tracker = ProgressTracker::since(written);
    (0..40).find_map(|poll| match tracker.update(&seen, Duration::from_millis(250) * poll) {
        Step::Wait(_) => None,
        step @ (Step::Done | Step::Failed(_)) => Some(step),
    })
}

#[test]
fn slots_that_ended_before_the_wait_do_not_count() {
    let past = |id, desired| task(id, 1, desired, TaskState::Complete, "");
    let up = [Running; 2];
    assert_eq!(wait_for_three(None, past("a", Shutdown), up), Some(Step::Done));
    assert_eq!(
        wait_for_three(None, past("a", Shutdown), [Running, Starting]),
        None,
        "of the others all"
    );
    assert_eq!(wait_for_three(None, past("old", Shutdown), up), None, "it is still to be replaced");
    assert_eq!(wait_for_three(None, past("a", Remove), up), None, "its slot is still to be filled");
    assert_eq!(wait_for_three(None, past("a", Running), up), None, "it may come back");
    let version = Some(Version { index: 7 });
    let past = Task { spec_version: version, ..past("a", Shutdown) };
    let done = wait_for_three(Some(6), past.clone(), up);
    assert_eq!(done, Some(Step::Done), "it is of another spec");
    let why = "task a in slot 1 has ended (COMPLETE) and does not come back";
    assert_eq!(wait_for_three(Some(7), past, up), Some(failed(why)), "it is what is waited for");
}

#[test]
fn status_names_the_last_ended_task() {
    let mut tracker = ProgressTracker::default();
    let failed = task("a", 1, Shutdown, Failed, "exit 1");
    let next = task("bb", 1, Running, Pending, "");
    let polls = [vec![task("a", 1, Running, Starting, "")], vec![failed, next]];
    let [_, text] = polls.map(|tasks| {
        tracker.update(&ServiceSnapshot { desired: 1, ..seen(tasks) }, Duration::ZERO)
    });
    let expected = "0 of 1 tasks run, task bb in slot 1 is PENDING (earlier tasks that ended: 1, the last \
                    one: FAILED: exit 1)";
    assert_eq!(text, Step::Wait(expected.to_owned()));
}

#[test]
fn blocker_is_an_error_only_if_it_lasts() {
    let mut tracker = ProgressTracker::default();
    let is_over = |step: Step| !matches!(step, Step::Wait(_));
    let waiting =
        ServiceSnapshot { desired: 1, ..seen(vec![task("a", 1, Running, Pending, "no node")]) };
    let starting =
        ServiceSnapshot { desired: 1, ..seen(vec![task("a", 1, Running, Starting, "")]) };
    let almost = WAIT_TIMEOUT - Duration::from_millis(1);
    assert!(!is_over(tracker.update(&waiting, Duration::ZERO)));
    assert!(!is_over(tracker.update(&waiting, almost)));
    assert!(!is_over(tracker.update(&starting, WAIT_TIMEOUT)));
    assert!(!is_over(tracker.update(&waiting, WAIT_TIMEOUT)));
    let why = "task a in slot 1: no node";
    assert_eq!(tracker.update(&waiting, WAIT_TIMEOUT * 2), failed(why));
    let mut tracker = ProgressTracker::default();
    assert!(!is_over(tracker.update_unreachable("no leader", Duration::ZERO)));
    assert!(!is_over(
        tracker.update_unreachable("no leader", SILENCE_MAX - Duration::from_millis(1))
    ));
    assert_eq!(
        tracker.update_unreachable("no leader", SILENCE_MAX),
        failed("cluster not available: no leader")
    );
}

#[test]
fn each_kind_of_blocker_has_its_own_timeout() {
    let second = Duration::from_secs(1);
    let is_over = |step: Step| !matches!(step, Step::Wait(_));
    let one = |tasks| ServiceSnapshot { desired: 1, ..seen(tasks) };
    let waiting = one(vec![task("a", 1, Running, Pending, "no suitable node")]);
    let ended = one(vec![task("a", 1, Shutdown, Failed, "exit")]);
    let ended = ServiceSnapshot { service: restarting(RestartCondition::Any, 0), ..ended };
    let mut tracker = ProgressTracker::default();
    assert!(!is_over(tracker.update_unreachable("no leader", Duration::ZERO)));
    assert!(!is_over(tracker.update(&waiting, second * 20)), "that is a new one");
    assert!(is_over(tracker.update(&waiting, second * 30)));
    let mut tracker = ProgressTracker::default();
    assert!(!is_over(tracker.update(&waiting, Duration::ZERO)));
    assert!(!is_over(tracker.update_unreachable("no leader", second * 9)));
    assert!(!is_over(tracker.update_unreachable("no leader", second * 29)));
    assert!(!is_over(tracker.update(&waiting, second * 29)), "that time does not count");
    assert!(!is_over(tracker.update(&ended, second * 30 - second / 2)), "that is a new one");
    assert!(!is_over(tracker.update(&waiting, second * 35)), "so is that");
    assert!(!is_over(tracker.update(&waiting, second * 44)));
    assert!(is_over(tracker.update(&waiting, second * 45)));
    let mut tracker = ProgressTracker::default();
    for beat in 0..5 {
        assert!(!is_over(tracker.update_unreachable("no leader", second * 20 * beat)));
        assert!(!is_over(tracker.update(&one(vec![]), second * (20 * beat + 1))), "it answered");
    }
}
