//! The record of a project's data at its limit.

use prost::Message;
use protocol::{
    facts::labels::COMPOSE_LABEL,
    finding::FindingCode,
    swarm::{DataUse, ProjectData, data_use::Kind as DataKind},
};

use super::{
    super::logic::{data_record::RECORD_BYTES_MAX, submit::forget},
    *,
};

/// Whether `a_web` writes to a long path of its node, which needs room in the record.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Mounts {
    None,
    LongPath,
}

impl StackRig {
    pub(super) fn deploy_project(&mut self, mounts: Mounts) -> Result<(), Error> {
        let mut request = self.request(CONTAINER);
        let spec = request.services[0].spec.as_mut().unwrap();
        spec.annotations.as_mut().unwrap().labels.insert(COMPOSE_LABEL.into(), "true".into());

        if mounts == Mounts::LongPath {
            let source = "/srv".repeat(100);
            let mount = wire::Mount { source, target: "/data".into(), ..Default::default() };
            spec.task.as_mut().unwrap().container_mut().unwrap().mounts.push(mount);
        }
        request.accepted = vec![FindingCode::DataLeftBehind.name().to_owned()];
        self.submit(request, &admin())
    }

    /// Replaces the record by a protected one of about this size, in which a removed service has left data.
    fn fill_record(&mut self, bytes: usize) -> ProjectData {
        let data_use = DataUse {
            service: "a_old".into(),
            target: "/old".into(),
            kind: DataKind::NodePath.into(),
            location: "x".repeat(bytes),
            subpath: None,
        };
        let record = ProjectData { uses: vec![data_use], is_protected: true, ..Default::default() };

        self.write(|tx, _| tx.put_project_data(STACK, Some(&record))).unwrap();
        record
    }

    fn stored_record(&self) -> ProjectData {
        self.view.project_data(STACK).unwrap()
    }
}

/// The size of a record that has no room for the long path.
const NEARLY_FULL: usize = RECORD_BYTES_MAX - 200;

#[test]
fn deployment_that_would_outgrow_the_record_is_refused() {
    let mut rig = StackRig::new();
    rig.fill_record(NEARLY_FULL);

    let refusal = rig.deploy_project(Mounts::LongPath).unwrap_err().to_string();

    assert!(refusal.contains("the limit is 256 KiB"), "{refusal}");
    assert!(rig.view.state::<Stack>(STACK).is_none());
}

#[test]
fn rollback_that_would_outgrow_the_record_is_refused() {
    let mut rig = StackRig::new();
    for mounts in [Mounts::LongPath, Mounts::None] {
        rig.deploy_project(mounts).unwrap();
        rig.settle();
    }
    rig.fill_record(NEARLY_FULL);

    let ticket = Some(rig.ticket());
    let request = RollbackStackRequest { name: STACK.into(), ticket, ..Default::default() };
    let refusal = Submission::rollback(&rig.view, request, admin(), NOW).err().unwrap().to_string();

    assert!(refusal.contains("the limit is 256 KiB"), "{refusal}");
}

#[test]
fn rollout_that_outgrows_the_record_ends_with_a_finding() {
    let mut rig = StackRig::new();
    rig.deploy_project(Mounts::LongPath).unwrap();
    let full = rig.fill_record(NEARLY_FULL);

    let revisions = rig.settle();

    let findings = rig.view.state::<Stack>(STACK).unwrap().findings;
    assert_eq!(revisions[0].state(), protocol::swarm::stack_revision::State::Completed);
    assert!(findings.iter().any(|one| one.code == FindingCode::DataAtRisk.name()), "{findings:?}");
    assert_eq!(rig.stored_record(), full);
}

#[test]
fn removal_that_outgrows_the_record_keeps_its_protection() {
    let mut rig = StackRig::new();
    rig.deploy_project(Mounts::LongPath).unwrap();
    rig.settle();
    let full = rig.fill_record(NEARLY_FULL);

    rig.write(|tx, _| forget(tx, STACK)).unwrap();

    assert!(rig.view.state::<Stack>(STACK).is_none());
    assert_eq!(rig.stored_record(), full);
}

#[test]
fn record_above_the_limit_can_shrink() {
    let mut rig = StackRig::new();
    let mut large = rig.fill_record(RECORD_BYTES_MAX);
    large.own_volumes.push("a_deleted".into());
    rig.write(|tx, _| tx.put_project_data(STACK, Some(&large))).unwrap();

    rig.write(|tx, _| forget(tx, STACK)).unwrap();

    assert!(rig.stored_record().encoded_len() < large.encoded_len());
}
