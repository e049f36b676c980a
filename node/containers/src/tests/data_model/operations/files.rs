//! The compose file of the model, and the paths that its containers have.

use std::path::Path;

use protocol::{
    anonymous_volume::name_in_files,
    compose_project::keep_image_volumes,
    wire::{
        Mount,
        mount::{BindOptions, Type},
    },
};
use rollout::plan::data::anonymous::{VolumeSource, WrittenService};

use super::super::project::{ContainerPath, DATABASE, PROJECT, ROWS, spec};

pub(super) const WEB: &str = "shop_web";
/// It reads all volumes of the database, through `volumes_from`.
pub(super) const SIDECAR: &str = "shop_sidecar";
/// It has a profile.
pub(super) const TOOL: &str = "shop_tool";

pub(super) const EXTERNAL_VOLUME: &str = "legacy-rows";

/// The second place of the database, which must always match its rows.
pub(super) const LOG: ContainerPath = ContainerPath { target: "/log", file: "log", ..ROWS };
/// A file that is in no mount.
pub(super) const OWN_FILE: ContainerPath = ContainerPath { target: "/", file: "own", ..ROWS };

pub(super) const CODE: ContainerPath = ContainerPath { service: WEB, target: "/app", file: "main" };
/// A read-only folder that Git ignores.
pub(super) const MEDIA: ContainerPath =
    ContainerPath { service: WEB, target: "/media", file: "photo" };
/// An anonymous volume, which the image fills.
pub(super) const LIBRARY: ContainerPath =
    ContainerPath { service: WEB, target: "/node_modules", file: "library" };

/// What the database has at the path that its image declares.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum RowStorage {
    Volume,
    ExternalVolume,
    /// `./data`.
    Folder,
    /// `./data`, which is a link on the manager.
    Link,
    OfImage,
    /// `volumes: [/db]`.
    Anonymous,
}

impl RowStorage {
    pub(super) fn is_folder(self) -> bool {
        matches!(self, Self::Folder | Self::Link)
    }

    pub(super) fn is_anonymous(self) -> bool {
        matches!(self, Self::OfImage | Self::Anonymous)
    }

    pub(super) fn named_volume(self) -> Option<&'static str> {
        match self {
            Self::Volume => Some("shop_rows"),
            Self::ExternalVolume => Some(EXTERNAL_VOLUME),
            Self::Folder | Self::Link | Self::OfImage | Self::Anonymous => None,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct ShopFile {
    pub(super) rows: RowStorage,
    /// Otherwise the log is in a named volume.
    pub(super) has_log_folder: bool,
    pub(super) has_sidecar: bool,
    /// The tag of the image of `web`, and the token of its library.
    pub(super) web_version: u32,
}

impl ShopFile {
    /// Returns the services as they are converted in a project folder.
    pub(super) fn services(self, folder: &Path) -> Vec<WrittenService> {
        let mut database = written(DATABASE, self.mounts_of_database(folder));
        keep_image_volumes(&mut database.spec);

        let mut services = vec![database, self.web(folder), written(TOOL, Vec::new())];
        if self.has_sidecar {
            services.push(self.sidecar(folder));
        }
        services
    }

    fn mounts_of_database(self, folder: &Path) -> Vec<Mount> {
        let mut mounts = Vec::new();

        if self.rows.is_folder() {
            mounts.push(bind(&folder.join("data"), ROWS));
        } else if self.rows == RowStorage::Anonymous {
            mounts.push(volume(&name_in_files(PROJECT, "db", ROWS.target), ROWS));
        } else if let Some(name) = self.rows.named_volume() {
            mounts.push(volume(name, ROWS));
        }

        if self.has_log_folder {
            mounts.push(bind(&folder.join("log"), LOG));
        } else {
            mounts.push(volume("shop_log", LOG));
        }
        mounts
    }

    fn web(self, folder: &Path) -> WrittenService {
        let mounts = vec![
            bind(&folder.join("app"), CODE),
            Mount { readonly: true, ..bind(&folder.join("media"), MEDIA) },
            volume(&name_in_files(PROJECT, "web", LIBRARY.target), LIBRARY),
        ];

        let mut web = written(WEB, mounts);
        web.spec.container_mut().expect("a container").image = format!("web:{}", self.web_version);
        web
    }

    fn sidecar(self, folder: &Path) -> WrittenService {
        let mut mounts = self.mounts_of_database(folder);
        for mount in &mut mounts {
            mount.readonly = true;
        }

        let targets = mounts.iter().map(|mount| mount.target.clone()).collect();
        let source = VolumeSource { service: DATABASE.to_owned(), is_read_only: true, targets };
        WrittenService { sources: vec![source], ..written(SIDECAR, mounts) }
    }
}

/// Returns the token of the library in an image, if it has one.
pub(super) fn library_of(image: &str) -> Option<u32> {
    image.strip_prefix("web:")?.parse().ok()
}

fn written(name: &str, mounts: Vec<Mount>) -> WrittenService {
    let key = name.trim_start_matches("shop_").to_owned();
    let mut service = WrittenService { key, spec: spec(name, mounts), ..Default::default() };

    service.spec.edit_facts(|facts| PROJECT.clone_into(&mut facts.project));
    service
}

pub(super) fn volume(name: &str, path: ContainerPath) -> Mount {
    Mount::of_project_volume(PROJECT, name, path.target)
}

fn bind(source: &Path, path: ContainerPath) -> Mount {
    Mount {
        r#type: Type::Bind.into(),
        source: source.display().to_string(),
        target: path.target.to_owned(),
        bind_options: Some(BindOptions { createmountpoint: true, ..Default::default() }),
        ..Default::default()
    }
}
