//! A process that continues paused containers, even if the daemon is killed or hangs.
//!
//! It ends every pause, also that of a daemon that is well. It does so when the daemon writes a byte to its standard input, when that input
//! ends, or at the time limit.

use std::{
    env, fs, io,
    process::{Stdio, exit},
    time::Duration,
};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, stdin},
    process::{Child, Command},
    runtime::Builder,
    time::{Instant, sleep, timeout},
};

use super::freezer::try_to_continue;
use crate::{CALL_TIMEOUT, EngineAddress, RETRY_DELAY, engine::Engine};

/// The process name with which the program of the daemon runs as a thawer.
const NAME: &str = "swarm-thaw";

/// A request to pause can still be on its way when the daemon dies or hangs, so the containers are continued again after this time.
const REPETITION_DELAY: Duration = Duration::from_secs(3);

/// How long a thawer waits for an engine that does not answer. With `live-restore`, the containers stay paused meanwhile.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// The arguments of a thawer.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ThawOrder {
    pub(super) address: EngineAddress,
    /// How long the containers may stay paused.
    pub(super) limit: Duration,
    pub(super) container_ids: Vec<String>,
}

impl ThawOrder {
    fn arguments(&self) -> Vec<String> {
        let mut arguments = vec![self.address.to_string(), self.limit.as_secs().to_string()];
        arguments.extend_from_slice(&self.container_ids);
        arguments
    }

    fn parse(arguments: &[String]) -> Option<Self> {
        let [address, seconds, container_ids @ ..] = arguments else { return None };

        Some(Self {
            address: address.parse().ok()?,
            limit: Duration::from_secs(seconds.parse().ok()?),
            container_ids: container_ids.to_vec(),
        })
    }
}

/// Returns whether this process has been started as a thawer.
pub fn requested() -> bool {
    env::args_os().next().is_some_and(|name| name == NAME)
}

/// Runs a thawer to its end. It may be called only if [`requested`] returned true.
pub fn main() -> ! {
    // Signals for the daemon's terminal must not reach it, and lists of processes would show `exe`.
    nix::unistd::setsid().ok();
    fs::write("/proc/self/comm", NAME).ok();

    let arguments = Vec::from_iter(env::args().skip(1));
    let Some(ThawOrder { address, limit, container_ids }) = ThawOrder::parse(&arguments) else {
        exit(2)
    };
    let Ok(runtime) = Builder::new_current_thread().enable_all().build() else { exit(1) };

    let engine = Engine::new(address);
    let has_thawed = runtime.block_on(thaw_in_time(&engine, &container_ids, limit));
    exit(i32::from(!has_thawed))
}

/// Returns whether the containers run again.
async fn thaw_in_time(engine: &Engine, container_ids: &[String], limit: Duration) -> bool {
    let mut input = stdin();
    let mut patience = limit;

    loop {
        let message = timeout(patience, input.read_u8()).await;
        let has_thawed = thaw(engine, container_ids, ENGINE_TIMEOUT).await;

        match message {
            Ok(Ok(_)) => return has_thawed,
            Ok(Err(_end_of_input)) => {
                sleep(REPETITION_DELAY).await;
                return thaw(engine, container_ids, ENGINE_TIMEOUT).await;
            }
            Err(_elapsed) => patience = REPETITION_DELAY,
        }
    }
}

/// Continues containers, and tries again for `patience` if the engine fails. Returns whether none of them is paused.
pub(super) async fn thaw(engine: &Engine, container_ids: &[String], patience: Duration) -> bool {
    let deadline = Instant::now() + patience;
    let mut paused = Vec::from_iter(container_ids);

    loop {
        let mut still_paused = Vec::new();
        for id in paused {
            if !try_to_continue(engine, id).await {
                still_paused.push(id);
            }
        }

        if still_paused.is_empty() || Instant::now() >= deadline {
            return still_paused.is_empty();
        }
        paused = still_paused;
        sleep(RETRY_DELAY).await;
    }
}

/// The daemon's handle on a thawer. Dropping it continues the containers.
pub(super) struct Thawer(Child);

impl Thawer {
    pub(super) fn start(order: &ThawOrder) -> io::Result<Self> {
        let mut command = Command::new("/proc/self/exe");
        command.arg0(NAME).args(order.arguments()).env_clear().current_dir("/");
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());

        command.spawn().map(Self)
    }

    /// Continues the containers. The engine must have answered all requests to pause them.
    pub(super) async fn finish(mut self) -> io::Result<()> {
        self.0.stdin.as_mut().expect("it is piped").write_u8(1).await?;

        let status = timeout(CALL_TIMEOUT, self.0.wait()).await??;
        if status.success() { Ok(()) } else { Err(io::Error::other(format!("{NAME} has failed"))) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thawer_reads_only_the_arguments_that_a_daemon_writes() {
        let order = ThawOrder {
            address: EngineAddress::Unix("/run/docker.sock".into()),
            limit: Duration::from_secs(30),
            container_ids: vec!["one".to_owned(), "two".to_owned()],
        };
        let arguments = order.arguments();

        assert_eq!(ThawOrder::parse(&arguments), Some(order));
        assert_eq!(ThawOrder::parse(&arguments[1..]), None);
        assert_eq!(ThawOrder::parse(&arguments[..1]), None);
    }
}
