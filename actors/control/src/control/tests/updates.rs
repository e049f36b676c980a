//! The earlier specs of services, and paused updates.

use std::sync::Arc;

use actors_placement::spec::history;
use prost_types::Timestamp;
use protocol::{
    objects::{Cluster, Service, Task},
    wire::{
        self, ClusterSpec, OrchestrationConfig, ReplicatedJob, ReplicatedService, ServiceSpec,
        UpdateStatus, service_spec::Mode, task_spec::Runtime, update_status::UpdateState,
    },
};

use super::{
    NOW, View, container, named, refusal,
    service::{check, cluster, create, roll_back, stored, update},
    spec, write,
};
use crate::control::{
    Error,
    logic::{service, updates},
};

/// A spec that differs from others by its image.
fn with_image(image: &str) -> ServiceSpec {
    container(|container| container.image = image.to_owned())
}

fn image(spec: &ServiceSpec) -> &str {
    match spec.task.as_ref().and_then(|task| task.runtime.as_ref()) {
        Some(Runtime::Container(container)) => &container.image,
        Some(Runtime::Attachment(_) | Runtime::Generic(_)) | None => panic!("no container"),
    }
}

/// Checks the versions and images of the earlier specs.
#[track_caller]
fn check_history(view: &View, expected: &[(u64, &str)]) {
    let history = updates::earlier_specs(view, "s1").unwrap().specs;
    let found: Vec<_> =
        history.iter().map(|one| (one.version, image(one.spec.as_ref().unwrap()))).collect();
    assert_eq!(found, expected);
    assert!(history.iter().all(|earlier| earlier.replaced_at == Some(NOW)));
    assert_eq!(service::to_response(stored(view)).history, None, "responses leave it out");
}

#[test]
fn replaced_specs_are_kept_newest_first() {
    let view = create(&cluster(), "s1", with_image("a")).unwrap();
    check_history(&view, &[]);
    let view = update(&view, 2, with_image("b")).unwrap();
    let view = update(&view, 3, with_image("c")).unwrap();
    check_history(&view, &[(2, "b"), (0, "a")]);
    let view = update(&view, 4, with_image("c")).unwrap();
    check_history(&view, &[(2, "b"), (0, "a")]);
    let error = updates::earlier_specs(&view, "s9").expect_err("unknown");
    assert_eq!(refusal(&error), "NF: service s9 not found");
}

#[test]
fn a_rollback_keeps_the_spec_that_it_replaces() {
    let view = create(&cluster(), "s1", with_image("a")).unwrap();
    let view = update(&view, 2, with_image("b")).unwrap();
    let view = roll_back(&view, 3).unwrap();
    check_history(&view, &[(2, "b")]);
    let view = update(&view, 4, with_image("c")).unwrap();
    check_history(&view, &[(0, "a"), (2, "b")]);
}

#[test]
fn old_specs_are_forgotten() {
    let mut view = create(&cluster(), "s1", with_image("a0")).unwrap();
    for number in 1..=12 {
        view = update(&view, number + 1, with_image(&format!("a{number}"))).unwrap();
    }
    let specs = &stored(&view).history;
    assert_eq!(specs.iter().map(|one| image(&one.spec)).next_back(), Some("a2"));
    assert_eq!(specs.len(), 10);
    let large = |name: &str| {
        container(|container| container.args = vec![name.to_owned(), "x".repeat(50 << 10)])
    };
    for (number, name) in (13..).zip(["a", "b", "c", "d"]) {
        view = update(&view, number + 1, large(name)).unwrap();
    }
    assert_eq!(stored(&view).history.len(), 2, "at most 128 KiB");
}

#[test]
fn cluster_says_how_many_specs_are_kept() {
    for (service_history, expected) in [(None, 10), (Some(0), 0), (Some(3), 3), (Some(100), 12)] {
        let orchestration =
            Some(OrchestrationConfig { service_history, ..OrchestrationConfig::default() });
        let annotations = Some(named("default"));
        let spec = Some(ClusterSpec { annotations, orchestration, ..ClusterSpec::default() });
        let settings = wire::Cluster { id: "c1".to_owned(), spec, ..wire::Cluster::default() };
        let view = write(&cluster(), |transaction| transaction.create(Cluster::from(settings)));
        let mut view = create(&view.unwrap(), "s1", with_image("a0")).unwrap();
        for number in 1..=12 {
            let version = stored(&view).meta.version;
            view = update(&view, version, with_image(&format!("a{number}"))).unwrap();
        }
        let service = stored(&view);
        assert_eq!(service.history.len(), expected, "{service_history:?}");
        let restored = Service {
            spec: service.previous_spec.clone().unwrap(),
            spec_version: service.previous_spec_version,
            previous_spec: None,
            ..service.clone()
        };
        let history = history(service, &restored, NOW);
        assert_eq!(history.len(), expected, "{service_history:?} after an automatic rollback");
    }
}

/// A service with another spec than before, and the state of its update; `None` before it begins.
fn updated(state: Option<UpdateState>, message: &str) -> View {
    let view = create(&cluster(), "s1", with_image("a")).unwrap();
    let view = update(&view, 2, with_image("b")).unwrap();
    let update_status = state.map(|state| UpdateStatus {
        state: state.into(),
        started_at: Some(Timestamp::default()),
        completed_at: None,
        message: message.to_owned(),
        recorded_reason: None,
    });
    let service = Service { update_status, ..stored(&view).clone() };
    write(&view, |transaction| transaction.update(service)).unwrap()
}

fn pause(view: &View) -> Result<View, Error> {
    write(view, |transaction| updates::pause(transaction, "s1", NOW))
}

fn resume(view: &View) -> Result<View, Error> {
    write(view, |transaction| updates::resume(transaction, "s1", NOW))
}

#[test]
fn updates_and_rollbacks_can_be_paused_and_resumed() {
    use UpdateState::{
        Completed, Paused, RollbackCompleted, RollbackPaused, RollbackStarted, Updating,
    };
    for (before, paused, resumed) in [
        (None, Some(Paused), None),
        (Some(Updating), Some(Paused), None),
        (Some(Paused), Some(Paused), Some(Updating)),
        (Some(Completed), None, None),
        (Some(RollbackStarted), Some(RollbackPaused), None),
        (Some(RollbackPaused), Some(RollbackPaused), Some(RollbackStarted)),
        (Some(RollbackCompleted), None, None),
    ] {
        let view = updated(before, "");
        let check = |outcome: Result<View, Error>, state: Option<UpdateState>, refused: &str| {
            let found = outcome
                .map_err(|error| refusal(&error))
                .map(|view| stored(&view).update_status.as_ref().map(UpdateStatus::state));
            let expected = state.map(Some).ok_or_else(|| refused.to_owned());
            assert_eq!(found, expected, "{before:?}");
        };
        check(pause(&view), paused, "FP: service s1 is not being updated");
        check(resume(&view), resumed, "FP: the update of service s1 is not paused");
    }
}

#[test]
fn only_updated_services_can_be_paused() {
    let text = "FP: service s1 is not being updated";
    check(pause(&create(&cluster(), "s1", with_image("a")).unwrap()), text);
    check(pause(&cluster()), "NF: service s1 not found");
    check(resume(&cluster()), "NF: service s1 not found");
    let job = || spec(|spec| spec.mode = Some(Mode::ReplicatedJob(ReplicatedJob::default())));
    let view = create(&cluster(), "s1", job()).unwrap();
    check(pause(&update(&view, 2, job()).unwrap()), text);
}

#[test]
fn an_update_that_has_not_begun_has_outdated_tasks() {
    let view = create(&cluster(), "s1", with_image("a")).unwrap();
    let spec = Arc::new(stored(&view).task_spec().unwrap().clone());
    let task = Task { id: "t1".into(), service_id: "s1".into(), slot: 1, spec, ..Task::default() };
    let view = write(&view, |transaction| transaction.create(task)).unwrap();
    let scaled = ServiceSpec {
        mode: Some(Mode::Replicated(ReplicatedService { replicas: 2 })),
        ..with_image("a")
    };
    for (spec, expected) in
        [(scaled, "FP: service s1 is not being updated"), (with_image("b"), "done")]
    {
        let view = update(&view, 2, spec).unwrap();
        check(updates::check_update(&view, "s1").map(|()| view.clone()), expected);
    }
    check(updates::check_update(&view, "").map(|()| view.clone()), "IA: invalid argument");
}

#[test]
fn resumed_update_forgets_the_failures_that_paused_it() {
    let iteration = |view: &View| stored(view).update_iteration;
    let failed = updated(Some(UpdateState::Paused), "update paused due to failure of a task");
    let resumed = resume(&pause(&failed).unwrap()).unwrap();
    assert_eq!(iteration(&resumed), iteration(&failed) + 1);
    assert_eq!(stored(&resumed).spec_version, stored(&failed).spec_version, "no task is outdated");
    let running = updated(Some(UpdateState::Updating), "update in progress");
    let paused = pause(&running).unwrap();
    let message = |view: &View| stored(view).update_status.clone().unwrap().message;
    assert_eq!(message(&paused), "paused by a user");
    let resumed = resume(&paused).unwrap();
    assert_eq!(message(&resumed), "update in progress");
    assert_eq!(iteration(&resumed), iteration(&running), "its failures still count");
}
