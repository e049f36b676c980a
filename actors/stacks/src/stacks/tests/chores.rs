//! What the leader does for `--renew-anon-volumes`, and which facts it accepts from a deployer.

use protocol::{
    finding::FindingCode,
    swarm::{LocalVolume, MountedFile, MountedFiles, ProjectFacts, ServiceFacts},
};
use rollout::object::mode::scale_spec;

use super::*;
use crate::stacks::logic::chores::{self, DueChores};

fn copy(name: &str) -> LocalVolume {
    LocalVolume { name: name.into(), ..Default::default() }
}

fn renewal() -> ServiceFacts {
    ServiceFacts { renewed_volumes: vec![copy("one"), copy("two")], ..Default::default() }
}

impl StackRig {
    /// Deploys `a_web` with two replicas.
    fn deploy_with(&mut self, facts: ServiceFacts, author: &RevisionAuthor) -> Result<(), Error> {
        let mut request = self.request(CONTAINER);
        scale_spec(request.services[0].spec.as_mut().unwrap(), 2).unwrap();

        let services = [("a_web".into(), facts)].into();
        request.facts = Some(ProjectFacts { services, ..Default::default() });
        self.submit(request, author)
    }

    fn do_chore(&mut self, chore: impl FnOnce(&mut Transaction, &mut Stack)) {
        let due = DueChores::of(&self.view, STACK).unwrap();
        let change = |tx: &mut Transaction, stack: &mut Stack| {
            chore(tx, stack);
            Ok(())
        };

        self.write(|tx, _| due.change_stack(tx, change)).unwrap();
    }
}

#[test]
fn rollback_after_a_renewal_does_not_stop_the_service() {
    let mut rig = StackRig::new();
    rig.deploy_with(ServiceFacts::default(), &admin()).unwrap();
    rig.settle();

    rig.deploy_with(renewal(), &admin()).unwrap();
    rig.do_chore(|tx, stack| chores::stop_service(tx, stack, "a_web", NOW).unwrap());
    rig.do_chore(|_, stack| chores::mark_done(stack));
    rig.settle();

    let web = rig.view.service_named("a_web").unwrap();
    assert_eq!(web.spec.replicas(), Some(2));
    assert_eq!(web.previous_spec.as_ref().unwrap().replicas(), Some(2));
}

#[test]
fn new_leader_empties_only_the_remaining_volumes() {
    let mut rig = StackRig::new();
    rig.deploy_with(renewal(), &admin()).unwrap();

    let finding = FindingCode::VolumeRenewed.general("emptied");
    rig.do_chore(|_, stack| chores::mark_emptied(stack, &copy("one"), finding));

    let due = DueChores::of(&rig.view, STACK).unwrap();
    assert_eq!(due.chores.renewals[0].volumes, [copy("two")]);
}

#[test]
fn deployer_cannot_empty_a_volume() {
    let mut rig = StackRig::new();
    let deployer = rig.add_deployer();

    assert!(matches!(rig.deploy_with(renewal(), &deployer), Err(Error::PermissionDenied(_))));
}

#[test]
fn checksums_are_recorded_only_from_admins() {
    let mut rig = StackRig::new();
    let deployer = rig.add_deployer();
    let facts = ServiceFacts { files: vec![MountedFile::default()], ..Default::default() };

    rig.deploy_with(facts.clone(), &deployer).unwrap();
    assert!(rig.view.state::<MountedFiles>(STACK).is_none());

    rig.deploy_with(facts, &admin()).unwrap();
    assert!(rig.view.state::<MountedFiles>(STACK).is_some());
}
