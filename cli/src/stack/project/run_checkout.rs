//! Finds out what the folder of a one-off run is to its project, and keeps a scratch clone from the live data.

use std::path::Path;

use compose::Stack;
use protocol::swarm::{GetStackResponse, ProjectOrigin};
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
    if is_behind_recorded_path(folder, &stored.folder) {
        return CheckoutRole::Next;
    }
    role_of_other_folder(last, pipeline::is_ci())
}

/// Returns what a folder is to a project that was `last` deployed from another one. A CI job counts as the next deployment,
/// unless a person deploys the project from a folder of this machine: the job then more likely runs tests.
fn role_of_other_folder(last: Option<&ProjectOrigin>, is_ci: bool) -> CheckoutRole {
    match last.filter(|last| origin::still_exists(last)) {
        Some(last) if last.is_outside_ci || !is_ci => CheckoutRole::BesideLast(last.folder.clone()),
        Some(_) | None if is_ci => CheckoutRole::Next,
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
    fn ci_job_is_a_clone_only_beside_a_folder_that_a_person_has_deployed() {
        let folder = tempfile::tempdir().unwrap();
        let of_person = ProjectOrigin { is_outside_ci: true, ..origin::of_folder(folder.path()) };
        let of_pipeline = ProjectOrigin { is_outside_ci: false, ..of_person.clone() };
        let role_of_job = |last| role_of_other_folder(Some(last), true);

        assert_eq!(role_of_job(&of_person), CheckoutRole::BesideLast(of_person.folder.clone()));
        assert_eq!(role_of_job(&of_pipeline), CheckoutRole::Next);

        folder.close().unwrap();
        assert_eq!(role_of_job(&of_person), CheckoutRole::Next);
    }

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
