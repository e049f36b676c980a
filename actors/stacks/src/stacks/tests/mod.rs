//! Tests of submissions, rights and stored parts, and that the API for resources cannot reach stacks. The scenarios
//! of the simulation cover waits and failures.
//!
//! All tests deploy the stack `a`, whose only service is `a_web`. The *content* of a revision is its specs, which are
//! stored in *parts* that each fit a transaction. A client gets a *ticket* when it begins a deployment; the ticket
//! identifies the deployment and records its start.

mod chores;
mod commands;
mod data_model;
mod hand_changes;
mod handover;
mod new_nodes;
mod places;
mod protection;
mod record_limit;
mod reruns;
mod rollbacks;
mod takeover;
mod unused;
mod upgrade;

use actors_runtime::environment::PlanTime;
use actors_state::{
    api::Caller,
    store::{Transaction, View},
};
use project_plan::deployment::PreparedDeployment;
use proptest::prelude::*;
use prost_types::Timestamp;
use protocol::{
    objects::{Extension, Kind, Resource},
    operator::{self, Operator, OperatorRole},
    release::ClientProgram,
    swarm::{
        DeployStackRequest, DeploymentTicket, Preparation, ProjectRecord, RevisionAuthor,
        RollbackStackRequest, Stack, StackPart, StackRevision, StackService,
    },
    wire::{self, service_spec::Mode, task_spec::Runtime},
};
use rand::{SeedableRng, rngs::StdRng};
use rollout::NAMESPACE_LABEL;

use super::logic::{
    content,
    decide::Rollouts,
    read, rights,
    submit::{ServiceRefusal, Submission, check_forget},
};
use crate::control::{Error, list, logic::resource};

const NOW: Timestamp = Timestamp { seconds: 0, nanos: 0 };

const CLIENT: ClientProgram = ClientProgram::Swarmctl;

/// The name of the stack in all tests. Its only service is `a_web`.
const STACK: &str = "a";

/// An image that every author may use.
const CONTAINER: &str = "nginx";

/// The image of host processes, which deployers may not use.
const HOST_PROCESS: &str = "host";

/// The name and the ID of the operator that [`StackRig::add_deployer`] creates.
const DEPLOYER: &str = "ci";

/// Returns an author without an operator. That stands for a manager, which has all rights.
fn admin() -> RevisionAuthor {
    RevisionAuthor::default()
}

/// Returns the spec of `a_web`. It has no replicas, so its rollout completes without tasks.
fn web_spec(image: &str) -> wire::ServiceSpec {
    let labels = [(NAMESPACE_LABEL.into(), STACK.into())].into();
    let container = wire::ContainerSpec { image: image.into(), ..Default::default() };
    let runtime = Some(Runtime::Container(container));

    wire::ServiceSpec {
        annotations: Some(wire::Annotations { name: "a_web".into(), labels, ..Default::default() }),
        task: Some(wire::TaskSpec { runtime, ..Default::default() }),
        mode: Some(Mode::Replicated(Default::default())),
        ..Default::default()
    }
}

/// Returns a plan of the mounts that agrees with the specs of a request.
fn prepared_as(request: &DeployStackRequest, record: ProjectRecord) -> PreparedDeployment {
    let preparation = Preparation { services: request.services.clone(), ..Default::default() };
    PreparedDeployment { preparation, record, ..Default::default() }
}

/// A store on which tests make the calls and run the control loop, without actors.
struct StackRig {
    view: View,
    random: StdRng,
}

impl StackRig {
    fn new() -> Self {
        Self { view: View::default(), random: StdRng::seed_from_u64(1) }
    }

    /// Returns a rig in which an admin has deployed an image. The rollout has not begun.
    fn with_revision(image: &str) -> Self {
        let mut rig = Self::new();
        rig.deploy(image, &admin()).unwrap();
        rig
    }

    /// Commits a transaction at the next index.
    fn write<T>(&mut self, change: impl FnOnce(&mut Transaction, &mut StdRng) -> T) -> T {
        let mut tx = Transaction::begin(&self.view);
        let outcome = change(&mut tx, &mut self.random);
        self.view = tx.seal(self.view.index() + 1, NOW).view;
        outcome
    }

    /// Returns a ticket and advances the index, so that each ticket is later than the one before.
    fn ticket(&mut self) -> DeploymentTicket {
        self.write(|tx, random| read::ticket(tx, NOW, random))
    }

    /// Returns a request, with a new ticket, that gives `a_web` an image.
    fn request(&mut self, image: &str) -> DeployStackRequest {
        DeployStackRequest {
            name: STACK.into(),
            ticket: Some(self.ticket()),
            services: vec![StackService { spec: Some(web_spec(image)), ..Default::default() }],
            ..Default::default()
        }
    }

    /// Tries a submission's writes on a copy of the store, as `Changes/Submit` does, and returns the first
    /// refusal. With `needs_objects`, the networks and TLS secrets of the specs must exist already.
    fn check(&mut self, submission: &Submission) -> Result<(), Error> {
        let needs_objects = true;
        let checked = submission.check(&self.view, needs_objects, &mut self.random);
        checked.map_err(|ServiceRefusal { error, .. }| error)
    }

    /// Prepares, checks and stores a revision, as `Changes/Submit` does.
    fn submit(
        &mut self,
        request: DeployStackRequest,
        author: &RevisionAuthor,
    ) -> Result<(), Error> {
        let Self { view, random } = self;
        let submission =
            Submission::deployment(view, request, author.clone(), CLIENT, NOW, random)?;
        self.check(&submission)?;
        self.write(|tx, _| submission.commit(tx))
    }

    /// Prepares the revision of a project for which the leader has planned these mounts.
    fn plan_project(
        &mut self,
        request: DeployStackRequest,
        prepared: PreparedDeployment,
        author: &RevisionAuthor,
    ) -> Result<Submission, Error> {
        let Self { view, random } = self;
        Submission::project_deployment(view, request, prepared, author.clone(), CLIENT, NOW, random)
    }

    /// Also checks and stores that revision.
    fn submit_project(
        &mut self,
        request: DeployStackRequest,
        prepared: PreparedDeployment,
        author: &RevisionAuthor,
    ) -> Result<(), Error> {
        let submission = self.plan_project(request, prepared, author)?;
        self.check(&submission)?;
        self.write(|tx, _| submission.commit(tx))
    }

    /// Stores a revision in which `a_web` has this image.
    fn deploy(&mut self, image: &str, author: &RevisionAuthor) -> Result<(), Error> {
        let request = self.request(image);
        self.submit(request, author)
    }

    /// Runs the control loop until it has nothing to write. Returns the revisions, the newest
    /// first.
    fn settle(&mut self) -> Vec<StackRevision> {
        self.settle_after_seconds(0)
    }

    /// Runs the control loop with its clock `seconds` ahead until it has nothing to write, so that tests can reach
    /// timeouts. Each write is decided without memory of the earlier ones, as by a new leader. Returns the
    /// revisions, the newest first.
    fn settle_after_seconds(&mut self, seconds: i64) -> Vec<StackRevision> {
        let now = PlanTime {
            wall: Timestamp { seconds, nanos: 0 },
            instant: tokio::time::Instant::now().into_std(),
        };

        while let Some(write) = Rollouts::default().decide(&self.view, STACK, now) {
            self.write(|tx, random| write.apply(tx, STACK, NOW, random)).unwrap();
        }
        self.view.state::<Stack>(STACK).unwrap_or_default().revisions
    }

    /// Stores an operator with the role of a deployer, and returns it as an author.
    fn add_deployer(&mut self) -> RevisionAuthor {
        let annotations =
            Some(wire::Annotations { name: operator::KIND.into(), ..Default::default() });
        let kind_of_operators = wire::Extension { annotations, ..Default::default() };
        self.write(|tx, _| tx.create(Extension::from(kind_of_operators))).unwrap();

        let role = OperatorRole::Deployer;
        let operator =
            Operator { name: DEPLOYER.into(), role, public_key: Default::default(), grants: None };
        let resource = wire::Resource { id: DEPLOYER.into(), ..operator.to_resource() };
        self.write(|tx, _| tx.create(Resource::from(resource))).unwrap();

        rights::author(&self.view, &Caller::Operator { name: DEPLOYER.into(), role }).unwrap()
    }
}

#[test]
fn repeated_deployment_is_stored_once() {
    let mut rig = StackRig::new();
    let request = rig.request(CONTAINER);

    rig.submit(request.clone(), &admin()).unwrap();
    rig.submit(request, &admin()).unwrap();

    assert_eq!(rig.settle().len(), 1);
}

#[test]
fn deployment_that_began_before_the_stored_one_is_refused() {
    let mut rig = StackRig::new();
    let earlier = rig.request("old");
    let later = rig.request("new");
    rig.submit(later, &admin()).unwrap();

    let refusal = rig.submit(earlier, &admin()).unwrap_err().to_string();

    assert!(refusal.starts_with("superseded"), "{refusal}");
    assert_eq!(rig.settle().len(), 1);
}

#[test]
fn deployer_cannot_deploy_a_host_process() {
    let mut rig = StackRig::new();
    let deployer = rig.add_deployer();

    let refusal = rig.deploy(HOST_PROCESS, &deployer).unwrap_err().to_string();

    assert!(refusal.contains("cannot use host processes"), "{refusal}");
}

#[test]
fn deployer_cannot_supersede_the_rollout_of_a_host_process() {
    let mut rig = StackRig::with_revision(HOST_PROCESS);
    let deployer = rig.add_deployer();

    let refusal = rig.deploy(CONTAINER, &deployer).unwrap_err().to_string();

    assert!(refusal.contains("until revision 1 is rolled out"), "{refusal}");
}

#[test]
fn deployer_cannot_replace_a_host_process() {
    let mut rig = StackRig::with_revision(HOST_PROCESS);
    let deployer = rig.add_deployer();
    rig.settle();

    let refusal = rig.deploy(CONTAINER, &deployer).unwrap_err().to_string();

    assert!(refusal.contains("service a_web, which has host"), "{refusal}");
}

/// To *forget* a stack is to delete its revisions. That needs the right to remove all its services.
#[test]
fn deployer_cannot_forget_a_stack_with_a_host_process() {
    let mut rig = StackRig::with_revision(HOST_PROCESS);
    let deployer = rig.add_deployer();
    rig.settle();

    assert!(check_forget(&rig.view, STACK, &deployer).is_err());
}

#[test]
fn deployer_cannot_roll_back_to_a_host_process() {
    let mut rig = StackRig::with_revision(HOST_PROCESS);
    let deployer = rig.add_deployer();
    rig.settle();
    rig.deploy(CONTAINER, &admin()).unwrap();
    rig.settle();

    let ticket = Some(rig.ticket());
    // A request without a revision number means the previous revision, which has the host process.
    let request = RollbackStackRequest { name: STACK.into(), ticket, ..Default::default() };
    let rollback = Submission::rollback(&rig.view, request, deployer, NOW).unwrap();

    assert!(matches!(rig.check(&rollback), Err(Error::PermissionDenied(_))));
}

/// The *places* of a stack map a path of the compose file to the path on a node that later deployments bind-mount.
#[test]
fn deployer_cannot_choose_the_paths_that_an_admin_mounts_later() {
    let deployer = RevisionAuthor { is_deployer: true, ..Default::default() };
    let check = |path_on_node: &str| {
        let mut places = ProjectRecord::default();
        places.places.entry("./data".into()).or_default().path = path_on_node.into();
        rights::check_places(&View::default(), &deployer, STACK, &places)
    };

    assert!(check("/etc").is_err());
    assert!(check("").is_ok(), "a place without a path is a volume");
}

#[test]
fn deployer_cannot_choose_the_node_of_a_service_of_admins() {
    let places =
        ProjectRecord { homes: [("a_web".into(), "other".into())].into(), ..Default::default() };

    for (image, is_allowed) in [(CONTAINER, true), (HOST_PROCESS, false)] {
        let mut rig = StackRig::with_revision(image);
        let deployer = rig.add_deployer();
        rig.settle();

        let verdict = rights::check_places(&rig.view, &deployer, STACK, &places);
        assert_eq!(verdict.is_ok(), is_allowed, "{image}");
    }
}

#[test]
fn deployer_cannot_forget_the_volume_that_stands_for_a_path_of_an_admin() {
    let mut rig = StackRig::with_revision(HOST_PROCESS);
    let deployer = rig.add_deployer();
    rig.settle();
    let mut places = ProjectRecord::default();
    places.homes.insert("a_web".into(), String::new());
    places.places.entry("./data".into()).or_default();
    rig.write(|tx, _| tx.put_project(STACK, &places)).unwrap();

    places.places.clear();

    assert!(rights::check_places(&rig.view, &deployer, STACK, &places).is_err());
}

#[test]
fn revisions_of_a_deployer_displace_none_of_an_admin() {
    let mut rig = StackRig::with_revision(CONTAINER);
    let deployer = rig.add_deployer();

    for number in 2..=13 {
        rig.settle();
        rig.deploy(&format!("nginx:{number}"), &deployer).unwrap();
    }

    let kept: Vec<_> = rig.settle().iter().map(|revision| revision.number).collect();
    assert_eq!(kept, [13, 12, 11, 10, 9, 8, 7, 6, 5, 4, 1]);
}

#[test]
fn rollout_ends_when_its_author_is_removed() {
    let mut rig = StackRig::new();
    let deployer = rig.add_deployer();
    rig.deploy(CONTAINER, &deployer).unwrap();

    rig.write(|tx, _| tx.remove(Kind::Resource, &DEPLOYER.into())).unwrap();
    let revisions = rig.settle();

    assert!(revisions[0].message.ends_with(&format!("operator {DEPLOYER} may no longer deploy")));
    assert_eq!(rig.view.count(Kind::Service), 0);
}

/// The control loop first sees the revision after 121 seconds, as if Docker was the leader until then. The client has
/// given up by then, so no service may be created.
#[test]
fn first_revision_that_no_leader_has_begun_expires_after_two_minutes() {
    let mut rig = StackRig::with_revision(CONTAINER);

    let revisions = rig.settle_after_seconds(121);

    assert!(revisions[0].message.starts_with("no leader"));
    assert_eq!(rig.view.count(Kind::Service), 0);
}

#[test]
fn parts_of_an_abandoned_upload_are_deleted_after_five_minutes() {
    let mut rig = StackRig::new();
    // Part 1 of the content with the ID `abandoned`. Part 0 is missing, so the upload has never ended.
    let key = format!("{STACK}/abandoned/1");
    rig.write(|tx, _| tx.put_state(&key, &StackPart::default())).unwrap();

    rig.settle_after_seconds(299);
    assert_eq!(rig.view.count(Kind::Resource), 1);

    rig.settle_after_seconds(300);
    assert_eq!(rig.view.count(Kind::Resource), 0);
}

/// Stacks are stored as resources of a reserved kind, which the API for resources must hide.
#[test]
fn calls_for_resources_do_not_list_stacks() {
    let rig = StackRig::with_revision(CONTAINER);

    assert!(list::resources(&rig.view, &Default::default()).is_empty());
}

#[test]
fn calls_for_resources_cannot_remove_a_stack() {
    let mut rig = StackRig::with_revision(CONTAINER);
    // Stacks are stored as resources, and this store has no other resources.
    let id = rig.view.resources().next().unwrap().id.clone();

    assert!(rig.write(|tx, _| resource::remove(tx, id.as_str())).is_err());
}

#[test]
fn calls_for_resources_cannot_create_the_kind_of_stacks_even_in_upper_case() {
    let mut rig = StackRig::with_revision(CONTAINER);
    // Stacks are stored as resources of a reserved kind, and this store has no other resources.
    let kind = rig.view.resources().next().unwrap().body.kind.to_uppercase();
    let annotations = Some(wire::Annotations { name: "x".into(), ..Default::default() });
    let request = wire::CreateResourceRequest { annotations, kind, payload: None };

    assert!(rig.write(|tx, _| resource::create(tx, &"x".into(), request)).is_err());
}

/// Returns a rig whose only revision has these bytes in place of its encoded specs.
fn rig_with_stored_part(data: Vec<u8>) -> StackRig {
    let mut rig = StackRig::with_revision(CONTAINER);
    let (key, _) = rig.view.states::<StackPart>("").next().unwrap();
    let key = key.to_owned();

    rig.write(|tx, _| tx.put_state(&key, &StackPart { data: data.into() })).unwrap();
    rig
}

proptest! {
    #[test]
    fn loop_survives_any_stored_part_and_reports_unreadable_specs(data in any::<Vec<u8>>()) {
        let mut rig = rig_with_stored_part(data);

        let newest = rig.settle().remove(0);

        // `settle` has returned, whatever the bytes. If they cannot be decoded, the revision has the error of
        // `content::load`: "the specs of revision 1 are lost".
        let is_unreadable = content::load(&rig.view, STACK, &newest).is_err();
        prop_assert_eq!(newest.message.contains("are lost"), is_unreadable);
    }
}
