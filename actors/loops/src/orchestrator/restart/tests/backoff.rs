//! The delay before the successor of a Compose project's task that has failed several times.

use protocol::{facts::labels::COMPOSE_LABEL, wire::Annotations};

use super::*;

/// Returns the delay in seconds after tasks that have each failed this many seconds after their creation, the oldest
/// first. `label` is the only label of their service.
fn delay_after(lives: &[i64], own_delay: Option<Stored>, label: &str) -> u64 {
    let mut task_spec = spec(ANY, 0);
    task_spec.restart.as_mut().unwrap().delay = own_delay;
    let tasks = "1:failed>shutdown@n1 ".repeat(lives.len()) + "1:new>ready";
    let view = served(&service(1, &task_spec), &tasks);

    let labels = [(label.to_owned(), "true".to_owned())].into();
    let annotations = Annotations { labels, ..Default::default() };
    let view = commit(&view, 0, |tx| {
        for (number, life) in (1..).zip(lives) {
            change(tx, &format!("t{number}"), |task| {
                let created_at = task.meta.created_at.unwrap();
                let seconds = created_at.seconds + life;
                task.status.applied_at = Some(prost_types::Timestamp { seconds, ..created_at });
                task.service_annotations = annotations.clone().into();
            });
        }
    });
    delay(&view, waiting(&view)).as_secs()
}

#[test]
fn delay_doubles_with_each_quick_failure_up_to_a_minute() {
    let after_failures = |count| delay_after(&vec![1; count], None, COMPOSE_LABEL);

    assert_eq!([1, 2, 3, 4, 5, 6].map(after_failures), [5, 10, 20, 40, 60, 60]);
}

#[test]
fn task_that_has_worked_resets_the_delay() {
    assert_eq!(delay_after(&[1, 1, 500, 1], None, COMPOSE_LABEL), 5);
}

#[test]
fn delay_that_the_user_has_set_stays() {
    let own_delay = Some(Stored { seconds: 2, nanos: 0 });

    assert_eq!(delay_after(&[1, 1, 1], own_delay, COMPOSE_LABEL), 2);
}

#[test]
fn service_outside_a_project_has_no_back_off() {
    assert_eq!(delay_after(&[1, 1, 1], None, "other"), 5);
}
