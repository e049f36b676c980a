//! The secrets and configs of a task as files, in a folder of the task. They exist only in memory,
//! so a reboot deletes them.

use std::{
    fs::{self, DirBuilder, OpenOptions, Permissions},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown},
    path::{Path, PathBuf},
};

use actors_agent::agent::traits::{ExecutorError, Payloads};
use bytes::Bytes;
use nix::{
    sys::statfs::{TMPFS_MAGIC, statfs},
    unistd::geteuid,
};
use protocol::{
    template::{Context, Expansion, InvalidPayload, PayloadValues},
    wire::{self, task_spec::Runtime},
};

use super::payloads::{PayloadFile, PayloadReference};

/// The secrets and configs of one task.
pub struct TaskPayloads<'a> {
    pub task: &'a wire::Task,
    /// The node that runs the task.
    pub node: &'a wire::NodeDescription,
    pub payloads: &'a Payloads,
}

/// Who can pass through the folder that contains the folders of all tasks.
#[derive(Clone, Copy, Debug)]
pub enum FolderAccess {
    /// Only the daemon.
    Daemon,
    /// Also the users of the tasks, each on the way to the folder of its task.
    TaskUsers,
}

/// Removes the files of a task. `parent` contains one folder per task.
pub fn remove(parent: &Path, task_id: &str) -> Result<(), ExecutorError> {
    let folder = parent.join(task_id);
    let removed = remove_folder(&folder).and_then(|()| remove_folder(&unfinished(&folder)));
    removed.map_err(|error| unwritable(parent, &error))
}

impl TaskPayloads<'_> {
    /// Writes the files into the folder `name` in `parent`. If they exist, it does nothing, and no payload needs to have
    /// arrived.
    pub fn write(
        &self,
        parent: &Path,
        name: &str,
        access: FolderAccess,
        files: &[PayloadFile],
    ) -> Result<(), ExecutorError> {
        let folder = parent.join(name);
        if files.is_empty() || folder.exists() {
            return Ok(());
        }
        let contents = self.contents(files.iter().map(|file| &file.reference))?;
        create_parent(parent, access)?;
        create(&folder, files, &contents).map_err(|error| {
            remove_folder(&unfinished(&folder)).ok();
            unwritable(parent, &error)
        })
    }

    /// Returns the content of each file. Their templates get what those of the spec have left of the
    /// task's budget.
    fn contents<'a>(
        &self,
        references: impl Iterator<Item = &'a PayloadReference>,
    ) -> Result<Vec<Bytes>, ExecutorError> {
        let mut expansion = Expansion::new(&Context::of_task(self.task, self.node));
        let mut values = PayloadValues::default();
        if let Some(Runtime::Container(container)) =
            self.task.spec.as_ref().and_then(|spec| spec.runtime.as_ref())
        {
            values = PayloadValues::of_container(
                container,
                |one| self.secret(&one.secret_id, &one.secret_name).map(|spec| spec.data),
                |one| self.config(&one.config_id, &one.config_name).map(|spec| spec.data),
            )?;
            let expanded = expansion.container(container);
            expanded.map_err(|error| ExecutorError::Failed(error.to_string()))?;
        }
        references.map(|reference| self.content(reference, &mut expansion, &values)).collect()
    }

    fn content(
        &self,
        reference: &PayloadReference,
        expansion: &mut Expansion,
        values: &PayloadValues,
    ) -> Result<Bytes, ExecutorError> {
        let (kind, id, data, templating) = match reference {
            PayloadReference::Secret { id, name } => {
                let spec = self.secret(id, name)?;
                ("secret", id, spec.data, spec.templating)
            }
            PayloadReference::Config { id, name } => {
                let spec = self.config(id, name)?;
                ("config", id, spec.data, spec.templating)
            }
        };
        expansion.payload(&data, templating.as_ref(), values).map_err(|error| {
            ExecutorError::Failed(if error == InvalidPayload::TooLarge {
                error.to_string()
            } else {
                format!("failed to expand templated {kind} {id}: {error}")
            })
        })
    }

    fn secret(&self, id: &str, name: &str) -> Result<wire::SecretSpec, ExecutorError> {
        let secret = self.payloads.secret(&self.task.id, id).and_then(|secret| secret.spec);
        secret.ok_or_else(|| self.missing("secret", name))
    }

    fn config(&self, id: &str, name: &str) -> Result<wire::ConfigSpec, ExecutorError> {
        let config = self.payloads.config(id).and_then(|config| config.spec);
        config.ok_or_else(|| self.missing("config", name))
    }

    fn missing(&self, kind: &str, name: &str) -> ExecutorError {
        if self.payloads.is_complete() {
            return ExecutorError::Failed(format!("{kind} {name} not found"));
        }
        ExecutorError::Temporary(format!("{kind} {name} has not arrived from a manager yet"))
    }
}

/// Removes the files of unknown tasks.
pub fn remove_unknown(parent: &Path, is_known: impl Fn(&str) -> bool) -> Result<(), ExecutorError> {
    let remove_all = || -> io::Result<()> {
        let entries = match fs::read_dir(parent) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            entries => entries?,
        };
        for entry in entries {
            let entry = entry?;
            if !entry.file_name().to_str().is_some_and(&is_known) {
                remove_folder(&entry.path())?;
            }
        }
        Ok(())
    };
    remove_all().map_err(|error| unwritable(parent, &error))
}

/// Writes all files or none, because the daemon can be killed at any time.
fn create(folder: &Path, files: &[PayloadFile], contents: &[Bytes]) -> io::Result<()> {
    let unfinished = unfinished(folder);
    remove_folder(&unfinished)?;
    DirBuilder::new().mode(0o700).create(&unfinished)?;
    for (PayloadFile { path, uid, gid, mode, .. }, content) in files.iter().zip(contents) {
        let path = unfinished.join(path);
        create_folders(&unfinished, &path)?;
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
        file.write_all(content)?;
        // Without root rights, the files of the daemon's own user are those of root.
        if geteuid().is_root() || (*uid, *gid) != (0, 0) {
            fchown(&file, Some(*uid), Some(*gid))?;
        }
        file.set_permissions(Permissions::from_mode(*mode))?;
    }
    fs::rename(unfinished, folder)
}

/// Where the folder of a task is until it is complete.
fn unfinished(folder: &Path) -> PathBuf {
    folder.with_added_extension("new")
}

/// Creates the folders between that of the task, which keeps other users out, and a file.
fn create_folders(of_task: &Path, file: &Path) -> io::Result<()> {
    let between = file.ancestors().skip(1).take_while(|folder| *folder != of_task);
    let missing: Vec<_> = between.filter(|folder| !folder.exists()).collect();
    for folder in missing.into_iter().rev() {
        fs::create_dir(folder)?;
        // The umask of the daemon does not matter to the task.
        fs::set_permissions(folder, Permissions::from_mode(0o755))?;
    }
    Ok(())
}

/// Creates the folder for the files of all tasks, and checks that it keeps them secret.
fn create_parent(parent: &Path, access: FolderAccess) -> Result<(), ExecutorError> {
    let mode = match access {
        FolderAccess::Daemon => 0o700,
        FolderAccess::TaskUsers => 0o711,
    };
    let create = || -> io::Result<_> {
        DirBuilder::new().recursive(true).mode(mode).create(parent)?;
        Ok((statfs(parent)?.filesystem_type(), fs::metadata(parent)?))
    };
    let (file_system, found) = create().map_err(|error| unwritable(parent, &error))?;
    let refused = |reason: &str| {
        let folder = parent.display();
        Err(ExecutorError::Failed(format!("cannot keep secrets and configs in {folder}: {reason}")))
    };
    if file_system != TMPFS_MAGIC {
        return refused("it is on a disk. Mount a tmpfs there");
    }
    if found.uid() != geteuid().as_raw() {
        return refused("it belongs to another user. Remove it");
    }
    if found.mode() & 0o777 & !mode != 0 {
        return refused(&format!("other users have access to it. Set its mode to {mode:04o}"));
    }
    // The umask of the daemon may have taken rights away.
    let permitted = fs::set_permissions(parent, Permissions::from_mode(mode));
    permitted.map_err(|error| unwritable(parent, &error))
}

fn remove_folder(folder: &Path) -> io::Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// A full file system can have space later, but neither rights nor two files with one path change.
fn unwritable(folder: &Path, error: &io::Error) -> ExecutorError {
    let text = format!("cannot write secrets and configs to {}: {error}", folder.display());
    let is_permanent = matches!(
        error.kind(),
        io::ErrorKind::PermissionDenied
            | io::ErrorKind::AlreadyExists
            | io::ErrorKind::NotADirectory
    );
    if is_permanent { ExecutorError::Failed(text) } else { ExecutorError::Temporary(text) }
}

#[cfg(test)]
mod tests {
    use protocol::wire::assignment::Item;

    use super::*;

    #[test]
    fn removed_secret_fails_the_task_once_all_others_have_arrived() {
        let (task, node) = (wire::Task::default(), wire::NodeDescription::default());
        let payloads = Payloads::default();
        let of_task = TaskPayloads { task: &task, node: &node, payloads: &payloads };
        let reference = PayloadReference::Secret { id: "s".to_owned(), name: "key".to_owned() };
        let early = "secret key has not arrived from a manager yet".to_owned();
        assert_eq!(
            of_task.contents([&reference].into_iter()),
            Err(ExecutorError::Temporary(early))
        );
        payloads.apply(&wire::AssignmentsMessage::default());
        let late = "secret key not found".to_owned();
        assert_eq!(of_task.contents([&reference].into_iter()), Err(ExecutorError::Failed(late)));
    }

    /// Returns why a task cannot have a secret as that many files.
    fn refusal(data: Vec<u8>, is_template: bool, files: usize) -> String {
        let golang = wire::Driver { name: "golang".to_owned(), ..Default::default() };
        let (data, templating) = (data.into(), is_template.then_some(golang));
        let spec = Some(wire::SecretSpec { data, templating, ..Default::default() });
        let item = Item::Secret(wire::Secret { id: "s".to_owned(), spec, ..Default::default() });
        let assignment = Some(wire::Assignment { item: Some(item) });
        let changes = vec![wire::AssignmentChange { assignment, ..Default::default() }];
        let payloads = Payloads::default();
        payloads.apply(&wire::AssignmentsMessage { changes, ..Default::default() });
        let (task, node) = (wire::Task::default(), wire::NodeDescription::default());
        let payloads = TaskPayloads { task: &task, node: &node, payloads: &payloads };
        let reference = PayloadReference::Secret { id: "s".to_owned(), name: "key".to_owned() };
        payloads.contents(std::iter::repeat_n(&reference, files)).unwrap_err().to_string()
    }

    #[test]
    fn binary_data_is_no_template() {
        let text = refusal(vec![0xff], true, 1);
        assert!(text.starts_with("failed to expand templated secret s: invalid utf-8"), "{text}");
    }

    #[test]
    fn files_of_a_task_share_their_limits() {
        let text = refusal("{{range 600000}}{{end}}".into(), true, 2);
        assert!(text.contains("more than 1000000 steps together"), "{text}");
        assert_eq!(refusal(vec![0; 500_000], false, 68), InvalidPayload::TooLarge.to_string());
    }
}
