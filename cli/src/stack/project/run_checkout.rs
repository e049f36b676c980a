//! Finds out what the folder of a one-off run is to its project, and keeps a scratch clone from the live data.

use std::path::Path;

use compose::Stack;
use protocol::swarm::GetStackResponse;
use rollout::plan::run_data::{CheckoutRole, writes_of_other_checkout};
use swarm_client::{Client, Error};

use super::{data_facts::LocalData, origin, preparation};
use crate::{
    accept, pipeline,
    stack::options::{DeployOptions, RunWrites},
};

/// Fails if a run could write to data that belongs to another folder of this machine. `stack` has the service of the run,
/// and the dependencies that it uses.
pub(in crate::stack) fn check_run_checkout(
    client: &Client,
    stack: &Stack,
    stored: &GetStackResponse,
    options: &DeployOptions,
) -> Result<(), Error> {
    let Some(folder) = &stack.project_folder else { return Ok(()) };
    let is_disposable = stored.data.as_ref().is_some_and(|record| record.is_disposable());
    if stored.places.is_empty() || is_disposable {
        return Ok(());
    }

    let local = LocalData::new(client, folder, &stored.places, options);
    let request = preparation::request(stack, &local, stored, options);
    let harms = writes_of_other_checkout(&request, &stored.places, &role_of(folder, stored));

    accept::check(&harms, &options.acceptance.harms.codes)
}

/// Returns the written folders that a run from the folder of `stack` records.
pub(in crate::stack) fn writes_to_record(
    stack: &Stack,
    stored: &GetStackResponse,
    options: &DeployOptions,
) -> RunWrites {
    let role = stack.project_folder.as_ref().map(|folder| role_of(folder, stored));
    if role.is_some_and(|role| chooses_places(&role)) {
        RunWrites::clone(&options.written_by_run)
    } else {
        RunWrites::default()
    }
}

/// Whether later deployments use the new data folders of a run. Those of a clone beside the deployed folder hold test
/// data, and are deleted with the clone.
fn chooses_places(role: &CheckoutRole) -> bool {
    !matches!(role, CheckoutRole::BesideLast(_))
}

/// Returns what a folder is to the `stored` project.
pub(super) fn role_of(folder: &Path, stored: &GetStackResponse) -> CheckoutRole {
    let last = stored.data.as_ref().and_then(|record| record.origin.as_ref());

    if last.is_some_and(|last| origin::is_last_checkout(folder, last)) {
        return CheckoutRole::Last;
    }
    if pipeline::is_ci() || is_behind_recorded_path(folder, &stored.folder) {
        return CheckoutRole::Next;
    }

    match last {
        Some(last) if origin::still_exists(last) => CheckoutRole::BesideLast(last.folder.clone()),
        Some(_) | None => CheckoutRole::Remote,
    }
}

/// Whether the path from which the project was deployed now leads to a folder, as after the switch of a link to a new release.
fn is_behind_recorded_path(folder: &Path, recorded: &str) -> bool {
    let Ok(target) = Path::new(recorded).canonicalize() else { return false };
    folder.canonicalize().is_ok_and(|folder| folder == target)
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink};

    use super::*;

    #[test]
    fn clone_beside_the_deployed_folder_chooses_no_places() {
        assert!(!chooses_places(&CheckoutRole::BesideLast("/srv/shop".into())));
        assert!(chooses_places(&CheckoutRole::Last));
        assert!(chooses_places(&CheckoutRole::Remote));
    }

    #[test]
    fn only_the_target_of_the_recorded_path_is_the_next_release() {
        let top = tempfile::tempdir().unwrap();
        let names = ["v2", "releases/scratch"];
        for name in names {
            fs::create_dir_all(top.path().join(name)).unwrap();
        }
        let link = top.path().join("live");
        symlink("v2", &link).unwrap();

        let recorded = link.to_str().unwrap();
        let verdicts = names.map(|name| is_behind_recorded_path(&top.path().join(name), recorded));

        assert_eq!(verdicts, [true, false]);
    }
}
