//! Shows the progress of services while a command waits for them.

mod progress_bars;
#[cfg(test)]
mod tests;

use std::time::Duration;

use protocol::remedy;
use swarm_client::{Client, Error, convergence::Slot};
use tokio::time::sleep;

use self::progress_bars::BarRow;
pub(crate) use self::progress_bars::Progress;

/// A wait for one service.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wait<'w> {
    pub(crate) id: &'w str,
    /// The name or ID that the user typed.
    pub(crate) name: &'w str,
    /// The version of the spec that was just written, if one was.
    pub(crate) written: Option<u64>,
    /// The timeout.
    pub(crate) limit: Duration,
    /// Whether only the result is shown, and no progress.
    pub(crate) is_quiet: bool,
}

/// Waits until all tasks run and are stable, or have completed. Fails if they cannot converge, at the
/// timeout, and on Ctrl+C.
pub(crate) async fn wait(client: &mut Client, wait: Wait<'_>) -> Result<(), Error> {
    let name = wait.name;
    let mut waits_for = "no response from a manager yet".to_owned();
    let mut progress = Progress::new(wait.is_quiet);
    let show = |slots: &[Slot], status: &str, now| {
        let rows = Vec::from_iter(
            slots.iter().map(|slot| BarRow { label: slot.number.to_string(), slot }),
        );
        progress.show(&rows, status, now);
    };

    let outcome = tokio::select! {
        biased;
        _ = tokio::signal::ctrl_c() => return Err(Error::Failed(format!(
            "stopped waiting, the service continues in the background: {} shows its progress",
            remedy::inspect_service(name)
        ))),
        () = sleep(wait.limit) => Err(Error::Failed(format!(
            "timed out after {} s (--wait-timeout), the service continues in the background; \
             last status: {waits_for}",
            wait.limit.as_secs_f64()
        ))),
        outcome = client.wait_for_service(wait.id, wait.written, show, &mut waits_for) => outcome,
    };

    progress.finish(outcome.is_ok());

    match outcome {
        Err(Error::Failed(why)) => {
            Err(Error::Failed(format!("{why}; {} tells more", remedy::explain_service(name))))
        }
        Err(error @ Error::Status(_)) => {
            Err(Error::Failed(format!("no longer waiting for {name}: {error}")))
        }
        outcome => outcome,
    }
}
