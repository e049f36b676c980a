//! Remembers the pauses of backups: the present one on disk, so that the next daemon can end it, and the last one of each container.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::PathBuf,
    time::Duration,
};

use bollard::query_parameters::ListContainersOptions;
use time::OffsetDateTime;
use tokio::time::sleep;

use super::control_group::{ControlGroup, thaw_all};
use crate::{
    engine::answers::{self, text},
    engine::{Engine, EngineError},
    read,
};

/// How long the end of a pause is remembered, so that the containers of the past are forgotten.
const RETENTION: time::Duration = time::Duration::DAY;

const END_POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LastPause {
    Ongoing,
    Ended(OffsetDateTime),
}

#[derive(Debug)]
pub(crate) struct PauseRecord {
    file: PathBuf,
    /// The groups of a pause that an earlier daemon has not seen to its end.
    inherited: RefCell<Vec<ControlGroup>>,
    /// By the ID of a container.
    last_pauses: RefCell<BTreeMap<String, LastPause>>,
}

impl PauseRecord {
    /// An incomplete file counts as none, because its pause has never begun.
    pub(crate) fn load(file: PathBuf) -> Self {
        let saved = fs::read(&file).unwrap_or_default();
        let groups: Vec<ControlGroup> = serde_json::from_slice(&saved).unwrap_or_default();

        let record = Self { file, inherited: RefCell::default(), last_pauses: RefCell::default() };
        record.note(&groups, LastPause::Ongoing);
        record.inherited.replace(groups);
        record
    }

    /// Records a pause before it begins. The disk may write that later: a power failure ends all containers.
    pub(crate) fn begin(&self, groups: &[ControlGroup]) -> io::Result<()> {
        fs::write(&self.file, serde_json::to_vec(groups)?)?;

        self.note(groups, LastPause::Ongoing);
        Ok(())
    }

    /// Notes that no backup needs these groups frozen any longer.
    pub(crate) fn end(&self, groups: &[ControlGroup]) {
        let now = OffsetDateTime::now_utc();
        self.note(groups, LastPause::Ended(now));

        self.last_pauses.borrow_mut().retain(|_, pause| match *pause {
            LastPause::Ongoing => true,
            LastPause::Ended(end) => now - end < RETENTION,
        });
    }

    /// Thaws the groups that no thawer will thaw. If that fails, the record stays for the next daemon.
    pub(super) fn thaw_and_remove(&self, groups: &[ControlGroup]) {
        match thaw_all(groups) {
            Ok(()) => self.remove(),
            Err(error) => tracing::warn!(%error, "pause of a backup not ended"),
        }
    }

    /// Removes the record of a pause whose containers run again.
    pub(super) fn remove(&self) {
        fs::remove_file(&self.file).ok();
    }

    /// Ends the pause of an earlier daemon. Its thawer may have done so, and an operator may have paused a container since.
    /// Only the engine can tell, because the pause of an operator is the only one that it knows.
    pub(crate) async fn end_inherited(&self, engine: &Engine) -> Result<(), EngineError> {
        let is_any_frozen = self.inherited.borrow().iter().any(ControlGroup::is_frozen);
        let paused_by_operator =
            if is_any_frozen { list_paused(engine).await? } else { BTreeSet::new() };

        self.end_inherited_except(&paused_by_operator);
        Ok(())
    }

    fn end_inherited_except(&self, paused_by_operator: &BTreeSet<String>) {
        let mut groups = self.inherited.take();
        if groups.is_empty() {
            return;
        }

        self.end(&groups);
        groups.retain(|group| !paused_by_operator.contains(&group.container_id));
        self.thaw_and_remove(&groups);
    }

    /// Whether a backup has frozen a container, or is about to.
    pub(crate) fn is_ongoing(&self, container_id: &str) -> bool {
        self.last_pauses.borrow().get(container_id) == Some(&LastPause::Ongoing)
    }

    /// Waits until no backup keeps a container frozen.
    pub(crate) async fn await_end(&self, container_id: &str) {
        while self.is_ongoing(container_id) {
            sleep(END_POLL_INTERVAL).await;
        }
    }

    /// Whether a pause may be why the health checks of a container have failed since this time.
    pub(crate) fn explains_failures(&self, container_id: &str, since: OffsetDateTime) -> bool {
        match self.last_pauses.borrow().get(container_id) {
            Some(LastPause::Ongoing) => true,
            Some(LastPause::Ended(end)) => since < *end,
            None => false,
        }
    }

    fn note(&self, groups: &[ControlGroup], pause: LastPause) {
        let pauses = groups.iter().map(|group| (group.container_id.clone(), pause));
        self.last_pauses.borrow_mut().extend(pauses);
    }
}

/// Returns the IDs of the containers that the engine has paused. An inspection could hang until the thaw, but a list cannot.
async fn list_paused(engine: &Engine) -> Result<BTreeSet<String>, EngineError> {
    let options = ListContainersOptions { all: true, ..Default::default() };
    let listed = read(engine, |docker| answers::list_containers(docker, options)).await?;

    let paused = listed.iter().filter(|container| container["State"] == "paused");
    Ok(paused.map(|container| text(&container["Id"]).to_owned()).collect())
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    #[test]
    fn next_daemon_ends_the_recorded_pause_but_not_that_of_an_operator() {
        let folder = TempDir::new().unwrap();
        let file = folder.path().join("pause");
        let [db, cache, unrecorded] =
            ["db", "cache", "other"].map(|id| ControlGroup::frozen_in(folder.path(), id));
        PauseRecord::load(file.clone()).begin(&[db.clone(), cache.clone()]).unwrap();

        let next = PauseRecord::load(file.clone());
        assert!(next.is_ongoing("db"));
        next.end_inherited_except(&BTreeSet::from(["cache".to_owned()]));

        assert!(!db.is_frozen());
        assert!(cache.is_frozen());
        assert!(unrecorded.is_frozen());
        assert!(!next.is_ongoing("db"));
        assert!(!file.exists());
    }

    #[test]
    fn pause_explains_only_the_failures_that_began_before_its_end() {
        let folder = TempDir::new().unwrap();
        let record = PauseRecord::load(folder.path().join("pause"));
        let groups = [ControlGroup::frozen_in(folder.path(), "db")];
        let earlier = OffsetDateTime::now_utc() - time::Duration::HOUR;
        let later = OffsetDateTime::now_utc() + time::Duration::HOUR;

        record.begin(&groups).unwrap();
        assert!(record.explains_failures("db", later));

        record.end(&groups);
        assert!(record.explains_failures("db", earlier));
        assert!(!record.explains_failures("db", later));
        assert!(!record.explains_failures("other", earlier));
    }
}
