//! Decides whether a path of `--volume` means the data in a volume of the project, or the files of this machine.

use std::{collections::BTreeMap, path::Path};

use compose::lacks_files;
use protocol::{swarm::MountPlace, wire::Mount};
use rollout::plan::run_data::{PROJECT_FOLDER, RecordedSource, is_settings_file};

/// Returns a path inside the project `folder` as a part of that folder, if the whole folder is a volume. A path with a link
/// is no such part, because it may lead to other data.
pub(super) fn in_volume_of_project<'p>(
    path: &Path,
    folder: &Path,
    places: &'p BTreeMap<String, MountPlace>,
) -> Option<RecordedSource<'p>> {
    let place = places.get(PROJECT_FOLDER).filter(|place| place.is_volume())?;
    let inner = path.strip_prefix(folder).ok()?;

    let existing = inner.ancestors().find(|outer| folder.join(outer).exists())?;
    let has_link =
        folder.join(existing).canonicalize().ok()? != folder.canonicalize().ok()?.join(existing);
    (!has_link).then(|| RecordedSource { key: PROJECT_FOLDER, place, inner: inner.to_owned() })
}

/// Whether a mount means the local files, although it lies inside the volume with `data`. That holds for a file such as a
/// script, and for a writable folder in the project folder, which is the usual place for results. Only a node can write to
/// its own folders, so on any other machine that folder must be a new one.
pub(super) fn means_local_files(
    mount: &Mount,
    data: &RecordedSource<'_>,
    is_on_node: bool,
) -> bool {
    let path = Path::new(&mount.source);
    let is_inside = !data.inner.as_os_str().is_empty();

    if path.is_file() {
        return is_inside && is_settings_file(&mount.source, data.key);
    }

    let is_for_results = data.key == PROJECT_FOLDER && !mount.readonly;
    let is_new = is_inside && lacks_files(path);
    is_for_results && (is_on_node || is_new)
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink};

    use super::*;

    /// Whether a mount of `name` gets the volume of a project folder with some files and a link.
    fn gets_volume(name: &str, readonly: bool) -> bool {
        gets_volume_from(name, readonly, false)
    }

    fn gets_volume_from(name: &str, readonly: bool, is_on_node: bool) -> bool {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir(folder.path().join("up")).unwrap();
        for file in ["up/photo", "script.sh"] {
            fs::write(folder.path().join(file), "text").unwrap();
        }
        symlink("up", folder.path().join("link")).unwrap();

        let places = BTreeMap::from([(PROJECT_FOLDER.to_owned(), MountPlace::default())]);
        let path = folder.path().join(name);
        let mount = Mount { source: path.display().to_string(), readonly, ..Default::default() };
        let data = in_volume_of_project(&path, folder.path(), &places);
        data.is_some_and(|data| !means_local_files(&mount, &data, is_on_node))
    }

    #[test]
    fn folders_and_data_files_of_the_project_folder_come_from_its_volume() {
        for name in ["", "up", "up/photo", "missing"] {
            assert!(gets_volume(name, true), "{name}");
        }
        assert!(gets_volume("up", false));
    }

    #[test]
    fn results_stay_on_a_node_also_if_their_folder_has_earlier_ones() {
        for name in ["", "up"] {
            assert!(!gets_volume_from(name, false, true), "{name}");
            assert!(gets_volume_from(name, true, true), "{name}");
        }
    }

    #[test]
    fn scripts_links_and_new_folders_for_results_do_not() {
        for name in ["script.sh", "link/photo", "missing"] {
            assert!(!gets_volume(name, false), "{name}");
        }
    }
}
