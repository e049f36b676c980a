//! Tests of the submission of commands, and of their writes. The story `commands` of the simulation covers the loop.

mod large_projects;

use actors_state::store::{Transaction, View};
use prost::Message;
use prost_types::Timestamp;
use protocol::{
    id::Id,
    objects::{Extension, Node, Resource, Task, TaskState},
    operator::{self, Operator, OperatorRole},
    swarm::{
        CommandRequest, ListLocalVolumesResponse, LocalVolume, Project, ProjectCommand,
        ProjectData, ProjectRecord, ProjectService, RemoveVerb, RestartCounters, RevisionAuthor,
        RolloutStep, Stack, StackRevision, StartVerb, StopManner, StopVerb,
        command_request::Verb,
        command_step::{Action, RemovedKind},
        project_command,
        remove_verb::Scope,
        rollout_step, stack_revision,
    },
    wire::{self, NodeRole, service_spec::Mode, task_spec::Runtime},
};
use rand::{SeedableRng, rngs::StdRng};
use rollout::NAMESPACE_LABEL;

use super::logic::{
    parts::COMMAND_BYTES_MAX,
    progress,
    submit::{PlannedCommand, find},
    writes,
};
use crate::{
    control::{Error, logic::service},
    stacks::logic::commands::is_being_removed,
};

const NOW: Timestamp = Timestamp { seconds: 0, nanos: 0 };

const PROJECT: &str = "shop";

/// A store with the project `shop`, whose services are `db` and `web`. Their IDs are their names.
struct CommandRig {
    view: View,
    random: StdRng,
    author: RevisionAuthor,
}

impl CommandRig {
    fn new() -> Self {
        let random = StdRng::seed_from_u64(1);
        let mut rig = Self { view: View::default(), random, author: RevisionAuthor::default() };

        rig.add_service("db", "postgres");
        rig.add_service("web", "nginx");
        rig.write(|tx| tx.put_project_data(PROJECT, Some(&ProjectData::default()))).unwrap();
        rig
    }

    fn write<T>(&mut self, change: impl FnOnce(&mut Transaction) -> T) -> T {
        let mut tx = Transaction::begin(&self.view);
        let outcome = change(&mut tx);
        self.view = tx.seal(self.view.index() + 1, NOW).view;
        outcome
    }

    fn add_service(&mut self, name: &str, image: &str) {
        self.add_service_with_id(name, name, image);
    }

    /// Adds services whose steps need more than two records. Returns the names of all services.
    fn outgrow_the_record(&mut self) -> Vec<String> {
        // Long IDs take the place of many thousand services, which would make the tests slow.
        const ID_BYTES: usize = 4_000;

        for number in 0..=2 * COMMAND_BYTES_MAX / ID_BYTES {
            let id = format!("{number:0ID_BYTES$}");
            self.add_service_with_id(&id, &format!("app{number}"), "nginx");
        }
        self.view.services().map(|service| service.name().to_owned()).collect()
    }

    fn add_service_with_id(&mut self, id: &str, name: &str, image: &str) {
        let labels = [(NAMESPACE_LABEL.into(), PROJECT.into())].into();
        let container = wire::ContainerSpec { image: image.into(), ..Default::default() };
        let spec = wire::ServiceSpec {
            annotations: Some(wire::Annotations {
                name: name.into(),
                labels,
                ..Default::default()
            }),
            task: Some(wire::TaskSpec {
                runtime: Some(Runtime::Container(container)),
                ..Default::default()
            }),
            mode: Some(Mode::Replicated(wire::ReplicatedService { replicas: 1 })),
            ..Default::default()
        };

        let valid = Some(spec).try_into().unwrap();
        self.write(|tx| service::create(tx, id.into(), &valid, NOW)).unwrap();
    }

    /// Makes a deployer the author of the following commands.
    fn act_as_deployer(&mut self) {
        let annotations =
            Some(wire::Annotations { name: operator::KIND.into(), ..Default::default() });
        let kind_of_operators = wire::Extension { annotations, ..Default::default() };
        self.write(|tx| tx.create(Extension::from(kind_of_operators))).unwrap();

        let role = OperatorRole::Deployer;
        let operator =
            Operator { name: "ci".into(), role, public_key: Default::default(), grants: None };
        let resource = wire::Resource { id: "ci".into(), ..operator.to_resource() };
        self.write(|tx| tx.create(Resource::from(resource))).unwrap();

        self.author =
            RevisionAuthor { name: "ci".into(), operator_id: "ci".into(), is_deployer: true };
    }

    fn request(&mut self, verb: Verb, services: &[&str]) -> CommandRequest {
        CommandRequest {
            project: PROJECT.into(),
            id: Id::random(&mut self.random).to_string(),
            services: services.iter().map(ToString::to_string).collect(),
            verb: Some(verb),
            ..Default::default()
        }
    }

    /// Plans a request. The only volume of the cluster is `data`.
    fn plan(&self, request: &CommandRequest) -> Result<PlannedCommand, Error> {
        let data = LocalVolume { name: "data".into(), node_id: "n1".into(), ..Default::default() };
        let volumes = ListLocalVolumesResponse { volumes: vec![data], ..Default::default() };

        PlannedCommand::new(&self.view, request, self.author.clone(), volumes)
    }

    fn submit(&mut self, verb: Verb, services: &[&str]) -> Result<ProjectCommand, Error> {
        let request = self.request(verb, services);
        let planned = self.plan(&request)?;

        self.write(|tx| planned.commit(tx, NOW))?;
        Ok(self.stored(&request.id))
    }

    fn stored(&self, id: &str) -> ProjectCommand {
        find(&self.view, PROJECT, id).expect("the command is stored")
    }

    fn do_changes(&mut self, command: &ProjectCommand) -> Result<(), Error> {
        for step in command.steps() {
            self.write(|tx| writes::change_service(tx, command, step, NOW))?;
        }
        Ok(())
    }

    /// Repeats a request until its last part is done, as a client does. Returns how many parts it has had.
    fn run_in_parts(&mut self, mut request: CommandRequest) -> usize {
        for count in 1..10 {
            request.id = Id::random(&mut self.random).to_string();
            let planned = self.plan(&request).unwrap();
            self.write(|tx| planned.commit(tx, NOW)).unwrap();

            let mut part = self.stored(&request.id);
            assert!(part.encoded_len() <= COMMAND_BYTES_MAX);
            for step in part.steps() {
                if let Some(Action::Remove(kind)) = step.action {
                    let kind = RemovedKind::try_from(kind).unwrap();
                    self.write(|tx| writes::remove(tx, &part, kind, step)).unwrap();
                } else {
                    self.write(|tx| writes::change_service(tx, &part, step, NOW)).unwrap();
                }
            }

            if !part.is_partial {
                return count;
            }
            part.set_state(project_command::State::Completed);
            self.write(|tx| progress::store(tx, part, NOW)).unwrap();
        }
        panic!("the parts make no progress")
    }

    /// Returns the request for `down --volumes`, whose files give `db` the volume `data`.
    fn down_with_volumes(&mut self) -> CommandRequest {
        let scope = Scope::WholeProject.into();
        let verb = RemoveVerb { scope, deletes_volumes: true, ..Default::default() };
        let db = ProjectService { volumes: vec!["data".into()], ..Default::default() };
        let files = Project { services: [("db".into(), db)].into(), ..Default::default() };

        CommandRequest { files: Some(files), ..self.request(Verb::Remove(verb), &[]) }
    }

    /// Stores a rollout that has yet to update `web`.
    fn begin_rollout(&mut self) {
        let action = rollout_step::Action::Update.into();
        let stack = Stack {
            name: PROJECT.into(),
            revisions: vec![StackRevision { number: 1, ..Default::default() }],
            steps: vec![RolloutStep { name: "web".into(), action, ..Default::default() }],
            ..Default::default()
        };
        self.write(|tx| tx.put_state(PROJECT, &stack)).unwrap();
    }

    fn rollout_state(&self) -> stack_revision::State {
        self.view.state::<Stack>(PROJECT).unwrap().revisions[0].state()
    }
}

fn stop() -> Verb {
    Verb::Stop(StopVerb {})
}

fn start() -> Verb {
    Verb::Start(StartVerb::default())
}

fn restart() -> Verb {
    Verb::Start(StartVerb { is_restart: true, ..Default::default() })
}

fn remove() -> Verb {
    Verb::Remove(RemoveVerb::default())
}

fn step_names(command: &ProjectCommand) -> Vec<&str> {
    command.steps().map(|step| step.name.as_str()).collect()
}

#[test]
fn later_start_takes_only_its_service_out_of_an_unfinished_stop() {
    let mut rig = CommandRig::new();
    let earlier = rig.submit(stop(), &["db", "web"]).unwrap();

    rig.submit(start(), &["web"]).unwrap();

    let overruled = rig.stored(&earlier.id);
    assert_eq!(step_names(&overruled), ["db"]);
    assert_eq!(overruled.errors, ["a later command has started service web"]);
    assert!(progress::check_current(&rig.view, &earlier).is_err(), "its run must begin again");
}

#[test]
fn command_is_compared_again_only_after_it_was_written() {
    let mut rig = CommandRig::new();
    let stopping = rig.submit(stop(), &["db", "web"]).unwrap();
    let checked = progress::CheckedForm::default().check_again(&rig.view, &stopping).unwrap();

    let without_stages = ProjectCommand { stages: Vec::new(), ..stopping.clone() };
    assert!(checked.clone().check_again(&rig.view, &without_stages).is_ok());

    rig.submit(start(), &["web"]).unwrap();
    assert!(checked.check_again(&rig.view, &stopping).is_err());
}

#[test]
fn two_stops_do_not_conflict() {
    let mut rig = CommandRig::new();
    let earlier = rig.submit(stop(), &["web"]).unwrap();

    rig.submit(stop(), &["web"]).unwrap();

    assert_eq!(rig.stored(&earlier.id), earlier);
}

#[test]
fn nothing_starts_during_a_removal() {
    let mut rig = CommandRig::new();
    rig.submit(remove(), &["web"]).unwrap();

    let refusal = rig.submit(start(), &["web"]).unwrap_err();

    assert!(refusal.to_string().contains("are being removed"), "{refusal}");
    assert!(is_being_removed(&rig.view, PROJECT));
}

#[test]
fn stop_ends_only_a_rollout_that_would_start_its_service_again() {
    let mut rig = CommandRig::new();
    rig.begin_rollout();

    rig.submit(stop(), &["db"]).unwrap();
    assert_eq!(rig.rollout_state(), stack_revision::State::RollingOut);

    rig.submit(stop(), &["web"]).unwrap();
    assert_eq!(rig.rollout_state(), stack_revision::State::Superseded);
}

#[test]
fn command_is_refused_if_a_service_was_created_since_its_plan() {
    let mut rig = CommandRig::new();
    let request = rig.request(stop(), &["web"]);
    let planned = rig.plan(&request).unwrap();

    rig.add_service("cache", "redis");

    assert!(rig.write(|tx| planned.commit(tx, NOW)).is_err());
}

#[test]
fn repeated_restart_step_raises_the_counter_once_and_records_it() {
    let mut rig = CommandRig::new();

    for _ in 0..2 {
        let command = rig.submit(restart(), &["web"]).unwrap();
        rig.do_changes(&command).unwrap();
        rig.do_changes(&command).unwrap();
    }

    let record = rig.view.project_data(PROJECT).unwrap();
    assert_eq!(record.restarts["web"], RestartCounters { first: 0, last: 2 });
}

#[test]
fn restarts_of_a_stage_are_recorded_in_one_write_before_its_steps() {
    let mut rig = CommandRig::new();
    let command = rig.submit(restart(), &["db", "web"]).unwrap();

    rig.write(|tx| writes::record_restarts(tx, &command)).unwrap();
    let recorded_at = rig.view.state_version::<ProjectRecord>(PROJECT);
    assert_eq!(rig.view.project_data(PROJECT).unwrap().restarts.len(), 2);
    rig.do_changes(&command).unwrap();

    assert!(recorded_at.is_some());
    assert_eq!(rig.view.state_version::<ProjectRecord>(PROJECT), recorded_at);
}

#[test]
fn deployer_cannot_stop_a_project_with_a_service_of_admins() {
    let mut rig = CommandRig::new();
    rig.add_service("agent", "host");
    rig.act_as_deployer();

    assert!(rig.submit(stop(), &["web"]).is_ok());
    assert!(matches!(rig.submit(stop(), &["web", "agent"]), Err(Error::PermissionDenied(_))));
}

#[test]
fn steps_of_a_removed_operator_are_refused() {
    let mut rig = CommandRig::new();
    rig.act_as_deployer();
    let command = rig.submit(stop(), &["web"]).unwrap();

    rig.write(|tx| tx.remove(protocol::objects::Kind::Resource, &"ci".into())).unwrap();

    assert!(matches!(rig.do_changes(&command), Err(Error::PermissionDenied(_))));
}

#[test]
fn deployer_cannot_delete_the_volumes_of_a_lasting_project() {
    let mut rig = CommandRig::new();
    rig.act_as_deployer();
    let request = rig.down_with_volumes();

    assert!(matches!(rig.plan(&request), Err(Error::PermissionDenied(_))));
}

#[test]
fn volume_is_deleted_only_if_the_user_has_confirmed_it() {
    let mut rig = CommandRig::new();
    let mut request = rig.down_with_volumes();
    let planned = rig.plan(&request).unwrap();
    assert!(planned.check_confirmed(&request).is_err());

    let Some(Verb::Remove(removal)) = &mut request.verb else { unreachable!() };
    removal.confirmed_volumes = planned.command.deleted_volumes().cloned().collect();
    assert!(planned.check_confirmed(&request).is_ok());
}

#[test]
fn volume_that_another_project_protects_is_not_deleted() {
    let mut rig = CommandRig::new();
    let record =
        ProjectData { is_protected: true, own_volumes: vec!["data".into()], ..Default::default() };
    rig.write(|tx| tx.put_project_data("bank", Some(&record))).unwrap();
    let request = rig.down_with_volumes();

    let Err(refusal) = rig.plan(&request) else { panic!("the volume would be deleted") };

    assert!(refusal.to_string().contains("protected project bank"), "{refusal}");
}

#[test]
fn command_is_refused_with_its_substitutes_while_a_manager_is_docker() {
    let mut rig = CommandRig::new();
    let role = NodeRole::Manager.into();
    let engine = Some(wire::EngineDescription::default());
    let description = Some(wire::NodeDescription { engine, ..Default::default() });
    let docker = wire::Node { id: "m1".into(), role, description, ..Default::default() };
    rig.write(|tx| tx.create(Node::from(docker))).unwrap();

    let Err(Error::FailedPrecondition(text)) = rig.submit(stop(), &["web"]) else {
        panic!("the command must be refused")
    };

    assert!(text.contains("`swarmctl service scale`"), "{text}");
    assert!(text.contains("`swarmctl stack rm`"), "{text}");
}

#[test]
fn only_restart_goes_on_beside_an_older_manager() {
    let mut rig = CommandRig::new();
    rig.write(|tx| actors_state::store::testing::add_manager(tx, "old", "0.6.0"));

    assert!(rig.submit(stop(), &["web"]).unwrap_err().to_string().contains("manager old runs"));
    let restart = StartVerb { is_restart: true, ..Default::default() };
    rig.submit(Verb::Start(restart), &["web"]).unwrap();
}

#[test]
fn unfinished_starts_do_not_block_a_stop() {
    let mut rig = CommandRig::new();
    for _ in 0..32 {
        rig.submit(start(), &["web"]).unwrap();
    }

    assert!(matches!(rig.submit(start(), &["web"]), Err(Error::FailedPrecondition(_))));
    assert!(rig.submit(stop(), &["web"]).is_ok());
}

#[test]
fn ended_commands_make_room_for_new_ones() {
    let mut rig = CommandRig::new();

    for _ in 0..100 {
        let mut command = rig.submit(stop(), &["web"]).unwrap();
        progress::give_up(&mut command);
        rig.write(|tx| progress::store(tx, command, NOW)).unwrap();
    }

    assert_eq!(rig.view.states::<ProjectCommand>("").count(), 32);
}

#[test]
fn unfinished_start_does_not_undo_a_later_number_of_replicas() {
    let mut rig = CommandRig::new();
    let start_with = |replicas: u64| {
        Verb::Start(StartVerb { replicas: [("web".into(), replicas)].into(), ..Default::default() })
    };
    let earlier = rig.submit(start_with(2), &["web"]).unwrap();
    let later = rig.submit(start_with(3), &["web"]).unwrap();

    rig.do_changes(&later).unwrap();
    rig.do_changes(&rig.stored(&earlier.id)).unwrap();

    assert_eq!(service::get(&rig.view, "web").unwrap().spec.replicas(), Some(3));
}

#[test]
fn forced_update_after_a_rollback_is_not_taken_for_the_restart() {
    let mut rig = CommandRig::new();
    let command = rig.submit(restart(), &["web"]).unwrap();
    rig.do_changes(&command).unwrap();
    let restarted = wire::ServiceSpec::clone(&service::get(&rig.view, "web").unwrap().spec);
    let forced = Some(restarted).try_into().unwrap();

    for kind in [service::UpdateKind::Rollback, service::UpdateKind::Update] {
        let version = service::get(&rig.view, "web").unwrap().meta.version;
        rig.write(|tx| service::update(tx, "web", version, &forced, kind, NOW)).unwrap();
    }

    assert!(rig.view.project_data(PROJECT).unwrap().restarts.is_empty());
}
