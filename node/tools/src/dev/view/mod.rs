//! The live view of a temporary cluster. It watches the store over the control socket, like any other client.
//! Without a terminal, it also prints the output of tasks.

mod model;
mod output;
mod screen;

use std::{convert::Infallible, time::Duration};

use actors_runtime::environment::Clock;
use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use node_os::clock::SystemClock;
use protocol::wire::{
    ListServicesRequest, ListTasksRequest, LogMessage, WatchRequest, control_client::ControlClient,
    watch_client::WatchClient, watch_request::WatchEntry,
};
use swarm_client::Client;
use tokio::time::{MissedTickBehavior, interval, sleep};
use tonic::{Status, transport::Channel};

use self::{model::ClusterModel, screen::Screen};
use super::LISTING_BYTES_MAX;

pub use self::screen::stderr;

/// Changes of every kind: create, update, remove.
const ANY_ACTION: i32 = 1 | 2 | 4;

/// How often a terminal is redrawn, also without changes, because the view shows durations.
const DRAW_INTERVAL: Duration = Duration::from_millis(200);

/// The delay before a retry, for example while there is no leader.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Shows services and tasks until it is dropped. After a failure it reads everything again.
pub(super) async fn follow(
    channel: Channel,
    managers: Vec<Client>,
    port_base: Option<u16>,
) -> Infallible {
    let (mut board, mut screen) = (ClusterModel::new(port_base), Screen::of_stdout());
    // A terminal shows a table that is redrawn in place, and not the output of tasks.
    let mut lines =
        if screen.is_terminal { stream::pending().boxed() } else { output::lines(managers) };

    loop {
        if let Err(status) = attend(&channel, &mut board, &mut screen, &mut lines).await {
            tracing::debug!(error = status.message(), "the view starts over");
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Shows the current state, and then the changes.
async fn attend(
    channel: &Channel,
    board: &mut ClusterModel,
    screen: &mut Screen,
    lines: &mut BoxStream<'static, Vec<LogMessage>>,
) -> Result<(), Status> {
    let mut control =
        ControlClient::new(channel.clone()).max_decoding_message_size(LISTING_BYTES_MAX);
    let mut watch = WatchClient::new(channel.clone()).max_decoding_message_size(LISTING_BYTES_MAX);
    let entries = ["service", "task"].map(|kind| WatchEntry {
        kind: kind.to_owned(),
        action: ANY_ACTION,
        ..WatchEntry::default()
    });
    let request = WatchRequest { entries: entries.into(), ..WatchRequest::default() };

    // The watch misses nothing after its first message, so the lists are requested after it.
    let mut changes = watch.watch(request).await?.into_inner();
    changes.message().await?;
    let services = control.list_services(ListServicesRequest::default()).await?.into_inner();
    let tasks = control.list_tasks(ListTasksRequest::default()).await?.into_inner();
    screen.print_lines(&board.replace(services.services, tasks.tasks));

    let mut ticks = interval(DRAW_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            _ = ticks.tick() => screen.draw(&board.rows(&SystemClock.now())),
            message = changes.message() => match message? {
                Some(message) => screen.print_lines(&board.apply(message)),
                None => return Ok(()),
            },
            Some(messages) = lines.next() => {
                let output = messages.iter().map(|message| board.output_line(message));
                screen.print_lines(&Vec::from_iter(output));
            }
        }
    }
}
