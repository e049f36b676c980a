//! Lets a move or a restore pass on from which image a sent folder has its files. The receiving node can then tell them
//! from the files of tasks.

use std::{fs, io, path::Path};

use protocol::{local_volume::DOCKER, sent_folder::IMAGE_FILE, swarm::LocalVolume};

/// Returns the image of a listed volume. It is empty for most volumes.
pub(super) fn read(volume: &LocalVolume) -> String {
    if volume.executor != DOCKER {
        return String::new();
    }
    fs::read_to_string(Path::new(&volume.path).with_file_name(IMAGE_FILE)).unwrap_or_default()
}

/// Records the image of the content that the directory `data` is about to get.
pub(super) fn write(received: &LocalVolume, data: &Path) -> io::Result<()> {
    let file = data.with_file_name(IMAGE_FILE);

    let has_nothing_to_record = received.sent_image.is_empty() && !file.exists();
    if received.executor != DOCKER || has_nothing_to_record {
        return Ok(());
    }
    fs::write(file, &received.sent_image)
}
