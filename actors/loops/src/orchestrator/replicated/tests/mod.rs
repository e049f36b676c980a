//! The changes that a service needs, as tables, and convergence.

mod actor;

use std::{mem, sync::Arc};

use actors_state::store::CHANGES_PER_TRANSACTION;
use proptest::prelude::*;
use protocol::{
    id::ServiceId,
    objects::{Kind, Meta, Node, Object, Service, TaskState},
    wire::{
        ContainerSpec, Mount, Placement, restart_policy::RestartCondition, service_spec::Mode,
        task_spec::Runtime,
    },
};
use rand::{SeedableRng, rngs::StdRng};

use super::{
    super::testing::{at, change, commit, observe, runnable, served, service, spec, view},
    logic::{SlotChange as Step, service_scan::ServiceScan},
    *,
};

/// The changes that a service needs, found in one pass.
fn reconcile(view: &View, id: &ServiceId) -> Vec<Step> {
    plan(view, id).map(|step| step.change().clone()).collect()
}

/// The same with `reads_left` tasks per pass. Also returns the number of passes.
fn reconcile_by(reads_left: usize, view: &View, id: &ServiceId) -> (Vec<Step>, usize) {
    let mut survey = ServiceScan::new(view.clone(), id.clone());
    let (mut changes, mut count) = (Vec::new(), 0);
    while !survey.is_finished() {
        let mut left = reads_left;
        changes.extend(survey.advance(&mut left, usize::MAX));
        assert!(left == 0 || survey.is_finished(), "it ends before it has to");
        count += 1;
    }
    (changes, count)
}

fn describe(changes: &[Step]) -> String {
    let words = changes.iter().map(|change| match change {
        Step::Stop(task) => format!("stop {task}"),
        Step::Create(slot) => format!("create {slot}"),
        Step::Remove(task) => format!("remove {task}"),
        Step::Shutdown { slot, task } => format!("shutdown {slot} {task}"),
    });
    words.collect::<Vec<_>>().join(", ")
}

#[track_caller]
fn check(condition: RestartCondition, replicas: u64, tasks: &str, expected: &str) {
    let view = served(&service(replicas, &spec(condition, 0)), tasks);
    assert_eq!(describe(&reconcile(&view, &"s".into())), expected, "{replicas} of {tasks}");
}

#[test]
fn slots_are_filled_from_the_lowest_free_one() {
    let any = RestartCondition::Any;
    check(any, 0, "", "");
    check(any, 3, "", "create 1, create 2, create 3");
    check(any, 3, "2:running", "create 1, create 3");
    check(any, 3, "1:running 2:new 3:pending", "");
    // A task that has ended keeps its slot in use: the restart supervisor replaces it.
    check(any, 2, "1:failed 2:running", "");
    check(any, 2, "1:running>shutdown 1:ready>ready 2:running", "");
    // A slot is free if the desired states of all its tasks are above RUNNING. It keeps its history when it
    // is filled again.
    check(any, 1, "1:failed>shutdown", "create 1");
    check(any, 1, "1:running>remove", "create 1");
    check(any, 1, "1:running 4:failed>shutdown", "remove t2");
}

#[test]
fn a_project_with_volumes_keeps_its_lowest_slots_even_if_they_do_not_serve() {
    let mounts = vec![Mount::of_project_volume("shop", "rows-{{.Task.Slot}}", "/data")];
    let mut task = spec(RestartCondition::Any, 0);
    task.runtime = Some(Runtime::Container(ContainerSpec { mounts, ..Default::default() }));
    let mut service = service(1, &task);
    Arc::make_mut(&mut service.spec).edit_facts(|facts| facts.project = "shop".into());

    let view = served(&service, "1:starting 2:running");

    assert_eq!(describe(&reconcile(&view, &"s".into())), "remove t2");
}

#[test]
fn a_slot_that_has_ended_for_good_stays_in_use() {
    check(RestartCondition::None, 1, "1:failed>shutdown", "");
    check(RestartCondition::OnFailure, 1, "1:complete>shutdown", "");
    check(RestartCondition::OnFailure, 1, "1:failed>shutdown", "create 1");
    check(RestartCondition::None, 1, "1:complete>remove", "create 1");
    check(RestartCondition::None, 0, "1:complete>shutdown", "remove t1");
}

#[test]
fn a_late_report_on_a_replaced_task_does_not_refill_its_slot() {
    let service = service(1, &spec(RestartCondition::OnFailure, 0));
    let view = served(&service, "1:orphaned>shutdown 1:complete>shutdown");
    let view =
        commit(&view, 0, |tx| change(tx, "t1", |task| task.status.applied_at = Some(at(100))));
    assert_eq!(describe(&reconcile(&view, &"s".into())), "");
}

#[test]
fn scaling_down_removes_slots_from_the_nodes_with_most_tasks() {
    let any = RestartCondition::Any;
    check(any, 0, "1:running@n1 2:new", "remove t1, remove t2");
    check(any, 2, "1:running@n1 2:running@n1 3:running@n2", "remove t2");
    check(any, 1, "1:assigned@n1 2:running@n1", "remove t1");
    check(any, 1, "1:running@n1 2:running@n2", "remove t2");
    check(any, 1, "1:new 2:running@n1", "remove t1");
    // A slot that stops one task and starts another has no definite node.
    check(any, 1, "1:running@n1 1:ready>ready@n2 2:running@n2", "remove t1, remove t2");
    check(any, 1, "1:running@n1 2:running@n1 2:failed>shutdown@n2", "remove t2, remove t3");
}

#[test]
fn outdated_tasks_are_left_to_the_updater() {
    let any = RestartCondition::Any;
    check(any, 2, "1!:running 2!:running", "");
    check(any, 1, "1!:running 1:new>ready", "");
    check(any, 1, "1!:running 1!:running", "");
    check(any, 1, "1!:running 2!:running", "remove t2");
    check(any, 2, "1!:running", "create 2");
    check(RestartCondition::None, 1, "1!:complete>shutdown", "");
}

#[test]
fn of_several_up_to_date_tasks_one_stays() {
    let any = RestartCondition::Any;
    // A running one rather than one that has ended, waits or has not started yet.
    check(any, 1, "1:failed 1:running 1:new>ready", "shutdown 1 t1, shutdown 1 t3");
    check(any, 1, "1:preparing 1:running", "shutdown 1 t1");
    check(any, 1, "1!:running 1:running 1:new", "shutdown 1 t3");
}

#[test]
fn all_tasks_of_a_deleted_service_are_removed() {
    let spec = spec(RestartCondition::Any, 0);
    let asked = |view: &View| describe(&reconcile(view, &"s".into()));
    let mut leaving = service(2, &spec);
    leaving.pending_delete = true;
    let words = "1:running 1:failed>shutdown 2:new>remove";
    assert_eq!(asked(&served(&leaving, words)), "remove t1, remove t2");
    let tasks = super::super::testing::tasks(words, &spec);
    let removed = view(tasks.into_iter().map(Object::from));
    assert_eq!(asked(&removed), "remove t1, remove t2");
    let page = service_keys(&removed, None, 9, |id| [id.clone()]);
    assert_eq!(page.keys, BTreeSet::from([ServiceId::from("s")]), "a full pass finds it");
}

#[test]
fn a_resync_returns_every_service_once_for_any_page_size() {
    let spec = spec(RestartCondition::Any, 0);
    let gone = super::super::testing::tasks("1:running 2:running 2:running", &spec);
    let objects = ["a", "b", "u"].map(|id| Object::from(called(id, 2)));
    let view = view(objects.into_iter().chain(gone.into_iter().map(Object::from)));
    for count in 1..6 {
        let (mut passed, mut after) = (Vec::new(), None);
        loop {
            let page = service_keys(&view, after.as_ref(), count, |id| [id.clone()]);
            passed.extend(page.keys.iter().map(ToString::to_string));
            after = page.last;
            if after.is_none() {
                break;
            }
        }
        assert_eq!(passed, ["a", "b", "s", "u"], "{count} at a time");
    }
}

#[test]
fn global_services_and_tasks_without_a_service_do_not_change() {
    let mut global = service(1, &spec(RestartCondition::Any, 0));
    let mut wish = global.spec.as_ref().clone();
    wish.mode = Some(Mode::Global(Default::default()));
    global.spec = wish.into();
    assert_eq!(reconcile(&served(&global, "0:running 0:failed"), &"s".into()), vec![]);
    let mut ownerless = super::super::testing::tasks("0:running", &Default::default());
    ownerless[0].service_id = Default::default();
    let view = view(ownerless.into_iter().map(Object::from));
    assert_eq!(reconcile(&view, &Default::default()), vec![]);
}

#[test]
fn a_new_task_has_the_spec_of_its_service() {
    let wish = service(1, &spec(RestartCondition::Any, 0));
    let view = converge(&served(&wish, ""));
    let new = view.tasks_in_slot(&"s".into(), 1).next().unwrap();
    assert_eq!((new.desired_state, new.status.state), (TaskState::RUNNING, TaskState::PENDING));
    assert_eq!(
        (&*new.status.message, new.status.timestamp),
        ("pending task scheduling", Some(at(200)))
    );
    assert_eq!((Some(new.spec.as_ref()), new.spec_version), (wish.task_spec(), wish.spec_version));
    assert_eq!(new.service_annotations.name, "web");
    assert!(new.node_id.is_empty());
}

#[test]
fn a_new_task_waits_for_the_one_that_stops_in_its_slot() {
    let wish = service(1, &spec(RestartCondition::Any, 0));
    let desired = |words| {
        let view = converge(&served(&wish, words));
        let new = view.tasks_in_slot(&"s".into(), 1).find(|task| task.id.as_str() != "t1");
        new.unwrap().desired_state
    };
    assert_eq!(desired("1:running>shutdown@n1"), TaskState::READY);
    assert_eq!(desired("1:running>shutdown@down"), TaskState::RUNNING);
    assert_eq!(desired("1:failed>shutdown@n1"), TaskState::RUNNING);
}

#[test]
fn only_changes_that_may_affect_slots_are_examined() {
    let before = served(&service(1, &spec(RestartCondition::Any, 0)), "1:assigned@n1");
    let concerns = |write: &dyn Fn(&mut Transaction)| {
        let mut transaction = Transaction::begin(&before);
        write(&mut transaction);
        let sealed = transaction.seal(before.index() + 1, at(9));
        let mut unsettled = UnsettledServices::default();
        unsettled.insert(&before, &"s".into());
        unsettled.follow(&sealed.view, &sealed.changes).contains(&"s".into())
    };
    let observed = |state| concerns(&|tx| change(tx, "t1", |task| observe(task, "n1", state)));
    assert!(!observed("running"));
    assert!(observed("failed"));
    assert!(concerns(&|tx| {
        change(tx, "t1", |task| task.desired_state = TaskState::SHUTDOWN);
    }));
    let with_node = |change: &dyn Fn(&mut Node)| {
        concerns(&|tx| {
            let mut node = tx.node(&"n1".into()).unwrap().as_ref().clone();
            change(&mut node);
            tx.update(node).unwrap();
        })
    };
    assert!(!with_node(&|node| node.status.message = "late".to_owned()));
    assert!(with_node(&|node| node.description = Some(Default::default())));
}

/// Applies all changes, and checks that another plan finds none.
fn converge(view: &View) -> View {
    let mut random = StdRng::seed_from_u64(1);
    let mut view = view.clone();
    for _ in 0..3 {
        let mut steps: BTreeSet<_> = plan(&view, &"s".into()).collect();
        if steps.is_empty() {
            return view;
        }
        while !steps.is_empty() {
            view = commit(&view, 200, |tx| {
                steps = apply(tx, mem::take(&mut steps), at(200), &mut random).unwrap();
                assert!(tx.len() <= CHANGES_PER_TRANSACTION);
            });
        }
    }
    panic!("it never ends");
}

#[test]
fn a_large_service_takes_several_transactions() {
    let replicas = 50 * CHANGES_PER_TRANSACTION + 1;
    let wish = service(replicas as u64, &spec(RestartCondition::Any, 0));
    let created = converge(&served(&wish, ""));
    assert_eq!(runnable(&created), replicas);
    let slots: BTreeSet<_> = created.tasks().map(|task| task.slot).collect();
    assert_eq!(slots, (1..=replicas as u64).collect());
    let without = commit(&created, 300, |tx| {
        tx.remove(Kind::Service, &"s".into()).unwrap();
    });
    assert_eq!(runnable(&converge(&without)), 0);
}

/// A service with running tasks in `slots` slots.
fn full(replicas: u64, slots: u64) -> View {
    let words: Vec<_> = (1..=slots).map(|slot| format!("{slot}:running@n1")).collect();
    served(&service(replicas, &spec(RestartCondition::Any, 0)), &words.join(" "))
}

#[test]
fn a_large_service_is_scanned_a_few_tasks_at_a_time() {
    let slots = 3_000;
    for (replicas, rounds) in [(slots, 2), (slots + 10, 2), (0, 4), (slots / 2, 4)] {
        let view = full(replicas, slots);
        let (changes, passes) = reconcile_by(100, &view, &"s".into());
        // Slots are counted and then emitted. If there are too many, two ranking rounds come between.
        let expected = rounds * slots as usize / 100;
        assert!((expected..expected + 3).contains(&passes), "{passes} passes for {replicas}");
        assert_eq!(changes.len() as u64, replicas.abs_diff(slots));
    }
}

#[test]
fn a_service_of_any_size_is_scanned_once_to_create_its_tasks() {
    for replicas in [10_000, 40_000] {
        let view = full(replicas, 1_000);
        let (changes, passes) = reconcile_by(1_000, &view, &"s".into());
        assert_eq!(changes.len() as u64, replicas - 1_000);
        assert!(passes as u64 <= 3 + replicas / 1_000, "{passes} passes of a thousand tasks each");
    }
}

#[test]
fn replicas_are_limited_to_the_maximum() {
    let view = served(&service(4_000_000_000, &spec(RestartCondition::Any, 0)), "");
    assert_eq!(plan(&view, &"s".into()).count() as u64, REPLICAS_MAX);
}

#[test]
fn a_service_with_planned_changes_is_covered() {
    let planned = |id: &str| {
        let view = view([called(id, 2).into()]);
        plan(&view, &id.into()).map(ReplicatedKey::Step)
    };
    let going = [ReplicatedKey::InProgress("b".into()), ReplicatedKey::Service("a".into())];
    let due: BTreeSet<_> = planned("k").chain(planned("m")).chain(going).collect();
    for (id, expected) in [
        ("a", false),
        ("b", true),
        ("c", false),
        ("k", true),
        ("l", false),
        ("m", true),
        ("n", false),
    ] {
        assert_eq!(
            ReplicatedOrchestrator::is_covered(&due, &ReplicatedKey::Service(id.into())),
            expected,
            "{id}"
        );
    }
}

/// A service with another ID.
fn called(id: &str, replicas: u64) -> Service {
    let service = service(replicas, &spec(RestartCondition::Any, 0));
    let mut wish = service.spec.as_ref().clone();
    wish.annotations = None;
    Service { id: id.into(), spec: wish.into(), ..service }
}

#[test]
fn a_task_on_a_lost_node_does_not_displace_one_that_runs() {
    check(RestartCondition::Any, 1, "1:running@down 1:running@n1", "shutdown 1 t1");
}

#[test]
fn a_task_that_its_node_makes_up_to_date_affects_its_service() {
    let view = served(&service(1, &spec(RestartCondition::Any, 0)), "1:running@n1 1~:pending");
    let view = commit(&view, 0, |tx| {
        let constraints = vec!["node.id==n2".to_owned()];
        let placement = Some(Placement { constraints, ..Placement::default() });
        change(tx, "t2", |task| Arc::make_mut(&mut task.spec).placement = placement);
    });
    assert_eq!(describe(&reconcile(&view, &"s".into())), "");
    let mut tx = Transaction::begin(&view);
    change(&mut tx, "t2", |task| observe(task, "n2", "assigned"));
    let assigned = tx.seal(view.index() + 1, at(9));
    let scanned = UnsettledServices::default().follow(&assigned.view, &assigned.changes);
    assert!(scanned.contains(&"s".into()));
    assert_eq!(describe(&reconcile(&assigned.view, &"s".into())), "shutdown 1 t2");
}

#[test]
fn a_planned_shutdown_stops_the_task_that_is_surplus_when_it_is_written() {
    use TaskState as State;
    for (words, planned, state, expected) in [
        ("1:starting 1:running", "t1", State::RUNNING, [State::RUNNING, State::SHUTDOWN]),
        ("1:running 1:running", "t2", State::FAILED, [State::SHUTDOWN, State::RUNNING]),
    ] {
        let view = served(&service(1, &spec(RestartCondition::Any, 0)), words);
        assert_eq!(describe(&reconcile(&view, &"s".into())), format!("shutdown 1 {planned}"));
        let steps = plan(&view, &"s".into()).collect();
        let mut tx = Transaction::begin(&view);
        change(&mut tx, "t1", |task| task.status.state = state);
        apply(&mut tx, steps, at(200), &mut StdRng::seed_from_u64(1)).unwrap();
        let desired: Vec<_> = tx.tasks().map(|task| task.desired_state).collect();
        assert_eq!(desired, expected, "{words}");
    }
}

#[test]
fn a_planned_change_that_is_no_longer_needed_is_skipped() {
    let wish = |replicas| service(replicas, &spec(RestartCondition::Any, 0));
    let written = |replicas, words: &str, write: &dyn Fn(&mut Transaction)| {
        let view = served(&wish(replicas), words);
        let steps = plan(&view, &"s".into()).collect();
        let mut tx = Transaction::begin(&view);
        write(&mut tx);
        let before = tx.len();
        let mut random = StdRng::seed_from_u64(1);
        assert_eq!(apply(&mut tx, steps, at(200), &mut random), Ok([].into()));
        tx.len() - before
    };
    let nothing = |_: &mut Transaction| {};
    assert_eq!(written(1, "", &nothing), 1);
    let taken = |tx: &mut Transaction| {
        let tasks = super::super::testing::tasks("1:new", &spec(RestartCondition::Any, 0));
        tasks.into_iter().for_each(|task| tx.create(task).unwrap());
    };
    assert_eq!(written(1, "", &taken), 0, "the slot has a task");
    let scaled = |tx: &mut Transaction| {
        let meta = tx.service(&"s".into()).unwrap().meta;
        // The version that the service has after the commit.
        let meta = Meta { version: meta.version + 1, ..meta };
        tx.remove(Kind::Service, &"s".into()).unwrap();
        tx.create(Service { meta, ..wish(0) }).unwrap();
    };
    assert_eq!(written(1, "", &scaled), 0, "the service needs no tasks");
    assert_eq!(written(0, "1:running", &nothing), 1);
    let stopped = |tx: &mut Transaction| {
        change(tx, "t1", |task| task.desired_state = TaskState::REMOVE);
    };
    assert_eq!(written(0, "1:running", &stopped), 0, "it goes already");
    assert_eq!(written(1, "1:running 1:running", &nothing), 1);
}

fn words() -> impl Strategy<Value = String> {
    let observed = prop::sample::select(vec![
        "new", "pending", "assigned", "ready", "running", "complete", "failed", "rejected",
    ]);
    let desired = prop::sample::select(vec!["ready", "running", "shutdown", "remove"]);
    let node = prop::sample::select(vec!["", "@n1", "@n2", "@down", "@drained"]);
    let word = (1u64..6, any::<bool>(), observed, desired, node).prop_map(
        |(slot, dirty, observed, desired, node)| {
            format!("{slot}{}:{observed}>{desired}{node}", if dirty { "!" } else { "" })
        },
    );
    prop::collection::vec(word, 0..12).prop_map(|words| words.join(" "))
}

proptest! {
    #[test]
    fn converges_to_at_most_one_up_to_date_task_for_each_replica(
        words in words(), replicas in 0u64..7, condition in 0i32..3, attempts in 0u64..3,
    ) {
        let condition = RestartCondition::try_from(condition).unwrap();
        let before = served(&service(replicas, &spec(condition, attempts)), &words);
        for reads_left in [1, 2, 5] {
            let (changes, _) = reconcile_by(reads_left, &before, &"s".into());
            prop_assert_eq!(changes, reconcile(&before, &"s".into()), "{} at a time", reads_left);
        }
        let after = converge(&before);
        let (mut slots, mut current) = (BTreeSet::new(), BTreeSet::new());
        for task in after.tasks().filter(|task| task.desired_state <= TaskState::RUNNING) {
            slots.insert(task.slot);
            let is_single = task.spec_version != Some(7) || current.insert(task.slot);
            prop_assert!(is_single, "two in slot {}", task.slot);
        }
        prop_assert!(slots.len() as u64 <= replicas);
        for task in before.tasks() {
            prop_assert!(after.task(&task.id).unwrap().desired_state >= task.desired_state);
        }
        if (condition, attempts) == (RestartCondition::Any, 0) {
            prop_assert_eq!(slots.len() as u64, replicas);
        }
    }
}

#[test]
fn only_many_tasks_of_one_transaction_share_a_prefix() {
    for (replicas, prefixes) in [(20, 20), (150, 1)] {
        let before = served(&service(replicas, &spec(RestartCondition::Any, 0)), "");
        let steps = plan(&before, &"s".into()).collect();
        let view = commit(&before, 200, |tx| {
            apply(tx, steps, at(200), &mut StdRng::seed_from_u64(1)).unwrap();
        });
        let distinct = |chars: usize| {
            BTreeSet::from_iter(view.tasks().map(|task| &task.id.as_str()[..chars])).len() as u64
        };
        assert_eq!((distinct(3), distinct(12)), (prefixes, replicas));
        assert!(view.tasks().all(|task| task.id.as_str().len() == 25));
    }
}
