//! Finds the services whose mounted files were edited since the last `up` on this machine. Their programs have read the
//! old text, and after most editors their containers even keep the old file.
//!
//! Times cannot tell, because copying a project renews them all. The checksums stay on this machine: in a spec, viewers
//! could test guesses of a short file against them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    os::unix::fs::{DirBuilderExt, MetadataExt},
    path::{Path, PathBuf},
};

use compose::Stack;
use protocol::wire::{Mount, ServiceSpec, Task};
use ring::digest::{SHA256, digest};
use rollout::mounts::{MountPlan, bind_mounts};
use swarm_client::object::task::{is_wanted, service_name};

use crate::user_state;

/// Larger files are taken to be data.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The folder with the scripts that the images of databases run only for new data.
pub(super) const INIT_SCRIPTS: &str = "/docker-entrypoint-initdb.d";

/// How the names of settings end that programs often save themselves.
const STATE_ENDINGS: [&str; 4] = [".ini", ".json", ".txt", ".xml"];

/// The checksum of each file, by the name of its service and then by its target.
type Checksums = BTreeMap<String, BTreeMap<String, Vec<u8>>>;

/// The single files that the services of a project mount from this machine.
#[derive(Default)]
pub(crate) struct MountedFiles {
    /// Where the checksums are kept; `None` if the user has no home folder.
    record: Option<PathBuf>,
    checksums: Checksums,
    /// The names of the services that have a task from before an edit.
    pub(super) edited: BTreeSet<String>,
}

impl MountedFiles {
    /// Reads the files of a project whose mounts are planned, and compares them with those of the last deployment.
    pub(super) fn read(stack: &Stack, plan: &MountPlan, tasks: &[Task]) -> Self {
        let record = user_state::folder().map(|folder| folder.join("mounted").join(&stack.name));
        let saved = record.as_ref().and_then(|path| fs::read(path).ok()).unwrap_or_default();
        let checksums = serde_json::from_slice(&saved).unwrap_or_default();
        let mut files = Self { record, checksums, edited: BTreeSet::new() };

        let specs = stack.services.iter().map(|service| &service.spec);
        for spec in specs.filter(|spec| plan.followed_sources.contains_key(spec.name())) {
            files.compare(spec, stack, tasks);
        }
        files
    }

    fn compare(&mut self, spec: &ServiceSpec, stack: &Stack, tasks: &[Task]) {
        let earlier = self.checksums.remove(spec.name()).unwrap_or_default();
        let own_tasks =
            tasks.iter().filter(|task| is_wanted(task) && service_name(task) == spec.name());

        for mount in bind_mounts(spec).filter(|mount| has_settings(mount, stack)) {
            let Some((checksum, changed_at)) = read_file(Path::new(&mount.source)) else {
                continue;
            };

            let differs = earlier.get(&mount.target).is_some_and(|old| *old != checksum);
            let mut creations = own_tasks.clone().filter_map(|task| task.meta?.created_at);
            if differs && creations.any(|created| created.seconds <= changed_at) {
                self.edited.insert(spec.name().to_owned());
            }

            let of_service = self.checksums.entry(spec.name().to_owned()).or_default();
            of_service.insert(mount.target.clone(), checksum);
        }
    }

    /// Records the files after their deployment. Without a record, the next `up` only notices no edit.
    pub(crate) fn save(&self) {
        let Some(path) = self.record.as_ref().filter(|_| !self.checksums.is_empty()) else {
            return;
        };

        let text = serde_json::to_vec(&self.checksums).expect("the keys are texts");
        let folder = path.parent().expect("it is in the folder of all records");
        let private_folder = fs::DirBuilder::new().recursive(true).mode(0o700).create(folder);
        private_folder.and_then(|()| fs::write(path, text)).ok();
    }
}

/// Whether a mount has settings: its program reads it at each start, and no task of the project changes it.
fn has_settings(mount: &Mount, stack: &Stack) -> bool {
    let mut all_mounts = stack.services.iter().flat_map(|service| bind_mounts(&service.spec));
    let is_written = all_mounts.any(|other| other.source == mount.source && may_be_written(other));

    !is_written && !mount.target.starts_with(INIT_SCRIPTS)
}

fn may_be_written(mount: &Mount) -> bool {
    let may_hold_state = STATE_ENDINGS.iter().any(|ending| mount.target.ends_with(ending));
    !mount.readonly && (may_hold_state || !mount.is_named_like_configuration())
}

/// Returns the checksum of a small file, and the second of its last change.
fn read_file(path: &Path) -> Option<(Vec<u8>, i64)> {
    let facts = fs::metadata(path).ok()?;
    let is_of_system = protocol::local_volume::is_system_path(path.to_str()?);
    if !facts.is_file() || facts.len() > FILE_BYTES_MAX || is_of_system {
        return None;
    }

    let checksum = digest(&SHA256, &fs::read(path).ok()?);
    Some((checksum.as_ref().to_vec(), facts.ctime()))
}
