//! The Compose project `drill`: a database, and a built web service with a route.

use std::{fs, path::Path};

use super::{
    postgres,
    steps::{Edit, Storage},
};
use crate::docker_engine;

/// The folder with the scripts and the template, from that of the package, in which tests run.
pub(super) const FILES: &str = "tests/e2e/drill/files";

pub(super) const ROUTE: &str = "drill.test";

pub(super) const EXTERNAL_VOLUME: &str = "records";

pub(super) const WEB_SERVICE: &str = "drill_web";

/// The names that the database's service has in the cluster, before and after a rename.
pub(super) const DATABASE_SERVICES: [&str; 2] = ["drill_db", "drill_postgres"];

/// What the operator's files say. After a rollback or a restore, the cluster runs something else.
pub(super) struct Project {
    pub(super) storage: Storage,
    is_renamed: bool,
    update_order: &'static str,
    database_revision: u32,
    web_revision: u32,
}

impl Project {
    pub(super) fn new(storage: Storage) -> Self {
        Self {
            storage,
            is_renamed: false,
            update_order: "stop-first",
            database_revision: 0,
            web_revision: 0,
        }
    }

    pub(super) fn edit(&mut self, edit: Edit) {
        match edit {
            Edit::Nothing => {}
            Edit::WebSource => self.web_revision += 1,
            Edit::Variable => self.database_revision += 1,
            Edit::StartFirst => {
                self.update_order = "start-first";
                self.database_revision += 1;
            }
            Edit::Rename => self.is_renamed = !self.is_renamed,
        }
    }

    pub(super) fn write(&self, folder: &Path) {
        fs::write(folder.join("compose.yml"), self.compose_file()).expect("a file");

        let web = folder.join("web");
        let dockerfile = format!("FROM {}\nCOPY . /www/cgi-bin/\n", docker_engine::IMAGE);
        fs::create_dir_all(&web).expect("a folder");
        fs::write(web.join("Dockerfile"), dockerfile).expect("a file");
        fs::write(web.join("revision"), self.web_revision.to_string()).expect("a file");
        fs::copy(format!("{FILES}/insert.sh"), web.join("insert.sh")).expect("a file");
    }

    fn compose_file(&self) -> String {
        let volume = match self.storage {
            Storage::Named => "data: {}".to_owned(),
            Storage::External => format!("data: {{external: true, name: {EXTERNAL_VOLUME}}}"),
            Storage::Image => String::new(),
        };

        fs::read_to_string(format!("{FILES}/compose.template"))
            .expect("the template")
            .replace("%ROUTE%", ROUTE)
            .replace("%SERVICE%", if self.is_renamed { "postgres" } else { "db" })
            .replace("%IMAGE%", postgres::IMAGE)
            .replace("%REVISION%", &self.database_revision.to_string())
            .replace("%ORDER%", self.update_order)
            .replace("%MOUNT%", if self.storage == Storage::Image { "" } else { "'data:/data'" })
            .replace("%VOLUME%", &volume)
    }
}
