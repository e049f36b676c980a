//! Deployments that only raise the counter of forced updates, as `swarmctl up` does for a service that has ended.

use protocol::swarm::{ProjectData, ProjectFacts, ReplaceCause, RestartCounters, ServiceFacts};

use super::*;

impl StackRig {
    /// Returns a rig that has deployed the images `old` and `new`, and then run `new` again `count` times.
    fn with_reruns(count: u64) -> Self {
        let mut rig = Self::with_revision("old");
        rig.settle();

        for counter in 0..=count {
            let mut request = rig.request("new");
            request.services[0].spec.as_mut().unwrap().task.as_mut().unwrap().force_update =
                counter;
            rig.submit(request, &admin()).unwrap();
            rig.settle();
        }
        rig
    }

    fn web_task(&self) -> wire::TaskSpec {
        self.view.service_named("a_web").unwrap().spec.task.clone().unwrap()
    }
}

#[test]
fn higher_counter_reaches_the_service() {
    assert_eq!(StackRig::with_reruns(2).web_task().force_update, 2);
}

#[test]
fn rollback_reaches_the_previous_release_after_more_reruns_than_the_history_holds() {
    let mut rig = StackRig::with_reruns(25);

    let ticket = Some(rig.ticket());
    let request = RollbackStackRequest { name: STACK.into(), ticket, ..Default::default() };
    let rollback = Submission::rollback(&rig.view, request, admin(), NOW).unwrap();
    rig.write(|tx, _| rollback.commit(tx)).unwrap();
    let revisions = rig.settle();

    assert_eq!(rig.web_task().container().unwrap().image, "old");
    assert_eq!(revisions.len(), 10);
}

/// Deploys an unchanged `a_web` with a cause for new tasks. Returns the counters that are recorded as its restarts.
fn restarts_after(cause: ReplaceCause) -> Option<RestartCounters> {
    let mut rig = StackRig::with_revision(CONTAINER);
    rig.settle();

    let mut request = rig.request(CONTAINER);
    let facts = ServiceFacts { requested: cause.into(), ..Default::default() };
    let services = [("a_web".into(), facts)].into();
    request.facts = Some(ProjectFacts { services, ..Default::default() });
    rig.submit(request, &admin()).unwrap();

    // Restarts are recorded only for a project that has a record.
    let restarts = [("another".to_owned(), RestartCounters::default())].into();
    let record = ProjectData { restarts, ..Default::default() };
    rig.write(|tx, _| tx.put_project_data(STACK, Some(&record))).unwrap();
    rig.settle();

    assert_eq!(rig.web_task().force_update, 1);
    let web = rig.view.service_named("a_web").unwrap();
    rig.view.project_data(STACK)?.restarts.get(web.id.as_str()).copied()
}

#[test]
fn causes_for_which_compose_keeps_a_container_count_as_restarts() {
    for cause in [
        ReplaceCause::RestartedDependency,
        ReplaceCause::ReplacedNetworkOwner,
        ReplaceCause::EditedFile,
        ReplaceCause::ChangedFolder,
        ReplaceCause::ReplacedFolder,
        ReplaceCause::ChangedLink,
        ReplaceCause::FailedUpdate,
    ] {
        assert_eq!(restarts_after(cause), Some(RestartCounters { first: 0, last: 1 }), "{cause:?}");
    }
}

#[test]
fn forced_recreation_is_no_restart() {
    assert_eq!(restarts_after(ReplaceCause::Forced), None);
}
