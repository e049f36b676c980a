//! The flag `--timeout` of the commands that stop containers.

use clap::Args;
use protocol::swarm::StopManner;

#[derive(Args, Clone, Copy, Default)]
pub(crate) struct StopTimeout {
    /// Seconds after which a container that does not stop is killed [default: its stop_grace_period]
    #[arg(short, long, value_name = "SECONDS")]
    timeout: Option<u32>,
}

impl StopTimeout {
    pub(super) fn manner(self) -> StopManner {
        StopManner { grace_seconds: self.timeout, is_kill: false }
    }

    pub(super) fn is_set(self) -> bool {
        self.timeout.is_some()
    }
}
