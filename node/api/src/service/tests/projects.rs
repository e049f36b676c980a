//! The stored commands of projects, over a socket.

use std::time::Duration;

use actors_manager::stacks::logic::commands;
use actors_state::store::View;
use protocol::swarm::{
    GetCommandRequest, ProjectCommand, project_command::State, projects_client::ProjectsClient,
};
use tokio::time::Instant;

use super::run;

#[test]
fn answer_about_a_running_command_is_held_for_a_while() {
    run(&View::default(), async |world| {
        let running = ProjectCommand { state: State::Running.into(), ..Default::default() };
        let key = commands::key("shop", "c1");
        world.store.transact(move |tx| tx.put_state(&key, &running)).await.expect("it is stored");

        let began = Instant::now();
        let request = GetCommandRequest { project: "shop".into(), id: "c1".into() };
        let answer = ProjectsClient::new(world.channel.clone()).get_command(request).await;

        assert_eq!(answer.expect("an answer").into_inner().state(), State::Running);
        assert!(began.elapsed() >= Duration::from_millis(250));
    });
}
