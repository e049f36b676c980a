//! The secrets and configs of a process: files in a folder that its task has in memory. A file with
//! an absolute target stays there, too, and only a link to it is on the host's disk.

use std::{
    fmt::Display,
    fs, io,
    os::unix::fs::symlink,
    path::{Component, Path, PathBuf},
    time::Duration,
};

use actors_agent::agent::traits::{ExecutorError, Payloads};
use node_os::trusted_path::{MissingPath, OpenPath};
use node_shim::ProcessSpec;
use node_task_inputs::{
    payload_files::{self, FolderAccess, TaskPayloads},
    payloads::{PayloadFile, find_payload_files},
};
use protocol::wire;
use tokio::time::{sleep, timeout};

use super::{
    Config,
    cgroup_hierarchies::CgroupHierarchies,
    description::describe,
    refused, unable,
    unsupported_spec::{UnsupportedSpec, is_name},
};

/// How long a shim may exceed the grace period before it is killed.
pub(super) const HANG: Duration = Duration::from_secs(10);

/// The folders of files without an absolute target.
const SECRETS: &str = "secrets";
const CONFIGS: &str = "configs";

/// The variables that contain the paths of these folders.
const VARIABLES: [(&str, &str); 2] =
    [("SWARM_SECRETS_DIR", SECRETS), ("SWARM_CONFIGS_DIR", CONFIGS)];

/// The time between two looks at a target that another task still has.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// Adds the paths of the secrets and configs to the instructions of a task. Their content stays out
/// of the instructions, which are on a disk.
pub(super) fn add_payloads(
    process: &mut ProcessSpec,
    task: &wire::Task,
    parent: &Path,
) -> Result<(), UnsupportedSpec> {
    let folder = parent.join(&task.id);
    let files = task_files(task, &folder)?;
    if files.is_empty() {
        return Ok(());
    }
    for path in files.iter().map(|file| Path::new(&file.target)).chain([&*folder]) {
        if let Some(mount) = process.mounts.iter().find(|mount| path.starts_with(&mount.target)) {
            let (volume, path) = (mount.target.clone(), path.display().to_string());
            return Err(UnsupportedSpec::HiddenPayload { volume, path });
        }
    }
    for (variable, name) in VARIABLES {
        if files.iter().any(|file| file.path.starts_with(name)) {
            process.environment.push(format!("{variable}={}", folder.join(name).display()));
        }
    }
    process.payload_links = linked(&files, &folder).map(|file| file.target.clone()).collect();
    process.payload_folder = folder.to_string_lossy().into_owned();
    Ok(())
}

/// Writes the files of a task that has yet to start, unless they exist.
pub(super) fn write(
    process: &ProcessSpec,
    task: &wire::Task,
    payloads: &Payloads,
    config: &Config,
) -> Result<(), ExecutorError> {
    let folder = Path::new(&process.payload_folder);
    // Without secrets and configs, the path is empty.
    let Some(parent) = folder.parent() else { return Ok(()) };
    let files = task_files(task, folder).map_err(|error| refused(&error))?;
    // Templates cannot insert the control groups of the node.
    let node = describe(config, &CgroupHierarchies::default()).map_err(|error| unable(&error))?;
    TaskPayloads { task, node: &node, payloads }.write(
        parent,
        &task.id,
        FolderAccess::TaskUsers,
        &files,
    )
}

/// Creates the links to the files of a task that starts. While it is prepared, the task that it
/// replaces can still have the same links. On a node that was down, that one stops only now, and
/// the new one waits as long as that may take.
pub(super) async fn create_links(
    process: &ProcessSpec,
    task: &wire::Task,
) -> Result<(), ExecutorError> {
    if process.payload_links.is_empty() {
        return Ok(());
    }
    let folder = Path::new(&process.payload_folder);
    let files = task_files(task, folder).map_err(|error| refused(&error))?;
    let stopped = async {
        let is_used = |file: &PayloadFile| {
            foreign_link(file.target.as_ref(), folder).is_some_and(|found| found.exists())
        };
        while linked(&files, folder).any(is_used) {
            sleep(LOOK_INTERVAL).await;
        }
    };
    let stops_within = Duration::from_millis(process.grace_period_ms).saturating_add(HANG);
    timeout(stops_within, stopped).await.ok();
    linked(&files, folder).try_for_each(|file| create_link(file, folder))
}

/// Deletes the files of a task that has ended, and the links to them.
pub(super) fn delete(process: &ProcessSpec) -> Result<(), ExecutorError> {
    let folder = Path::new(&process.payload_folder);
    let Some(parent) = folder.parent() else { return Ok(()) };
    payload_files::remove(parent, &process.task_id)?;
    process.payload_links.iter().try_for_each(|target| {
        // What another program has put in the place of a link, or of its folder, stays.
        let Ok((_folder, link)) = pin_folder(target) else { return Ok(()) };
        if !fs::read_link(&link).is_ok_and(|file| file.starts_with(folder)) {
            return Ok(());
        }
        let deleted = fs::remove_file(link);
        deleted
            .map_err(|error| ExecutorError::Temporary(format!("cannot delete {target}: {error}")))
    })
}

/// Opens the folder of an absolute target. Returns it, and a path of the target that stays in this
/// folder while it is open.
fn pin_folder(target: &str) -> io::Result<(OpenPath, PathBuf)> {
    let target = Path::new(target);
    let folder = OpenPath::open(target.parent().unwrap_or(target), MissingPath::Fail, &[])?;
    let pinned = folder.pinned().join(target.file_name().unwrap_or_default());
    Ok((folder, pinned))
}

/// Returns the files of a task. Those without an absolute target are in `folder` under their names.
fn task_files(task: &wire::Task, folder: &Path) -> Result<Vec<PayloadFile>, UnsupportedSpec> {
    let Some(container) = task.container() else { return Ok(Vec::new()) };
    let [secrets, configs] = [SECRETS, CONFIGS].map(|name| format!("{}/{name}/", folder.display()));
    let mut files = find_payload_files(container, &secrets, &configs)?;
    for file in &mut files {
        let target = Path::new(&file.target);
        if !target.components().all(is_plain) {
            return Err(UnsupportedSpec::Target(file.target.clone()));
        }
        if let Ok(path) = target.strip_prefix(folder) {
            file.path = path.to_owned();
        }
    }
    Ok(files)
}

/// Whether a part of an absolute path leads further down.
fn is_plain(part: Component<'_>) -> bool {
    match part {
        Component::RootDir => true,
        Component::Normal(name) => name.to_str().is_some_and(is_name),
        Component::Prefix(_) | Component::CurDir | Component::ParentDir => false,
    }
}

/// Returns the files whose target is outside the folder of the task.
fn linked<'a>(files: &'a [PayloadFile], folder: &'a Path) -> impl Iterator<Item = &'a PayloadFile> {
    files.iter().filter(move |file| !Path::new(&file.target).starts_with(folder))
}

/// Returns where the target of a file leads if it is the link of another task.
fn foreign_link(target: &Path, folder: &Path) -> Option<PathBuf> {
    let found = fs::read_link(target).ok()?;
    let is_foreign = found.starts_with(folder.parent()?) && !found.starts_with(folder);
    is_foreign.then_some(found)
}

/// Creates the link to a file. It only replaces the link of a task whose files are gone.
fn create_link(file: &PayloadFile, folder: &Path) -> Result<(), ExecutorError> {
    let (target, source) = (&file.target, folder.join(&file.path));
    let failed = |reason: &dyn Display| {
        ExecutorError::Failed(format!("cannot create {target} for a secret or config: {reason}"))
    };
    let (_folder, link) = pin_folder(target).map_err(|error| failed(&error))?;
    if foreign_link(&link, folder).is_some_and(|found| !found.exists()) {
        // If that fails, so does the creation.
        fs::remove_file(&link).ok();
    }
    let Err(error) = symlink(&source, &link) else { return Ok(()) };
    if fs::read_link(&link).is_ok_and(|found| found == source) {
        // The start was interrupted.
        return Ok(());
    }
    if error.kind() == io::ErrorKind::AlreadyExists {
        return Err(failed(&"it exists already. Remove it, or choose another target"));
    }
    Err(failed(&error))
}

#[cfg(test)]
mod tests {
    use protocol::wire::task_spec::Runtime;
    use std::os::unix::fs::PermissionsExt;

    use protocol::wire::{config_reference, secret_reference};

    use super::*;

    fn file(name: &str) -> wire::FileTarget {
        wire::FileTarget { name: name.into(), mode: 0o444, ..Default::default() }
    }

    fn secret(name: &str) -> wire::SecretReference {
        let target = Some(secret_reference::Target::File(file(name)));
        wire::SecretReference { target, ..Default::default() }
    }

    fn config(name: &str) -> wire::ConfigReference {
        let target = Some(config_reference::Target::File(file(name)));
        wire::ConfigReference { target, ..Default::default() }
    }

    fn task(container: wire::ContainerSpec) -> wire::Task {
        let runtime = Some(Runtime::Container(container));
        let spec = Some(wire::TaskSpec { runtime, ..Default::default() });
        wire::Task { id: "t".into(), spec, ..Default::default() }
    }

    fn add(container: &wire::ContainerSpec) -> Result<ProcessSpec, UnsupportedSpec> {
        let mut process = ProcessSpec::default();
        add_payloads(&mut process, &task(container.clone()), Path::new("/run/x"))?;
        Ok(process)
    }

    #[test]
    fn instructions_contain_the_paths_of_secrets_and_configs() {
        assert_eq!(add(&wire::ContainerSpec::default()).unwrap().payload_folder, "");
        let secrets = vec![secret("tls/key"), secret("/etc/key")];
        let mut container = wire::ContainerSpec { secrets, ..Default::default() };
        let found = add(&container).unwrap();
        assert_eq!(found.payload_folder, "/run/x/t");
        assert_eq!(found.payload_links, ["/etc/key"]);
        assert_eq!(found.environment, ["SWARM_SECRETS_DIR=/run/x/t/secrets"]);
        container.configs = vec![config("site.conf")];
        let found = add(&container).unwrap();
        let configs = "SWARM_CONFIGS_DIR=/run/x/t/configs";
        assert_eq!(found.environment, ["SWARM_SECRETS_DIR=/run/x/t/secrets", configs]);
        let files = task_files(&task(container), Path::new("/run/x/t")).unwrap();
        let paths: Vec<_> = files.iter().map(|file| file.path.to_str().unwrap()).collect();
        assert_eq!(paths, ["secrets/tls/key", "1", "configs/site.conf"]);
    }

    #[tokio::test(start_paused = true)]
    async fn target_of_a_task_that_goes_on_is_not_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let (target, parent) = (folder.path().join("key"), folder.path().join("tasks"));
        let other = parent.join("other/0");
        fs::create_dir_all(parent.join("other")).unwrap();
        fs::write(&other, "").unwrap();
        symlink(&other, &target).unwrap();
        let secrets = vec![secret(target.to_str().unwrap())];
        let task = task(wire::ContainerSpec { secrets, ..Default::default() });
        let mut process = ProcessSpec::default();
        add_payloads(&mut process, &task, &parent).unwrap();
        let refused = create_links(&process, &task).await.unwrap_err().to_string();
        assert!(refused.ends_with("Remove it, or choose another target"), "{refused}");
        assert_eq!(fs::read_link(target).unwrap(), other);
    }

    #[tokio::test]
    async fn link_of_a_task_does_not_move_a_target() {
        let top = tempfile::tempdir().unwrap();
        let [shared, outside, parent] =
            ["shared", "outside", "tasks"].map(|at| top.path().join(at));
        fs::create_dir(&outside).unwrap();
        fs::create_dir(&shared).unwrap();
        fs::set_permissions(&shared, fs::Permissions::from_mode(0o777)).unwrap();
        symlink(&outside, shared.join("link")).unwrap();
        let secrets = vec![secret(shared.join("link/key").to_str().unwrap())];
        let task = task(wire::ContainerSpec { secrets, ..Default::default() });
        let mut process = ProcessSpec { task_id: "t".into(), ..Default::default() };
        add_payloads(&mut process, &task, &parent).unwrap();
        let refused = create_links(&process, &task).await.unwrap_err().to_string();
        assert!(refused.contains("link is a symbolic link in a place that a task"), "{refused}");
        // This fails if the name is taken.
        symlink(parent.join("t/0"), outside.join("key")).unwrap();
        delete(&process).unwrap();
        assert!(outside.join("key").is_symlink());
    }

    #[test]
    fn targets_cannot_leave_their_folder() {
        for (name, target) in [
            ("../key", "/run/x/t/secrets/../key"),
            ("/etc/../key", "/etc/../key"),
            ("a\0b", "/run/x/t/secrets/a\0b"),
        ] {
            let secrets = vec![secret(name)];
            let refused = add(&wire::ContainerSpec { secrets, ..Default::default() });
            assert_eq!(refused, Err(UnsupportedSpec::Target(target.to_owned())));
        }
    }

    #[test]
    fn volume_must_not_hide_a_secret() {
        for (target, volume, hidden) in [
            ("/data/key", "/data/", Some("/data/key")),
            ("/data2/key", "/data", None),
            ("key", "/run", Some("/run/x/t/secrets/key")),
            ("/etc/key", "/run", Some("/run/x/t")),
        ] {
            let mount = node_shim::VolumeMount { target: volume.into(), ..Default::default() };
            let mut process = ProcessSpec { mounts: vec![mount], ..Default::default() };
            let secrets = vec![secret(target)];
            let task = task(wire::ContainerSpec { secrets, ..Default::default() });
            let expected = hidden.map(|path| UnsupportedSpec::HiddenPayload {
                volume: volume.into(),
                path: path.into(),
            });
            assert_eq!(add_payloads(&mut process, &task, Path::new("/run/x")).err(), expected);
        }
    }
}
