//! The project of a sequence: how it is drawn, and its compose file.

use std::collections::BTreeSet;

use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};

use super::mounts::{Mount, STORE};
use crate::docker_engine::IMAGE;

/// The mounts that a project can have from the start, or get later.
pub(super) const DB_MOUNTS: [Mount; 6] =
    [Mount::Named, Mount::Cache, Mount::Modules, Mount::Folder, Mount::DataFile, Mount::Absolute];
pub(super) const WEB_MOUNTS: [Mount; 4] =
    [Mount::Cache, Mount::App, Mount::SettingsFile, Mount::Media];

/// The mounts of `db` that need a preparation, or that decide its node. Only a new project gets them.
const FIRST_DB_MOUNTS: [Mount; 3] = [Mount::Shared, Mount::External, Mount::Link];

/// The number of versions of the image of `db`.
pub(super) const IMAGE_VERSIONS: usize = 3;

/// The settings of all services that keep running. They end at once when they are stopped.
const SERVER: &str = r#"x-server: &server
  command: sh -c 'trap "exit 0" TERM; echo $$WORD >/word; httpd -h /; sleep 1000000 & wait'
  deploy: {update_config: {monitor: 1s}}"#;

/// Applies each file once, and fails for one that is empty.
const MIGRATION: &str =
    "command: sh -ec 'for file in /sql/*; do test -s $$file; busybox cp -n $$file /shared; done'";

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Service {
    /// Its image declares a volume.
    Db,
    Web,
    /// Ends before `web` starts.
    Migrate,
    /// Has `volumes_from: [db]`.
    Reader,
    /// Comes and goes with edits of the compose file, and can be scaled.
    Extra,
    /// Belongs to the profile `debug`.
    Debug,
    /// Has no mounts, and is only used with `run`.
    Tool,
}

impl Service {
    pub(super) const ALL: [Self; 7] =
        [Self::Db, Self::Web, Self::Migrate, Self::Reader, Self::Extra, Self::Debug, Self::Tool];

    pub(super) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// How `db` gets a new image.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum ImageTag {
    /// The compose file names another tag.
    Versioned,
    /// The same tag points to another image.
    Moving,
}

#[derive(Clone, Debug)]
pub(super) struct Project {
    /// Gives the project a name and a port that differ from those of the projects beside it.
    pub(super) number: u64,
    pub(super) db_mounts: Vec<Mount>,
    pub(super) web_mounts: Vec<Mount>,
    /// The services that not every project has.
    pub(super) optional_services: BTreeSet<Service>,
    pub(super) image_tag: ImageTag,
    pub(super) image_version: usize,
    pub(super) is_web_built: bool,
    pub(super) has_port: bool,
    /// Whether the user has deployed from a second checkout.
    pub(super) has_changed_checkout: bool,
}

impl Project {
    /// Draws a small project. Containers and builds take most of the time, so optional ones are rare.
    pub(super) fn draw(number: u64, random: &mut StdRng) -> Self {
        let mut db_mounts = Vec::from_iter(DB_MOUNTS.into_iter().chain(FIRST_DB_MOUNTS));
        db_mounts.retain(|_| random.random_ratio(1, 4));
        if random.random_ratio(1, 2) {
            let stores = [Mount::StoreAnonymous, Mount::StoreNamed, Mount::StoreFolder];
            db_mounts.push(*stores.choose(random).expect("there are mounts"));
        }

        let mut optional_services =
            BTreeSet::from([Service::Migrate, Service::Reader, Service::Extra]);
        optional_services.retain(|_| random.random_ratio(1, 7));
        if optional_services.contains(&Service::Migrate) && !db_mounts.contains(&Mount::Shared) {
            db_mounts.push(Mount::Shared);
        }

        let mut web_mounts = WEB_MOUNTS.to_vec();
        if db_mounts.contains(&Mount::Shared) {
            web_mounts.push(Mount::Shared);
        }
        if db_mounts.contains(&Mount::Folder) {
            web_mounts.push(Mount::OuterFolder);
        }
        web_mounts.retain(|_| random.random_ratio(1, 3));
        web_mounts.push(Mount::Settings);

        Self {
            number,
            db_mounts,
            web_mounts,
            optional_services,
            image_tag: if random.random_ratio(1, 3) {
                ImageTag::Moving
            } else {
                ImageTag::Versioned
            },
            image_version: 0,
            is_web_built: random.random_ratio(1, 7),
            has_port: random.random_ratio(1, 3),
            has_changed_checkout: false,
        }
    }

    /// Returns the project of the fixed sequences: a database, a migration, and a built service with a port.
    pub(super) fn typical(number: u64) -> Self {
        Self {
            number,
            db_mounts: vec![Mount::Shared],
            web_mounts: vec![Mount::App, Mount::Cache, Mount::Settings],
            optional_services: BTreeSet::from([Service::Migrate]),
            image_tag: ImageTag::Moving,
            image_version: 0,
            is_web_built: true,
            has_port: true,
            has_changed_checkout: false,
        }
    }

    pub(super) fn name(&self) -> String {
        format!("shop{}", self.number)
    }

    /// Returns the published port of `web`, which is below the ports that the kernel hands out.
    pub(super) fn port(&self) -> Option<u64> {
        self.has_port.then_some(10_000 + self.number % 20_000)
    }

    /// Returns the image of `db`, as the compose file names it.
    pub(super) fn db_image(&self) -> String {
        match self.image_tag {
            ImageTag::Versioned => store_image(self.image_version),
            ImageTag::Moving => format!("{}-store:1", self.name()),
        }
    }

    pub(super) fn has(&self, service: Service) -> bool {
        let is_optional = matches!(service, Service::Migrate | Service::Reader | Service::Extra);
        !is_optional || self.optional_services.contains(&service)
    }

    /// Returns the entries under `volumes` of a service.
    pub(super) fn mounts(&self, service: Service) -> Vec<Mount> {
        match service {
            Service::Db => self.db_mounts.clone(),
            Service::Web => self.web_mounts.clone(),
            Service::Migrate => vec![Mount::Shared, Mount::Migrations],
            Service::Extra | Service::Debug if self.db_mounts.contains(&Mount::Shared) => {
                vec![Mount::SharedReadOnly]
            }
            Service::Extra | Service::Debug | Service::Reader | Service::Tool => Vec::new(),
        }
    }

    /// Returns the mounts that the containers of a service have, including those from its image and from `db`.
    pub(super) fn effective_mounts(&self, service: Service) -> Vec<Mount> {
        if !matches!(service, Service::Db | Service::Reader) {
            return self.mounts(service);
        }

        let mut mounts = self.db_mounts.clone();
        if !mounts.iter().any(|mount| mount.target() == STORE) {
            mounts.push(Mount::StoreAnonymous);
        }
        mounts
    }

    /// Returns the paths at which the containers of a service try to write tokens.
    pub(super) fn token_targets(&self, service: Service) -> Vec<&'static str> {
        self.effective_mounts(service).into_iter().map(Mount::target).collect()
    }

    pub(super) fn compose_file(&self) -> String {
        let mut lines = vec![format!("name: {}", self.name()), SERVER.to_owned()];
        if self.db_mounts.contains(&Mount::DataFile) {
            // Without this declaration, a file that is sent from another machine is read-only.
            lines.push("x-swarm: {files: {./state.db: data}}".to_owned());
        }

        let mut volumes = BTreeSet::new();
        lines.push("services:".to_owned());
        for service in Service::ALL.into_iter().filter(|service| self.has(*service)) {
            lines.push(format!("  {}:", service.name()));
            lines.extend(self.settings(service).iter().map(|setting| format!("    {setting}")));

            let mounts = self.mounts(service);
            let entries = Vec::from_iter(mounts.iter().map(|mount| mount.entry()));
            lines.push(format!("    volumes: {entries:?}"));
            volumes.extend(mounts.into_iter().filter_map(Mount::volume));
        }

        let declarations = Vec::from_iter(volumes.into_iter().map(|key| self.declaration(key)));
        lines.push(format!("volumes: {{{}}}\n", declarations.join(", ")));
        lines.join("\n")
    }

    /// Returns the name that a volume has in the engine.
    pub(super) fn volume_name(&self, key: &str) -> String {
        format!("{}_{key}", self.name())
    }

    fn declaration(&self, key: &str) -> String {
        if Mount::External.volume() == Some(key) {
            format!("{key}: {{external: true, name: {}}}", self.volume_name(key))
        } else {
            format!("{key}: {{}}")
        }
    }

    /// Returns the lines of a service, except for its mounts.
    fn settings(&self, service: Service) -> Vec<String> {
        let image = format!("image: {IMAGE}");
        let server = |image: String, setting: &str| {
            vec!["<<: *server".into(), "restart: unless-stopped".into(), image, setting.to_owned()]
        };

        match service {
            Service::Db => {
                let mut settings = server(format!("image: {}", self.db_image()), "tmpfs: [/tmp]");
                if self.has(Service::Migrate) {
                    let check = "healthcheck: {test: wget -qO- 127.0.0.1/word, interval: 1s}";
                    settings.push(check.to_owned());
                }
                settings
            }
            Service::Web => self.web_settings(),
            Service::Migrate => {
                let dependency = "depends_on: {db: {condition: service_healthy}}";
                vec![image, MIGRATION.to_owned(), dependency.to_owned()]
            }
            Service::Reader => server(image, "volumes_from: [db]"),
            Service::Extra => server(image, "environment: [WORD]"),
            Service::Debug => server(image, "profiles: [debug]"),
            Service::Tool => vec![image, "profiles: [tools]".to_owned()],
        }
    }

    fn web_settings(&self) -> Vec<String> {
        let mut settings = vec!["<<: *server".to_owned(), "environment: [WORD]".to_owned()];
        if self.is_web_built {
            settings.push("build: ./source".to_owned());
        } else {
            settings.push(format!("image: {IMAGE}"));
        }
        if let Some(port) = self.port() {
            settings.push(format!("ports: [\"{port}:80\"]"));
        }
        if self.has(Service::Migrate) {
            let dependency = "depends_on: {migrate: {condition: service_completed_successfully}}";
            settings.push(dependency.to_owned());
        }
        settings
    }
}

/// Returns the name of one version of the image of `db`.
pub(super) fn store_image(version: usize) -> String {
    format!("store:{version}")
}
