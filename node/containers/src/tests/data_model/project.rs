//! The compose file of the model, and the checkouts from which it is deployed.

use std::path::{Path, PathBuf};

use protocol::{
    swarm::{
        MountSource, PrepareRequest, ProjectCheckout, ProjectOrigin, StackService,
        mount_source::Kind,
    },
    wire::{
        Annotations, ContainerSpec, Mount, ReplicatedService, ServiceSpec, TaskSpec,
        mount::{BindOptions, Type, VolumeOptions},
        service_spec::Mode,
        task_spec::Runtime,
    },
};
use rollout::{NAMESPACE_LABEL, mounts::bind_mounts};

use super::disk::ModelDisk;

pub(super) const PROJECT: &str = "shop";

/// The services, each with the path of its only mount.
pub(super) const DATABASE: (&str, &str) = ("shop_db", "/db");
pub(super) const APPLICATION: (&str, &str) = ("shop_app", "/code");
pub(super) const READER: (&str, &str) = ("shop_reader", "/read");

/// The file with the source of the application, and the file with the rows of the database.
pub(super) const SOURCE_FILE: &str = "main";
pub(super) const ROWS_FILE: &str = "rows";

/// The folder that the reader mounts. The database writes to it or to its parent, or not at all.
pub(super) const READ_FOLDER: &str = "data/db";

/// Where the database has its rows.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Storage {
    Volume { name: &'static str, subpath: &'static str },
    Folder(&'static str),
}

/// What the compose file says.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct ComposeFile {
    pub(super) storage: Storage,
    /// Whether a service mounts the whole project folder.
    pub(super) has_application: bool,
    pub(super) has_reader: bool,
    pub(super) is_protected: bool,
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
    pub(super) fn request(&self, file: ComposeFile) -> PrepareRequest {
        let specs = self.specs(file);
        let sources = specs
            .iter()
            .flat_map(bind_mounts)
            .map(|mount| (mount.source.clone(), self.source(mount)));
        let checkout = ProjectCheckout {
            folder: self.folder.display().to_string(),
            node_id: self.node_id.to_owned(),
            sources: sources.collect(),
            ..Default::default()
        };

        let service = |spec| StackService { spec: Some(spec), ..Default::default() };
        PrepareRequest {
            project: PROJECT.to_owned(),
            checkout: Some(checkout),
            services: specs.into_iter().map(service).collect(),
            ..Default::default()
        }
    }

    fn specs(&self, file: ComposeFile) -> Vec<ServiceSpec> {
        let storage = match file.storage {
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

        let mut specs = vec![spec(DATABASE, storage)];
        if file.has_application {
            specs.push(spec(APPLICATION, self.bind("")));
        }
        if file.has_reader {
            specs.push(spec(READER, Mount { readonly: true, ..self.bind(READ_FOLDER) }));
        }
        specs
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

fn spec((name, target): (&str, &str), mount: Mount) -> ServiceSpec {
    let mut annotations = Annotations { name: name.to_owned(), ..Default::default() };
    annotations.labels.insert(NAMESPACE_LABEL.to_owned(), PROJECT.to_owned());
    annotations.mark_as_of_project();

    let container = ContainerSpec {
        image: "shop".to_owned(),
        mounts: vec![Mount { target: target.to_owned(), ..mount }],
        ..Default::default()
    };
    ServiceSpec {
        annotations: Some(annotations),
        task: Some(TaskSpec { runtime: Some(Runtime::Container(container)), ..Default::default() }),
        mode: Some(Mode::Replicated(ReplicatedService { replicas: 1 })),
        ..Default::default()
    }
}
