//! A simulation of the commands of a project. Each client is killed at a random point, and the leader crashes at another.
//!
//! - PLAN-2 A command whose client is killed before its submission changes nothing. Once it is stored, it has the same
//!   outcome and the same order as with a client that waits.

use std::time::Duration;

use actors::{
    project_commands::logic::submit::{PlannedCommand, find},
    store::{Transaction, View},
};
use protocol::{
    facts::labels::COMPOSE_LABEL,
    id::Id,
    objects::{Service, TaskState},
    swarm::{
        CommandRequest, RemoveVerb, RolloutOptions, Stack, StartVerb, StopVerb,
        command_request::Verb, project_command::State, remove_verb::Scope, rollout_options::Wait,
    },
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use crate::{
    application::{NodeProfile, running},
    run::simulate,
    world::{Crash, World},
};

const PROJECT: &str = "a";

/// Each service depends on the next one.
const SERVICES: [&str; 3] = ["a_web", "a_api", "a_db"];

const REPLICAS: usize = 2;

/// How long a command may take, with an election and the return of all nodes.
const COMMAND_SECONDS_MAX: u64 = 300;

fn project() -> String {
    let common = format!(
        "image: app, secrets: [key], deploy: {{replicas: {REPLICAS}, labels: {{{COMPOSE_LABEL}: 'true'}}}}"
    );
    format!(
        "secrets: {{key: {{content: text}}}}\nservices:
  db: {{{common}}}
  api: {{{common}, depends_on: [db]}}
  web: {{{common}, depends_on: [api]}}"
    )
}

/// Runs a seed. Panics if an invariant is violated.
pub(crate) fn run(seed: u64) {
    simulate(async || {
        let mut random = StdRng::seed_from_u64(seed);
        let mut world = World::with_nodes(&NodeProfile::numbered(4), seed).await;
        let options = RolloutOptions { wait: Wait::All.into(), ..Default::default() };
        world.deploy_with(PROJECT, &project(), options).await;
        assert_eq!(world.rolled_out(PROJECT).await, Ok(()));
        world.add_checker(check_order);

        run_without_client(&mut world, Verb::Stop(StopVerb {}), &mut random).await;
        expect_replicas(&world.view(), 0, "stop");

        run_without_client(&mut world, Verb::Start(StartVerb::default()), &mut random).await;
        expect_replicas(&world.view(), REPLICAS, "start");

        let restart = StartVerb { is_restart: true, ..Default::default() };
        run_without_client(&mut world, Verb::Start(restart), &mut random).await;
        expect_one_restart(&world.view());

        let down = RemoveVerb { scope: Scope::WholeProject.into(), ..Default::default() };
        run_without_client(&mut world, Verb::Remove(down), &mut random).await;
        expect_nothing_left(&world.view());
    });
}

/// Submits a command, and waits for its end without doing anything for it. An earlier client has only asked for the plan.
async fn run_without_client(world: &mut World, verb: Verb, random: &mut StdRng) {
    let request = CommandRequest {
        project: PROJECT.to_owned(),
        id: Id::random(random).to_string(),
        services: SERVICES.map(str::to_owned).into(),
        verb: Some(verb),
        ..Default::default()
    };

    let before = world.view();
    plan(&before, &request).expect("the command is possible");
    world.watch(Duration::from_secs(1)).await;
    expect_unchanged(&before, &world.view());

    // A client whose answer is lost submits again.
    for _ in 0..random.random_range(1..=2) {
        let request = request.clone();
        let submit = move |tx: &mut Transaction, now| match find(tx, PROJECT, &request.id) {
            Some(_) => Ok(()),
            None => plan(tx, &request)?.commit(tx, now),
        };
        world.request(submit).await.expect("the command is accepted");
    }

    // The durations are spread from a millisecond to seconds, as those of the stages are.
    world.watch(Duration::from_millis(1 << random.random_range(0..12))).await;
    let leader = world.leader().await;
    world.crash([leader], Crash::Power);
    world.start([leader]).await;

    await_completion(world, &request.id).await;
}

/// Checks that no service has changed, except that the update of an earlier command may have ended.
fn expect_unchanged(before: &View, after: &View) {
    const FAILURE: &str = "PLAN-2: a plan has changed a service";
    assert_eq!(before.services().count(), after.services().count(), "{FAILURE}");

    for (old, new) in before.services().zip(after.services()) {
        let was_updating =
            old.update_status.as_ref().is_some_and(|status| status.completed_at.is_none());

        if was_updating {
            assert!(old.id == new.id && old.spec == new.spec, "{FAILURE}");
        } else {
            assert!(old == new, "{FAILURE}");
        }
    }
}

fn plan(view: &View, request: &CommandRequest) -> Result<PlannedCommand, actors::control::Error> {
    PlannedCommand::new(view, request, Default::default(), Default::default())
}

async fn await_completion(world: &mut World, id: &str) {
    for _ in 0..COMMAND_SECONDS_MAX {
        let command = find(&world.view(), PROJECT, id);

        if let Some(ended) = command.filter(|command| command.state() != State::Running) {
            assert!(ended.errors.is_empty(), "PLAN-2: the command has failed: {:?}", ended.errors);
            return;
        }
        world.watch(Duration::from_secs(1)).await;
    }
    panic!("PLAN-2: the leader does not finish the command");
}

/// Checks that no service is stopped or removed while one that depends on it is not.
fn check_order(view: &View) {
    let is_deployed =
        |name: &str| view.service_named(name).is_some_and(|found| !found.spec.is_stopped());

    for pair in SERVICES.windows(2) {
        let [dependent, dependency] = pair else { continue };
        assert!(
            is_deployed(dependency) || !is_deployed(dependent),
            "PLAN-2: {dependent} should run, but {dependency} is stopped"
        );
    }
}

fn expect_replicas(view: &View, count: usize, verb: &str) {
    for name in SERVICES {
        assert_eq!(running(view, name), count, "PLAN-2: the tasks of {name} after `{verb}`");
    }
}

/// Checks that each service was restarted exactly once, although steps were repeated.
fn expect_one_restart(view: &View) {
    let has_only_new_tasks = |service: &Service| {
        let tasks = view.tasks_of_service(&service.id);
        let mut started = tasks.filter(|task| task.status.state == TaskState::RUNNING);
        started.all(|task| task.spec.force_update == 1)
    };

    expect_replicas(view, REPLICAS, "restart");
    for service in view.services() {
        assert!(has_only_new_tasks(service), "PLAN-2: {} was not restarted once", service.name());
    }
}

fn expect_nothing_left(view: &View) {
    assert_eq!(view.services().count(), 0, "PLAN-2: services are left after `down`");
    assert_eq!(view.secrets().count(), 0, "PLAN-2: secrets are left after `down`");
    assert!(view.state::<Stack>(PROJECT).is_none(), "PLAN-2: revisions are left after `down`");
}
