//! Where `swarmctl` keeps what it remembers between commands.

use std::{env, path::PathBuf};

/// Returns the folder, which may not exist yet; `None` if the user has no home folder.
pub(crate) fn folder() -> Option<PathBuf> {
    let variable = |name| env::var_os(name).filter(|path| !path.is_empty()).map(PathBuf::from);
    let state = variable("XDG_STATE_HOME").or_else(|| Some(variable("HOME")?.join(".local/state")));
    Some(state?.join("swarmctl"))
}
