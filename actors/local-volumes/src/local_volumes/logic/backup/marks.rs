//! Marks the places of a group as long as its restore is unfinished, so that their tasks wait also after a power cut.

use actors_placement::bindings::{
    record,
    unfinished_restores::{path_key, volume_key},
};
use actors_state::store::{Transaction, View};
use protocol::swarm::{SavedVolume, UnfinishedRestore};

use super::restore::{GroupRestore, is_ready, replace_advice};
use crate::{control::Error, local_volumes::logic::refused};

impl GroupRestore {
    /// Marks all places, just before `target` replaces one. Fails if the hold `id` has ended, because tasks may run again.
    pub(crate) fn mark(&self, tx: &mut Transaction, id: &str, target: &str) -> Result<(), Error> {
        for volume in &self.saved.volumes {
            if record(tx, &volume.name).hold_id != id {
                return Err(refused("its tasks have started again: try again"));
            }

            // Tasks that are bound to a working node keep their own copies until the restore completes.
            let home = self.node_of(volume);
            let is_affected = home == target || !is_ready(tx, home);

            let mark = UnfinishedRestore { archive_id: self.first_archive_of(volume).to_owned() };
            if is_affected && self.mark_of(tx, volume).as_ref() != Some(&mark) {
                tx.put_state(&self.mark_key(volume), &mark)?;
            }
        }
        Ok(())
    }

    /// Whether this restore was interrupted. No task has run since, so it may replace the places again without being asked.
    pub(crate) fn is_resumed(&self, view: &View) -> bool {
        self.saved.volumes.iter().all(|volume| {
            let mark = self.mark_of(view, volume);
            mark.is_some_and(|mark| mark.archive_id == self.first_archive_of(volume))
        })
    }

    /// Fails if another restore of these places was interrupted. What they have must not pass for data that has survived.
    pub(crate) fn check_unmarked(&self, view: &View) -> Result<(), Error> {
        let mut volumes = self.saved.volumes.iter();
        let Some(marked) = volumes.find(|volume| self.mark_of(view, volume).is_some()) else {
            return Ok(());
        };

        Err(refused(format!(
            "another restore of {} was interrupted: repeat that command; {}",
            marked.name,
            replace_advice(&marked.name, &self.saved)
        )))
    }

    fn mark_of(&self, view: &View, volume: &SavedVolume) -> Option<UnfinishedRestore> {
        view.state(&self.mark_key(volume))
    }

    fn mark_key(&self, volume: &SavedVolume) -> String {
        match volume.project_path() {
            Some(path) => path_key(path),
            None => volume_key(&volume.name, self.node_of(volume)),
        }
    }

    /// Returns the home of a volume.
    fn node_of(&self, volume: &SavedVolume) -> &str {
        let own = self.homes.iter().find(|home| home.volumes.contains(&volume.name));
        own.map_or(self.home(), |home| home.node.as_str())
    }

    /// Processes and containers can each have a volume with the name, and these share one mark.
    fn first_archive_of(&self, volume: &SavedVolume) -> &str {
        let first = self.saved.volumes.iter().find(|other| other.name == volume.name);
        first.map_or("", |first| first.archive_id.as_str())
    }
}
