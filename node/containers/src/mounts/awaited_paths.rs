//! The paths that a restored manager lacks, and that its backup has. No task may create one, not even a reader or a
//! job, because a database would then start in the empty folder.

use std::{collections::BTreeSet, fs, io, path::Path};

use node_os::atomic_file::{MODE_PRIVATE, write_durable};

/// The name of the record in its folder.
const FILE: &str = "awaited-paths.json";

/// Has all tasks wait that mount these paths, or anything inside them. `folder` is that of the agent's state.
pub fn store(paths: &BTreeSet<String>, folder: &Path) -> io::Result<()> {
    write_durable(folder, FILE, &serde_json::to_vec(paths)?, MODE_PRIVATE)
}

/// Returns the missing path that contains a source. A path that has arrived is forgotten.
pub(crate) fn find(source: &str, folder: &Path) -> Option<String> {
    let mut paths: BTreeSet<String> =
        serde_json::from_slice(&fs::read(folder.join(FILE)).ok()?).ok()?;
    let awaited = paths.iter().find(|path| Path::new(source).starts_with(path))?.clone();
    if !Path::new(&awaited).exists() {
        return Some(awaited);
    }

    // After a failure, the next task tries again.
    paths.remove(&awaited);
    store(&paths, folder).ok();
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_is_awaited_only_until_it_has_arrived() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("pg").display().to_string();
        store(&[path.clone()].into(), folder.path()).unwrap();
        assert_eq!(find(&format!("{path}/log"), folder.path()), Some(path.clone()));

        fs::create_dir(&path).unwrap();
        assert_eq!(find(&path, folder.path()), None);

        fs::remove_dir(&path).unwrap();
        assert_eq!(find(&path, folder.path()), None);
    }
}
