//! Deployments that only raise the counter of forced updates, as `swarmctl up` does for a service that has ended.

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
