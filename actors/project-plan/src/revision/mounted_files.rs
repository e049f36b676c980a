//! Finds the tasks that have started before a file with their settings was edited. Their programs have read the old
//! text, and after most editors their containers even keep the old file.
//!
//! Times alone cannot tell, because copying a project renews them all. So the leader records each checksum with the time
//! of its edit. That stays true whether or not the deployment succeeds.

use std::collections::BTreeMap;

use protocol::{
    finding::{Finding, FindingCode},
    objects::unix_nanos,
    remedy,
    swarm::{MountedFile, MountedFiles, ProjectFacts},
};
use rollout::{object::task::is_wanted, plan::ClusterFacts};

/// The recorded time of a file that is not known to have had another content.
const NEVER_EDITED: i64 = 0;

/// Returns the new record of the single files that services mount, such as `./nginx.conf`, each with its checksum and
/// the time of its last edit. A later step replaces the tasks that are older than that time.
///
/// The record has each file that the client reports. A deployed service for which the client reports none keeps its
/// recorded files. Adds a warning for a file that was not recorded before and is newer than a task that mounts it.
pub(super) fn updated_record(
    facts: &ProjectFacts,
    cluster: &ClusterFacts<'_>,
    findings: &mut Vec<Finding>,
) -> MountedFiles {
    let earlier = cluster.mounted_files.files.iter();
    let recorded =
        BTreeMap::from_iter(earlier.clone().map(|file| ((&file.service, &file.target), file)));

    // A client on another machine cannot see the files and reports none, which must not erase their record.
    let is_reported =
        |name: &str| facts.services.get(name).is_some_and(|service| !service.files.is_empty());
    let kept = earlier
        .filter(|file| cluster.running.contains_key(&file.service) && !is_reported(&file.service));
    let mut files = Vec::from_iter(kept.cloned());

    for (service, reported) in &facts.services {
        for file in &reported.files {
            let mut file = MountedFile { service: service.clone(), ..file.clone() };

            file.changed_unix_nanos = match recorded.get(&(service, &file.target)) {
                Some(known) if known.checksum == file.checksum => known.changed_unix_nanos,
                // The content has changed. The time is capped at the present: with a time in the future, even new
                // tasks would be older than the edit, and every deployment would replace them again.
                Some(_) => file.changed_unix_nanos.min(cluster.unix_nanos),
                // Without an earlier checksum, a recent time may come from a mere copy. So warn, but replace no task.
                None => {
                    findings.extend(possible_edit(&file, cluster));
                    NEVER_EDITED
                }
            };
            files.push(file);
        }
    }

    MountedFiles { files }
}

/// Whether a task of its service is older than the content of a file.
pub(super) fn has_older_task(file: &MountedFile, cluster: &ClusterFacts<'_>) -> bool {
    let wanted = cluster.tasks_of(&file.service).iter().filter(|task| is_wanted(task));
    let mut creations = wanted.filter_map(|task| task.meta?.created_at);

    creations.any(|created| unix_nanos(&created) < file.changed_unix_nanos)
}

/// Warns of a mounted file without a record, as after an upgrade, that has changed since a task began.
fn possible_edit(file: &MountedFile, cluster: &ClusterFacts<'_>) -> Option<Finding> {
    let MountedFile { service, target, .. } = file;
    let is_mounted = cluster.deployed_spec(service)?.task.as_ref()?.has_mount_at(target);
    if !is_mounted || !has_older_task(file, cluster) {
        return None;
    }

    let statement = format!("the file at {target} is newer than its task");
    let remedy = format!("if you have edited it, run {}", remedy::restart(service));
    Some(FindingCode::FileMaybeEdited.of_service(service, statement).with_remedy(remedy))
}
