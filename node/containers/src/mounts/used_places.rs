//! Keeps the notes of this node about the places to which projects have written, in one file for each project.

use std::{fs, io, path::Path};

use node_os::atomic_file::{MODE_PRIVATE, sync_folder, write_durable};
use prost::Message;
use protocol::{
    local_volume::is_name,
    swarm::{UsedPlace, UsedPlaces},
};

use super::{folder_places::FolderFacts, superseded_folders::SupersededFolders};

/// The folder of these files in the state folder.
const FOLDER: &str = "used-places";

/// How many projects can have notes. The volumes of further ones are recognised only by their names.
const PROJECTS_MAX: usize = 10_000;

/// Adds notes about a project. Nothing may be awaited meanwhile, because its tasks share the file.
pub(crate) fn note(state_folder: &Path, project: &str, places: Vec<UsedPlace>) -> io::Result<()> {
    if !is_name(project) {
        return Err(io::ErrorKind::InvalidInput.into());
    }

    let folder = state_folder.join(FOLDER);
    if !folder.exists() {
        fs::create_dir_all(&folder)?;
        sync_folder(state_folder)?;
    }
    if !folder.join(project).exists() && folder.read_dir()?.count() >= PROJECTS_MAX {
        return Err(io::Error::other(format!("{PROJECTS_MAX} projects have notes already")));
    }

    let before = load(state_folder, project);
    let mut notes = before.clone();
    for place in places {
        notes.note(place);
    }

    if notes == before {
        return Ok(());
    }
    write_durable(&folder, project, &notes.encode_to_vec(), MODE_PRIVATE)
}

/// Returns the notes about a project, and says in each whether its path has lost its files, or is superseded. Blocks.
pub(crate) fn examine(state_folder: &Path, project: &str) -> Vec<UsedPlace> {
    let mut places = load(state_folder, project).places;
    let marks = SupersededFolders::load(state_folder);

    for place in places.iter_mut().filter(|place| place.is_path()) {
        // A path that cannot be read may have data.
        if let Ok(found) = FolderFacts::of(Path::new(&place.location)) {
            place.is_missing = found.is_none_or(|facts| !facts.has_files);
        }

        for (path, mark) in marks.around(Path::new(&place.location)) {
            place.is_missing |=
                FolderFacts::of(&path).is_ok_and(|found| mark.applies_to(found.as_ref()));
        }
    }
    places
}

/// Returns the places of the last task that a service has had on this node.
pub(crate) fn of_last_task(state_folder: &Path, project: &str, service: &str) -> Vec<UsedPlace> {
    let mut places = load(state_folder, project).places;
    places.retain(|place| place.service == service);

    let last_generation = places.iter().map(|place| place.generation).max();
    places.retain(|place| Some(place.generation) == last_generation);
    places
}

/// Reads the notes about a project. A damaged file counts as empty.
fn load(state_folder: &Path, project: &str) -> UsedPlaces {
    if !is_name(project) {
        return UsedPlaces::default();
    }

    let bytes = fs::read(state_folder.join(FOLDER).join(project)).unwrap_or_default();
    UsedPlaces::decode(&*bytes).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use protocol::swarm::data_use::Kind;

    use super::*;

    #[test]
    fn damaged_notes_count_as_empty_and_are_written_again() {
        let state = tempfile::tempdir().unwrap();
        let place = UsedPlace::at(Kind::Volume, "/data", "shop_data");
        note(state.path(), "shop", vec![place.clone()]).unwrap();

        fs::write(state.path().join(FOLDER).join("shop"), [0xff; 16]).unwrap();
        assert!(examine(state.path(), "shop").is_empty());

        note(state.path(), "shop", vec![place.clone()]).unwrap();
        assert_eq!(examine(state.path(), "shop"), [place]);
    }

    #[test]
    fn noted_folder_counts_as_missing_while_it_has_no_files() {
        let state = tempfile::tempdir().unwrap();
        let data = tempfile::tempdir().unwrap();
        let place = UsedPlace::at(Kind::NodePath, "/data", data.path().to_str().unwrap());
        note(state.path(), "shop", vec![place.clone()]).unwrap();
        assert!(examine(state.path(), "shop")[0].is_missing);

        fs::write(data.path().join("table"), "rows").unwrap();

        assert_eq!(examine(state.path(), "shop"), [place]);
        assert!(examine(state.path(), "blog").is_empty());
    }
}
