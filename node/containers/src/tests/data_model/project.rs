//! The compose file of the model, and the checkouts from which it is deployed.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use protocol::{
    facts::labels::COMPOSE_LABEL,
    swarm::{
        FoundPath, MountSource, PrepareRequest, ProjectCheckout, ProjectOrigin, ProjectRecord,
        StackService, mount_source::Kind,
    },
    wire::{
        Annotations, ContainerSpec, Mount, ReplicatedService, ServiceSpec, TaskSpec,
        mount::{BindOptions, Type, VolumeOptions},
        service_spec::Mode,
        task_spec::Runtime,
    },
};
use rollout::NAMESPACE_LABEL;

use super::disk::ModelDisk;

pub(super) const PROJECT: &str = "shop";

/// A path in the container of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ContainerPath {
    pub(super) service: &'static str,
    pub(super) target: &'static str,
    /// The file that matters there.
    pub(super) file: &'static str,
}

pub(super) const DATABASE: &str = "shop_db";
pub(super) const APPLICATION: &str = "shop_app";
pub(super) const READER: &str = "shop_reader";

pub(super) const ROWS: ContainerPath =
    ContainerPath { service: DATABASE, target: "/db", file: "rows" };
pub(super) const ARCHIVE: ContainerPath =
    ContainerPath { service: DATABASE, target: "/archive", file: "segment" };
pub(super) const SOURCE: ContainerPath =
    ContainerPath { service: APPLICATION, target: "/code", file: "main" };
pub(super) const READ_ROWS: ContainerPath =
    ContainerPath { service: READER, target: "/read", file: "rows" };

/// The folder that the reader mounts. The database writes to it or to its parent, or not at all.
pub(super) const READ_FOLDER: &str = "data/db";

/// What the database has mounted at a path.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Storage {
    Volume { name: &'static str, subpath: &'static str },
    Folder(&'static str),
}

/// What the compose file says.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct ComposeFile {
    pub(super) rows: Storage,
    pub(super) archive: Option<Storage>,
    /// Whether a service mounts the whole project folder.
    pub(super) has_application: bool,
    pub(super) has_reader: bool,
    pub(super) is_protected: bool,
}

/// The services of the file that a command is about.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Selection {
    All,
    /// The command names all services but this one.
    Unnamed(&'static str),
    /// This service has a profile that is not active.
    InactiveProfile(&'static str),
}

impl Selection {
    pub(super) fn left_out(self) -> Option<&'static str> {
        match self {
            Self::All => None,
            Self::Unnamed(service) | Self::InactiveProfile(service) => Some(service),
        }
    }

    pub(super) fn includes(self, service: &str) -> bool {
        self.left_out() != Some(service)
    }
}

/// A project folder on a machine.
pub(super) struct Checkout<'c> {
    pub(super) disk: &'c ModelDisk,
    pub(super) folder: &'c Path,
    /// Empty unless the machine is the manager.
    pub(super) node_id: &'c str,
}

impl Checkout<'_> {
    pub(super) fn origin(&self) -> ProjectOrigin {
        ProjectOrigin {
            folder: self.folder.display().to_string(),
            folder_identity: self.disk.facts(self.folder).expect("it exists").identity,
            ..Default::default()
        }
    }

    /// Describes the services and their sources, as `swarmctl` does.
    pub(super) fn request(
        &self,
        file: ComposeFile,
        selection: Selection,
        record: &ProjectRecord,
    ) -> PrepareRequest {
        let (selected, left_out): (Vec<_>, Vec<_>) =
            self.specs(file).into_iter().partition(|spec| selection.includes(spec.name()));
        let (unselected, inactive) = match selection {
            Selection::InactiveProfile(_) => (Vec::new(), left_out),
            Selection::All | Selection::Unnamed(_) => (left_out, Vec::new()),
        };

        let described = selected.iter().chain(&unselected).flat_map(ServiceSpec::bind_mounts);
        let sources = described.map(|mount| (mount.source.clone(), self.source(mount)));

        let is_for_data =
            |mount: &&Mount| !mount.readonly && self.disk.lacks_files(Path::new(&mount.source));
        let unused_data = inactive.iter().flat_map(ServiceSpec::bind_mounts).filter(is_for_data);

        let checkout = ProjectCheckout {
            folder: self.folder.display().to_string(),
            node_id: self.node_id.to_owned(),
            sources: sources.collect(),
            unused_data_paths: unused_data.map(|mount| mount.source.clone()).collect(),
            origin: Some(self.origin()),
            found_paths: self.found_paths(record),
            cloned_folders: Vec::new(),
        };

        let service = |spec| StackService { spec: Some(spec), ..Default::default() };
        PrepareRequest {
            project: PROJECT.to_owned(),
            checkout: Some(checkout),
            services: selected.into_iter().map(service).collect(),
            unselected_services: unselected.into_iter().map(service).collect(),
            ..Default::default()
        }
    }

    fn found_paths(&self, record: &ProjectRecord) -> BTreeMap<String, FoundPath> {
        let mut found = BTreeMap::new();

        for (key, place) in record.places.iter().filter(|(_, place)| !place.is_volume()) {
            for path in [PathBuf::from(&place.path), PathBuf::from_iter(&self.folder.join(key))] {
                found.insert(path.display().to_string(), self.disk.look_at(&path));
            }
        }
        found
    }

    fn specs(&self, file: ComposeFile) -> Vec<ServiceSpec> {
        let mut of_database = vec![self.mount(ROWS, file.rows)];
        if let Some(storage) = file.archive {
            of_database.push(self.mount(ARCHIVE, storage));
        }

        let mut specs = vec![spec(DATABASE, of_database)];
        if file.has_application {
            specs.push(spec(APPLICATION, vec![self.mount(SOURCE, Storage::Folder(""))]));
        }
        if file.has_reader {
            let mount = self.mount(READ_ROWS, Storage::Folder(READ_FOLDER));
            specs.push(spec(READER, vec![Mount { readonly: true, ..mount }]));
        }
        specs
    }

    fn mount(&self, path: ContainerPath, storage: Storage) -> Mount {
        let mount = match storage {
            Storage::Folder(inner) => self.bind(inner),
            Storage::Volume { name, subpath } => Mount {
                r#type: Type::Volume.into(),
                source: name.to_owned(),
                volume_options: Some(VolumeOptions {
                    subpath: subpath.to_owned(),
                    ..Default::default()
                }),
                ..Default::default()
            },
        };
        Mount { target: path.target.to_owned(), ..mount }
    }

    fn bind(&self, inner: &str) -> Mount {
        Mount {
            r#type: Type::Bind.into(),
            source: PathBuf::from_iter(&self.folder.join(inner)).display().to_string(),
            bind_options: Some(BindOptions { createmountpoint: true, ..Default::default() }),
            ..Default::default()
        }
    }

    fn source(&self, mount: &Mount) -> MountSource {
        let path = Path::new(&mount.source);
        let facts = self.disk.facts(path);
        let inner = path.strip_prefix(self.folder).expect("it is in the project");

        MountSource {
            written_path: Some(format!("./{}", inner.display())),
            resolved_path: mount.source.clone(),
            kind: if facts.is_some() { Kind::Folder } else { Kind::Absent }.into(),
            is_empty: facts.is_some_and(|facts| !facts.has_files),
            ..Default::default()
        }
    }
}

pub(super) fn spec(name: &str, mounts: Vec<Mount>) -> ServiceSpec {
    let mut annotations = Annotations { name: name.to_owned(), ..Default::default() };
    annotations.labels.insert(NAMESPACE_LABEL.to_owned(), PROJECT.to_owned());
    annotations.labels.insert(COMPOSE_LABEL.to_owned(), true.to_string());

    let container = ContainerSpec { image: "shop".to_owned(), mounts, ..Default::default() };
    ServiceSpec {
        annotations: Some(annotations),
        task: Some(TaskSpec { runtime: Some(Runtime::Container(container)), ..Default::default() }),
        mode: Some(Mode::Replicated(ReplicatedService { replicas: 1 })),
        ..Default::default()
    }
}
