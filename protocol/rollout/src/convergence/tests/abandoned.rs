//! Waits that meet tasks which their nodes have abandoned for lack of progress.

use protocol::{
    reason::ABANDONED,
    wire::{
        Task,
        TaskState::{Preparing, Rejected, Running, Shutdown},
        restart_policy::RestartCondition,
    },
};

use super::{ServiceSnapshot, Verdict, judge, progressing, restarting, seen, task};

fn abandoned(id: &str) -> Task {
    let mut task = task(id, 1, Shutdown, Rejected, "no space left on device");
    ABANDONED.clone_into(&mut task.status.get_or_insert_default().message);
    task
}

#[test]
fn abandoned_tasks_are_no_crash_loop() {
    let successor = task("dddd", 1, Running, Preparing, "");
    let seen = seen(vec![abandoned("a"), abandoned("bb"), abandoned("ccc"), successor]);

    assert_eq!(judge(&seen), progressing("0 of 2 tasks run, task dddd in slot 1 is PREPARING"));
}

#[test]
fn successor_is_awaited_whatever_the_restart_policy() {
    let service = restarting(RestartCondition::None, 0);
    let verdict = judge(&ServiceSnapshot { service, ..seen(vec![abandoned("a")]) });

    assert!(matches!(verdict, Verdict::Stuck { .. }), "{verdict:?}");
}
