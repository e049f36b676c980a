//! Decides which differences are gains, and which refusals have prevented a loss. Only what Compose's containers have
//! read counts as evidence, so the judge knows no rule of the cluster.

use std::{collections::BTreeSet, fmt};

use super::{
    mounts::Mount,
    project::Project,
    tokens::{Reading, Replica},
};

/// The accepted differences. None of them excuses a token that is missing under `swarmctl`.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Gain {
    AnonymousVolumeKept,
    FolderKept,
    OwnExitCode,
}

impl fmt::Display for Gain {
    fn fmt(&self, output: &mut fmt::Formatter<'_>) -> fmt::Result {
        output.write_str(match self {
            Self::AnonymousVolumeKept => {
                "an anonymous volume keeps its data after `down`, so a database in it does not start empty"
            }
            Self::FolderKept => {
                "a folder keeps its data when another checkout deploys, so a fresh clone does not start empty"
            }
            Self::OwnExitCode => {
                "a command that fails exits with 255, so a script can tell that from a program's exit code 1"
            }
        })
    }
}

/// Who has read the tokens that are judged.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Reader {
    Services,
    Run,
}

/// What the containers of Compose have read in the steps so far.
#[derive(Default)]
pub(super) struct History {
    /// All that they have read, unless the user has deleted it since.
    ever: BTreeSet<Reading>,
    /// What each container has read when it last ran.
    latest: BTreeSet<Reading>,
}

impl History {
    pub(super) fn record_services(&mut self, running: &[Replica], readings: &BTreeSet<Reading>) {
        self.latest.retain(|reading| !running.contains(&reading.replica));
        self.latest.extend(readings.iter().cloned());
        self.ever.extend(readings.iter().cloned());
    }

    /// Records what a run has read in the mounts that it shares with its service.
    pub(super) fn record_run(&mut self, project: &Project, readings: &BTreeSet<Reading>) {
        let shared = readings.iter().filter(|reading| !is_in_anonymous_volume(project, reading));
        self.ever.extend(shared.cloned());
    }

    /// Records `down -v` or `up -V`. To keep what the user deletes is no gain, and to delete it is no loss.
    pub(super) fn record_deletion(&mut self, project: &Project) {
        self.ever.retain(|reading| !is_in_anonymous_volume(project, reading));
        self.latest.clear();
    }

    /// Returns what users gain from a token that only the container of `swarmctl` reads. It must be data that the same
    /// service has read in the same file under Compose, and has lost there.
    pub(super) fn gain(&self, project: &Project, reader: Reader, extra: &Reading) -> Option<Gain> {
        if !extra.is_data() || !self.ever.contains(extra) {
            return None;
        }

        let mount = mount_of(project, extra)?;
        // A clone lacks the files that Git ignores. A run may read them as well as a service.
        if mount.is_in_project_folder() && mount.is_read_only() {
            return Some(Gain::FolderKept);
        }
        // Compose's service still has this token, so the run is on data that Compose keeps away from it.
        if reader == Reader::Run && self.latest.contains(extra) {
            return None;
        }

        if mount.is_anonymous() && reader == Reader::Services {
            Some(Gain::AnonymousVolumeKept)
        } else if mount.is_in_project_folder() && project.has_changed_checkout {
            Some(Gain::FolderKept)
        } else {
            None
        }
    }

    /// Returns data that one of these containers of Compose has read before, and now lacks. A path that is still an
    /// anonymous volume does not count, because its renewal must need no flag.
    pub(super) fn lost_data(
        &self,
        project: &Project,
        running: &[Replica],
        readings: &BTreeSet<Reading>,
    ) -> Option<&Reading> {
        self.latest.iter().find(|earlier| {
            let is_gone = running.contains(&earlier.replica) && !readings.contains(*earlier);
            is_gone && earlier.is_data() && !is_in_anonymous_volume(project, earlier)
        })
    }
}

fn mount_of(project: &Project, reading: &Reading) -> Option<Mount> {
    let mounts = project.effective_mounts(reading.replica.service);
    mounts.into_iter().find(|mount| reading.file.starts_with(mount.target()))
}

fn is_in_anonymous_volume(project: &Project, reading: &Reading) -> bool {
    mount_of(project, reading).is_some_and(Mount::is_anonymous)
}

#[cfg(test)]
mod tests {
    use super::{super::project::Service, *};

    const WEB: Replica = Replica { service: Service::Web, index: 0 };

    fn row_in(file: &str) -> Reading {
        Reading { replica: WEB, file: file.into(), token: "data row".to_owned() }
    }

    fn history_with(reading: &Reading) -> History {
        let mut history = History::default();
        history.record_services(&[WEB], &BTreeSet::from([reading.clone()]));
        history
    }

    #[test]
    fn kept_anonymous_volume_is_a_gain_until_the_user_deletes_it() {
        let project = Project::typical(0);
        let row = row_in("/cache/rows");
        let mut history = history_with(&row);
        assert_eq!(history.gain(&project, Reader::Services, &row), Some(Gain::AnonymousVolumeKept));

        history.record_deletion(&project);
        assert_eq!(history.gain(&project, Reader::Services, &row), None);
    }

    #[test]
    fn token_that_compose_has_never_shown_is_no_gain() {
        let history = history_with(&row_in("/cache/rows"));
        let foreign = row_in("/cache/other");

        assert_eq!(history.gain(&Project::typical(0), Reader::Services, &foreign), None);
    }

    #[test]
    fn run_on_the_anonymous_volume_of_its_service_is_no_gain() {
        let row = row_in("/cache/rows");

        assert_eq!(history_with(&row).gain(&Project::typical(0), Reader::Run, &row), None);
    }

    #[test]
    fn only_data_that_a_running_container_lacks_is_lost() {
        let project = Project::typical(0);
        let row = row_in("/app/rows");
        let history = history_with(&row);

        assert_eq!(history.lost_data(&project, &[WEB], &BTreeSet::new()), Some(&row));
        assert_eq!(history.lost_data(&project, &[], &BTreeSet::new()), None);
        assert_eq!(history.lost_data(&project, &[WEB], &BTreeSet::from([row])), None);
    }
}
