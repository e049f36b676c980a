//! What a rollback does not bring back: the order start-first for the only writer of a volume, and a pin to a lost node.

use std::sync::Arc;

use actors_placement::bindings;
use protocol::{
    objects::Service,
    swarm::{Sticky, VolumeBinding},
    wire::{ServiceSpec, update_config::UpdateOrder},
};

use super::*;
use crate::control::{
    logic::service::{self, UpdateKind},
    validate::ValidService,
};

/// Returns a spec of `a_web` that requires the data of a volume.
fn writer(image: &str, order: UpdateOrder) -> ServiceSpec {
    let mut spec = web_spec(image);
    spec.update.get_or_insert_default().set_order(order);
    spec.task.as_mut().unwrap().placement.get_or_insert_default().set_sticky(Sticky::Require);
    spec.container_mut().unwrap().mounts.push(wire::Mount {
        r#type: wire::mount::Type::Volume.into(),
        source: "data".into(),
        target: "/data".into(),
        ..Default::default()
    });
    spec
}

fn pinned(image: &str, node: &str) -> ServiceSpec {
    let mut spec = web_spec(image);
    let placement = spec.task.as_mut().unwrap().placement.get_or_insert_default();
    placement.constraints.push(format!("node.id=={node}"));
    spec
}

impl StackRig {
    /// Returns a rig whose service has the image `old` and overlaps in updates, as release 0.3 allowed.
    fn with_start_first_writer() -> Self {
        let mut rig = Self::new();
        let valid = ValidService::checked_before(writer("old", UpdateOrder::StartFirst));
        rig.write(|tx, _| service::create(tx, "web".into(), &valid, NOW)).unwrap();
        rig
    }

    fn web(&self) -> Service {
        Service::clone(self.view.service_named("a_web").unwrap())
    }

    fn roll_out(&mut self, spec: ServiceSpec) {
        let mut request = self.request(CONTAINER);
        request.services[0].spec = Some(spec);
        self.submit(request, &admin()).unwrap();
        self.settle();
    }

    /// Rolls a spec out as `swarmctl up` does. An empty `home` stands for any node.
    fn roll_out_with_home(&mut self, spec: ServiceSpec, home: &str) {
        let mut request = self.request(CONTAINER);
        request.services[0].spec = Some(spec);
        let homes = [("a_web".to_owned(), home.to_owned())].into();
        let prepared = prepared_as(&request, ProjectRecord { homes, ..Default::default() });

        self.submit_project(request, prepared, &admin()).unwrap();
        self.settle();
    }

    /// Rolls the stack back to its first revision, which has the image `old`.
    fn roll_back(&mut self) {
        let ticket = Some(self.ticket());
        let request =
            RollbackStackRequest { name: STACK.into(), ticket, revision: 1, ..Default::default() };
        let rollback = Submission::rollback(&self.view, request, admin(), NOW).unwrap();
        self.write(|tx, _| rollback.commit(tx)).unwrap();
        self.settle();

        assert_eq!(self.web().spec.container().unwrap().image, "old");
    }
}

/// Returns a rig whose service was tied to `n1` in its first revision, and has since moved to `n2` with its volume.
fn rig_after_move(is_pin_generated: bool) -> StackRig {
    let mut rig = StackRig::new();
    let mut tied = writer("old", UpdateOrder::StopFirst);
    tied.add_pin("n1");
    if !is_pin_generated {
        tied.set_places(Default::default());
    }

    rig.roll_out_with_home(tied, if is_pin_generated { "n1" } else { "" });
    rig.roll_out_with_home(writer("new", UpdateOrder::StopFirst), "");

    let binding = VolumeBinding { node_id: "n2".into(), ..Default::default() };
    rig.write(|tx, _| tx.put_state(&bindings::key("data", "a_web.1"), &binding)).unwrap();
    rig
}

#[test]
fn rollback_does_not_tie_a_service_to_the_node_that_its_volume_has_left() {
    let mut rig = rig_after_move(true);

    rig.roll_back();

    assert_eq!(rig.web().spec.constraints(), [""; 0]);
}

#[test]
fn rollback_restores_a_constraint_of_the_user() {
    let mut rig = rig_after_move(false);

    rig.roll_back();

    assert_eq!(rig.web().spec.constraints(), ["node.id==n1"]);
}

#[test]
fn stack_rollback_keeps_a_single_writer_stop_first() {
    let mut rig = StackRig::with_start_first_writer();
    rig.roll_out(writer("new", UpdateOrder::StopFirst));

    rig.roll_back();

    assert!(!rig.web().spec.has_start_first_order());
}

#[test]
fn stack_rollback_leaves_start_first_to_a_service_that_still_has_it() {
    let mut rig = StackRig::with_start_first_writer();
    rig.roll_out(writer("new", UpdateOrder::StartFirst));

    rig.roll_back();

    assert!(rig.web().spec.has_start_first_order());
}

#[test]
fn service_rollback_keeps_a_single_writer_stop_first() {
    let mut rig = StackRig::with_start_first_writer();
    let valid = ValidService::checked_before(writer("new", UpdateOrder::StopFirst));

    for kind in [UpdateKind::Update, UpdateKind::Rollback] {
        let version = rig.web().meta.version;
        rig.write(|tx, _| service::update(tx, "web", version, &valid, kind, NOW)).unwrap();
    }

    assert_eq!(*rig.web().spec, writer("old", UpdateOrder::StopFirst));
}

#[test]
fn stack_rollback_keeps_a_pin_that_a_restore_has_moved() {
    let mut rig = StackRig::new();
    rig.roll_out(pinned("old", "lost"));

    let mut restored = rig.web();
    Arc::make_mut(&mut restored.spec).replace_node("lost", "spare");
    rig.write(|tx, _| tx.update(restored)).unwrap();
    let homes = [("a_web".to_owned(), "spare".to_owned())].into();
    let places = ProjectRecord { homes, ..Default::default() };
    rig.write(|tx, _| tx.put_project(STACK, &places)).unwrap();
    rig.roll_out(pinned("new", "spare"));

    rig.roll_back();

    assert_eq!(rig.web().spec.constraints(), ["node.id==spare"]);
}

#[test]
fn stack_rollback_undoes_a_pin_that_an_operator_has_changed() {
    let mut rig = StackRig::new();
    rig.roll_out(pinned("old", "first"));
    rig.roll_out(pinned("new", "second"));

    rig.roll_back();

    assert_eq!(rig.web().spec.constraints(), ["node.id==first"]);
}

/// Returns a spec that names a version of the sent folder in the volume `code`.
fn with_folder(name: &str, version: &str) -> ServiceSpec {
    let mut spec = web_spec("same");
    spec.annotations.as_mut().unwrap().name = name.into();

    let image = &format!("swarm.invalid/files/code:{version}");
    let fill = protocol::container_option::Instruction::FillVolume { volume: "code", image };
    spec.container_mut().unwrap().add_instruction(fill).unwrap();
    spec
}

#[test]
fn rollback_restores_a_folder_that_only_another_service_has_changed() {
    let mut rig = StackRig::new();
    for (id, spec) in [("web", with_folder("a_web", "1")), ("job", with_folder("a_migrate", "2"))] {
        let valid = ValidService::checked_before(spec);
        rig.write(|tx, _| service::create(tx, id.into(), &valid, NOW)).unwrap();
    }
    let restored = |rig: &StackRig, version| {
        let mut services =
            vec![StackService { spec: Some(with_folder("a_web", version)), ..Default::default() }];
        let deployed = Vec::from_iter(rig.view.services().map(|service| &**service));

        project_plan::deployment::restore_sent_folders(&mut services, &deployed);
        services.remove(0).spec.unwrap()
    };

    let spec = restored(&rig, "1");
    assert_eq!(spec.task.as_ref().unwrap().force_update, 1);
    assert!(spec.facts().folder_restoration.is_some());

    // A service whose own image changes gets new tasks anyway.
    let spec = restored(&rig, "0");
    assert_eq!(spec.task, with_folder("a_web", "0").task);
    assert!(spec.facts().folder_restoration.is_some());
}

#[test]
fn rollback_without_a_target_names_the_completed_revision_with_the_same_specs() {
    let mut rig = StackRig::with_revision(CONTAINER);
    rig.settle();
    // The change by hand makes the second deployment write its specs again.
    let mut changed = rig.web();
    changed.spec = Arc::new(web_spec("other"));
    rig.write(|tx, _| tx.update(changed)).unwrap();
    rig.deploy(CONTAINER, &admin()).unwrap();
    rig.settle();

    let ticket = Some(rig.ticket());
    let request = RollbackStackRequest { name: STACK.into(), ticket, ..Default::default() };
    let Err(refusal) = Submission::rollback(&rig.view, request, admin(), NOW) else {
        panic!("no revision has other specs");
    };

    assert!(refusal.to_string().ends_with("add --to 1"), "{refusal}");
}

#[test]
fn rollback_does_not_return_to_the_placeholder_of_a_run() {
    let mut rig = StackRig::new();
    let mut placeholder = web_spec("old");
    placeholder.make_placeholder();
    rig.roll_out(placeholder);
    rig.roll_out(web_spec("new"));

    let ticket = Some(rig.ticket());
    let request = RollbackStackRequest { name: STACK.into(), ticket, ..Default::default() };
    let Err(refusal) = Submission::rollback(&rig.view, request, admin(), NOW) else {
        panic!("the service has had no earlier release");
    };

    assert!(refusal.to_string().contains("no earlier revision"), "{refusal}");
}
