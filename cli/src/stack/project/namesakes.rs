//! Remembers from which folder this user has deployed each project. A project is named after its folder by default, so
//! two folders can be one project, and a renamed folder becomes another one.

use std::{
    fs,
    path::{Path, PathBuf},
};

use compose::Stack;

use crate::{text, user_state};

/// Warns if this user has last deployed a running project from another folder that has its name, and that still exists.
pub(super) fn warn(stack: &Stack) {
    let Some(folder) = &stack.project_folder else { return };
    let Some(earlier) = last_folder(&stack.name) else { return };

    let is_named_after = |folder: &Path| folder.ends_with(&stack.name);
    let is_other = earlier.exists() && folder.canonicalize().is_ok_and(|real| real != earlier);
    if is_other && is_named_after(folder) && is_named_after(&earlier) {
        text::warn_line(format!(
            "the project {} was last deployed from {}, and this deployment replaces it and takes \
             over its volumes: if they are two projects, give this one another name with `name:` \
             or -p, and run `up` there again",
            stack.name,
            earlier.display()
        ));
    }
}

/// Records the folder of a project. A failure costs only the warning.
pub(super) fn remember(stack: &Stack) -> Option<()> {
    let folder = stack.project_folder.as_ref()?.canonicalize().ok()?;
    let record = record_of(&stack.name)?;

    fs::create_dir_all(record.parent()?).ok()?;
    fs::write(record, folder.to_str()?).ok()
}

/// Whether the folder from which this user has last deployed a project no longer exists.
pub(super) fn has_lost_its_folder(project: &str) -> bool {
    last_folder(project).is_some_and(|folder| !folder.exists())
}

fn last_folder(project: &str) -> Option<PathBuf> {
    fs::read_to_string(record_of(project)?).ok().map(PathBuf::from)
}

fn record_of(project: &str) -> Option<PathBuf> {
    // The name can come from a label in the cluster.
    let name = Some(project).filter(|name| protocol::local_volume::is_name(name))?;
    Some(user_state::folder()?.join("folders").join(name))
}
