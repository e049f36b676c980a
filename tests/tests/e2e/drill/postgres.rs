//! Uses the files of Debian's PostgreSQL to make an image and to read dumps.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use tempfile::NamedTempFile;

use super::{ledger::Rows, project::FILES};
use crate::docker_engine::Engine;

/// Its registry is a closed port of each test host, so that no engine looks for a public one.
pub(crate) const IMAGE: &str = "127.0.0.1:1/drill-postgres:1";

/// The instructions for `docker import`. Like the official image, it declares a volume for its data.
pub(crate) const IMAGE_CHANGES: &str = "VOLUME /data\nUSER postgres\nCMD [\"database.sh\"]";

/// Returns the folder of the newest installed server.
fn installation() -> PathBuf {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let folders = versions.map(|version| version.path());
    let newest = folders.filter(|folder| folder.join("bin/postgres").exists()).max();
    newest.expect("Debian's package postgresql is installed")
}

/// Writes the file system of the image to an archive.
pub(crate) fn pack_image(archive: &Path) {
    let packed = Command::new(format!("{FILES}/pack.sh")).arg(archive).arg(installation()).status();
    assert!(packed.expect("the script starts").success(), "the image is packed");
}

/// Gives each engine the image.
pub(super) fn import_image(engines: &[Engine]) {
    let file = NamedTempFile::new().expect("a temporary file");
    pack_image(file.path());

    let archive = file.path().to_str().expect("a path in UTF-8");
    for engine in engines {
        engine.try_words(&["import", "--change", IMAGE_CHANGES, archive, IMAGE]).expect("an image");
    }
}

/// Returns the client's rows in the output of `pg_dump -Fc`. All tables are unpacked, so that
/// damage in any of them is an error.
pub(super) fn rows_in_dump(dump: &Path) -> Result<Rows, String> {
    let mut command = Command::new(installation().join("bin/pg_restore"));
    let output = command.arg("--file=-").arg(dump).output().expect("pg_restore starts");
    if !output.status.success() {
        let error = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{} ({})", error.trim(), output.status));
    }

    let script = String::from_utf8_lossy(&output.stdout);
    let table = script.lines().skip_while(|line| !line.starts_with("COPY public.entries"));
    Ok(table.skip(1).map_while(|row| row.parse().ok()).collect())
}
