//! `backup run`: asks the leader for backups, and follows them.

use std::collections::BTreeMap;

use protocol::{
    finding::FindingCode,
    swarm::{BackupList, BackupSet, RunBackupsRequest, backup_set::Kind},
};
use swarm_client::{Client, Error};
use tokio::time::sleep;

use super::{calls, listing};
use crate::{signals::Signals, text};

/// The runs that a command waits for.
struct AwaitedRuns {
    /// The number of each run that has not ended, by its repository.
    pending: BTreeMap<String, u64>,
    /// The last step that the user has seen, by its repository.
    activities: BTreeMap<String, String>,
    failures: Vec<String>,
}

/// Saves one project or all sets, and then the state of the cluster. Fails unless all of that was saved.
pub(super) async fn run(client: &mut Client, project: Option<String>) -> Result<(), Error> {
    let request = RunBackupsRequest { project: project.unwrap_or_default() };
    let call = async |client: &mut Client| {
        calls::answer(calls::backups(client).run_backups(request.clone()).await)
    };
    let requested = Box::pin(client.until_answered(call)).await?;

    let mut runs = AwaitedRuns {
        pending: requested.runs.into_iter().collect(),
        activities: BTreeMap::new(),
        failures: Vec::new(),
    };
    let mut signals = Signals::catch()?;
    tokio::select! {
        biased;
        _ = signals.next_ending() => return Err(goes_on("the command was interrupted")),
        ended = Box::pin(runs.await_end(client)) => ended?,
    }

    Error::combined(runs.failures.into_iter().map(Error::Failed).collect())
}

fn goes_on(cause: &str) -> Error {
    Error::Failed(format!(
        "{cause}, but the backup goes on in the cluster: `swarmctl backup ls` shows its outcome"
    ))
}

impl AwaitedRuns {
    async fn await_end(&mut self, client: &mut Client) -> Result<(), Error> {
        loop {
            let list = calls::list(client, None).await;
            self.note(&list.map_err(|error| goes_on(&error.to_string()))?)?;

            if self.pending.is_empty() {
                return Ok(());
            }
            sleep(calls::POLL_INTERVAL).await;
        }
    }

    /// Shows what has happened since the last list.
    fn note(&mut self, list: &BackupList) -> Result<(), Error> {
        if let Some(obstacle) = listing::standing_obstacle(list.standing()) {
            return Err(Error::Failed(obstacle.to_owned()));
        }
        self.note_forgotten_requests(list);

        // The state is saved last.
        let mut sets = Vec::from_iter(&list.sets);
        sets.sort_by_key(|set| set.kind() == Kind::Cluster);

        for set in sets {
            let repository = set.repository();
            let Some(awaited) = self.pending.get(&repository) else { continue };

            if set.finished_run >= *awaited {
                self.pending.remove(&repository);
                self.report_end(set)?;
                continue;
            }

            let shown = self.activities.insert(repository, set.activity.clone());
            if !set.activity.is_empty() && shown.as_ref() != Some(&set.activity) {
                text::report_line(format!("{}: {}", set.label(), set.activity));
            }
        }
        Ok(())
    }

    /// A set loses its requests together with its data, or with a change of the destination.
    fn note_forgotten_requests(&mut self, list: &BackupList) {
        let is_known = |repository: &String, number: u64| {
            list.sets
                .iter()
                .any(|set| set.repository() == *repository && set.requested_run >= number)
        };

        let forgotten = self.pending.extract_if(.., |name, number| !is_known(name, *number));
        self.failures.extend(forgotten.map(|(repository, _)| {
            format!(
                "{repository} was not saved, because its data was removed or the destination has \
                 changed meanwhile: repeat the command"
            )
        }));
    }

    fn report_end(&mut self, set: &BackupSet) -> Result<(), Error> {
        let saved = set.needed_items().filter(|item| item.failure.is_empty());
        let labels = Vec::from_iter(saved.map(|item| item.label.as_str())).join(", ");

        if !labels.is_empty() {
            let line = match set.kind() {
                Kind::Cluster => format!("saved {}", set.label()),
                Kind::Project | Kind::Service | Kind::Volume => {
                    format!("saved {}: {labels}", set.label())
                }
            };
            text::print_line(line)?;
        }

        let mut gaps = listing::unsaved(set);
        for item in set.items.iter().filter(|item| !item.omission.is_empty()) {
            gaps.push(format!("{}: {} is left out: {}", set.label(), item.label, item.omission));
        }
        text::findings::print_all(&FindingCode::BackupIncomplete.for_each_of(&gaps));

        self.failures.extend(listing::failures(set));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_that_the_cluster_has_forgotten_fails() {
        let begun_again =
            BackupSet { kind: Kind::Project.into(), name: "shop".into(), ..Default::default() };

        for sets in [Vec::new(), vec![begun_again]] {
            let mut runs = AwaitedRuns {
                pending: [("project-shop".to_owned(), 3)].into(),
                activities: BTreeMap::new(),
                failures: Vec::new(),
            };

            runs.note(&BackupList { sets, ..Default::default() }).unwrap();

            assert!(runs.pending.is_empty());
            assert_eq!(runs.failures.len(), 1);
        }
    }
}
