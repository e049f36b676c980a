//! The folder of the project `shop`, of which each side has its own.

use std::{fs, path::Path};

use tempfile::TempDir;

use crate::docker_engine::IMAGE;

const COMPOSE_FILE: &str = include_str!("compose.yml");

const EXTRA_SERVICE: &str = "  extra: {<<: *server, image: 'swarm-test:1'}\n";

pub(super) struct ProjectFolder(TempDir);

impl ProjectFolder {
    /// Writes the first version of all files.
    pub(super) fn new() -> Self {
        let folder = Self(TempDir::new().expect("a temporary folder"));
        folder.write("compose.yml", COMPOSE_FILE);
        folder.write(".env", "WORD=0");

        for context in ["source", "tool"] {
            folder.write(
                &format!("{context}/Dockerfile"),
                &format!("FROM {IMAGE}\nCOPY built /built"),
            );
        }
        for name in
            ["source/built", "tool/built", "app/version", "app/code/0", "conf/setting", "sql/0"]
        {
            folder.write(name, "0");
        }
        folder.write("app/uploads/.gitkeep", "");
        folder
    }

    pub(super) fn path(&self) -> &Path {
        self.0.path()
    }

    pub(super) fn write(&self, name: &str, text: &str) {
        let path = self.path().join(name);
        fs::create_dir_all(path.parent().expect("a folder")).expect("it can be created");
        fs::write(path, text).expect("it can be written");
    }

    /// Changes one file of the writable folder, and replaces another by one with a new name.
    pub(super) fn edit_app(&self, version: &str) {
        self.write("app/version", version);

        for old in self.path().join("app/code").read_dir().expect("a folder") {
            fs::remove_file(old.expect("an entry").path()).expect("it can be removed");
        }
        self.write(&format!("app/code/{version}"), version);
    }

    /// Adds the service `extra` to the compose file, or removes it.
    pub(super) fn toggle_extra_service(&self) {
        let present = fs::read_to_string(self.path().join("compose.yml")).expect("it was written");
        let extra = if present == COMPOSE_FILE { EXTRA_SERVICE } else { "" };
        self.write("compose.yml", &format!("{COMPOSE_FILE}{extra}"));
    }
}
