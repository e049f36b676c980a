//! Stories: simulations that choose their faults as they go, and so have no plan that could be shortened.

use std::{panic::catch_unwind, thread, time::Duration};

use clap::ValueEnum;

use crate::{automation, backups, commands, data, deployments, images, run::wall_clock};

/// The subject of a simulation without a plan of faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Story {
    /// Local volumes and their moves.
    Data,
    /// Schedules, one-off runs, canaries and autoscaling.
    Automation,
    /// The copies of pushed images on the managers.
    Images,
    /// Renames and updates of a service whose volume must have one writer.
    Writers,
    /// Volumes that are deleted, and managers that are restored from backups.
    Copies,
    /// Container engines that stop, hang or cannot prepare tasks.
    Engines,
    /// Deployments whose client is gone, and routes that reach no task.
    Deployments,
    /// Containers of a Compose project that crash, with and without managers.
    Restarts,
    /// `stop`, `start`, `restart` and `down`, whose client is killed and whose leader crashes.
    Commands,
    /// Backups and restores, a replaced node, and a cluster that is rebuilt beside itself.
    Backups,
}

impl Story {
    /// Runs a seed. Returns the text of the violated invariant, if there is one.
    pub fn failure(self, seed: u64) -> Option<String> {
        let outcome = catch_unwind(|| match self {
            Self::Data => _ = data::run(seed),
            Self::Automation => automation::run(seed),
            Self::Images => _ = images::run(seed),
            Self::Writers => data::writers::run(seed),
            Self::Copies => data::copies::run(seed),
            Self::Engines => data::engines::run(seed),
            Self::Deployments => deployments::run(seed),
            Self::Restarts => data::lasting::run(seed),
            Self::Commands => commands::run(seed),
            Self::Backups => _ = backups::run(seed),
        });

        // A violation is a panic. Its message is a `&str` if it is a literal, and a `String` if it
        // is formatted.
        let panic = outcome.err()?;
        if let Some(literal) = panic.downcast_ref::<&str>() {
            return Some(literal.to_string());
        }
        Some(panic.downcast_ref::<String>().cloned().unwrap_or_default())
    }

    /// Runs up to `seeds` consecutive seeds on all processors, until time is up. Returns each seed that has run,
    /// with its failure.
    pub fn hunt(self, from: u64, seeds: u64, time: Duration) -> Vec<(u64, Option<String>)> {
        let began = wall_clock();
        let threads = thread::available_parallelism().map_or(1, usize::from);

        // Of n threads, each takes every n-th seed.
        let run_share = |thread_number: u64| -> Vec<_> {
            (thread_number..seeds)
                .step_by(threads)
                .map(|offset| from.wrapping_add(offset))
                .take_while(|_| began.elapsed() < time)
                .map(|seed| (seed, self.failure(seed)))
                .collect()
        };

        thread::scope(|scope| {
            let workers: Vec<_> =
                (0..threads as u64).map(|number| scope.spawn(move || run_share(number))).collect();
            workers
                .into_iter()
                .flat_map(|worker| worker.join().expect("panics are caught"))
                .collect()
        })
    }
}
