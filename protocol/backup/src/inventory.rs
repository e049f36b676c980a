//! Checks that the parts of a backup are complete, while they are written or read.

use std::collections::BTreeSet;

use prost::Message;
use protocol::{
    local_volume::ArchiveChecksum,
    state::State,
    swarm::{BackupHeader, BackupPart, VolumeBinding, VolumeCatalog, volume_part::Content},
    wire::StoreSnapshot,
};

use crate::error::{Error, damaged};

/// What a complete backup has.
#[derive(Debug)]
pub struct Contents {
    /// Its first part.
    pub header: BackupHeader,
    /// `None` if it was made without volumes.
    pub catalog: Option<VolumeCatalog>,
    /// How many volumes its objects bind to nodes, whether or not it has their data.
    pub bound_volume_count: usize,
}

/// What the parts so far have contained.
#[derive(Default)]
pub struct Inventory {
    header: Option<BackupHeader>,
    catalog: Option<VolumeCatalog>,
    object_count: u64,
    blob_count: u64,
    bound_volumes: BTreeSet<String>,
    /// The ID of the archive whose parts are passing, and its checksum so far.
    open_archive: Option<(String, ArchiveChecksum)>,
    complete_archives: BTreeSet<String>,
}

impl Inventory {
    /// Counts the next part, and returns its objects.
    pub fn add(&mut self, part: &BackupPart) -> Result<StoreSnapshot, Error> {
        if self.header.is_none() {
            self.header = Some(part.header.clone().ok_or_else(|| damaged("it has no header"))?);
        }
        if part.blob.as_ref().is_some_and(|blob| blob.is_last) {
            self.blob_count += 1;
        }
        if let Some(content) = part.volume.as_ref().and_then(|volume| volume.content.as_ref()) {
            self.add_volume_part(content)?;
        }
        if part.catalog.is_some() {
            self.catalog.clone_from(&part.catalog);
        }

        // From a slice: objects that are decoded from `Bytes` would keep the whole part in memory.
        let objects = StoreSnapshot::decode(&*part.objects).map_err(damaged)?;
        self.object_count += object_count(&objects) as u64;
        self.add_bindings(&objects);
        Ok(objects)
    }

    /// Follows the archives. One that its node has broken off is no error, unless the catalog lists it.
    fn add_volume_part(&mut self, content: &Content) -> Result<(), Error> {
        match content {
            Content::Start(volume) => {
                self.open_archive = Some((volume.archive_id.clone(), ArchiveChecksum::default()));
            }
            Content::Archive(part) => {
                let Some((id, checksum)) = &mut self.open_archive else {
                    return Err(damaged("an archive has no volume"));
                };
                let is_last =
                    checksum.verify(part).map_err(|_| damaged("an archive has changed"))?;
                if is_last {
                    self.complete_archives.insert(id.clone());
                    self.open_archive = None;
                }
            }
            Content::Omission(_) => {}
        }
        Ok(())
    }

    /// Notes the volumes that have bindings. The ID of a binding ends with `VOLUME/USER`.
    fn add_bindings(&mut self, objects: &StoreSnapshot) {
        for resource in &objects.resources {
            if resource.kind == VolumeBinding::KIND
                && let Some((volume, _user)) = resource.id.rsplit_once('/')
            {
                self.bound_volumes.insert(volume.to_owned());
            }
        }
    }

    /// Fails unless the parts had all that the header and the catalog announce.
    pub fn finish(self) -> Result<Contents, Error> {
        let header = self.header.ok_or_else(|| damaged("it has no header"))?;
        let count = self.object_count;
        if count != header.object_count {
            return Err(damaged(format!(
                "{count} of its {} objects can be read",
                header.object_count
            )));
        }
        if self.blob_count != header.blob_count {
            return Err(damaged("its images are incomplete"));
        }

        let groups = self.catalog.iter().flat_map(|catalog| &catalog.groups);
        for volume in groups.flat_map(|group| &group.volumes) {
            if !self.complete_archives.contains(&volume.archive_id) {
                return Err(damaged(format!("volume {} is incomplete", volume.name)));
            }
        }
        Ok(Contents { header, catalog: self.catalog, bound_volume_count: self.bound_volumes.len() })
    }
}

fn object_count(objects: &StoreSnapshot) -> usize {
    let StoreSnapshot {
        nodes,
        services,
        networks,
        tasks,
        clusters,
        secrets,
        resources,
        extensions,
        configs,
        volumes,
    } = objects;
    nodes.len()
        + services.len()
        + networks.len()
        + tasks.len()
        + clusters.len()
        + secrets.len()
        + resources.len()
        + extensions.len()
        + configs.len()
        + volumes.len()
}
