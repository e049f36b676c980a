//! Recognises the mounts of volumes that stand for a folder or a file of a project. It needs no record, so
//! a node can do that too.

use super::labels::NAMESPACE_LABEL;
use crate::{
    local_volume::is_name,
    swarm::ServicePlaces,
    wire::{Mount, TaskSpec, mount::Type},
};

/// The label in which Compose keeps the key of a named volume.
const COMPOSE_KEY_LABEL: &str = "com.docker.compose.volume";

/// The number of hexadecimal digits at the end of the volume's name.
const CHECKSUM_DIGITS: usize = 8;

impl TaskSpec {
    /// Returns the mounts of the volumes that stand for paths of a project. Without the `places` of the spec, it lifts
    /// them from the form of the mounts.
    pub fn path_volumes(&self, places: Option<&ServicePlaces>) -> Vec<&Mount> {
        let is_placed = |mount: &&Mount| match places {
            Some(places) => places.of_mount(mount).is_some(),
            None => mount.stands_for_project_path(),
        };

        self.binding_mounts().filter(is_placed).collect()
    }
}

impl Mount {
    /// Whether this volume was generated for a path of a project. Unlike an anonymous volume, it gets no files from the
    /// image.
    pub fn stands_for_project_path(&self) -> bool {
        let Some(options) = &self.volume_options else { return false };
        let Some(project) = options.labels.get(NAMESPACE_LABEL) else { return false };

        let has_generated_options =
            options.nocopy && options.driver_config.is_none() && options.labels.len() == 1;
        self.r#type() == Type::Volume
            && has_generated_options
            && has_generated_name(&self.source, project)
    }

    /// Gives a volume from a compose file Compose's own label if it would otherwise look like a generated volume, as
    /// `pg-20260101` with `nocopy` does. Other volumes stay as they are, so that their tasks are not replaced.
    pub fn mark_as_named_by_user(&mut self, key: &str) {
        if self.stands_for_project_path() {
            let labels = &mut self.volume_options.get_or_insert_default().labels;
            labels.insert(COMPOSE_KEY_LABEL.to_owned(), key.to_owned());
        }
    }
}

/// Whether a name has the form `PROJECT_PATH-CHECKSUM`.
fn has_generated_name(name: &str, project: &str) -> bool {
    let Some((beginning, ending)) = name.rsplit_once('-') else { return false };
    let is_checksum =
        ending.len() == CHECKSUM_DIGITS && ending.bytes().all(|digit| digit.is_ascii_hexdigit());

    is_name(name) && beginning.starts_with(&format!("{project}_")) && is_checksum
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{project_path::volume_of, wire::mount::VolumeOptions};

    fn mount_in_shop(name: &str) -> Mount {
        let labels = [(NAMESPACE_LABEL.to_owned(), "shop".to_owned())].into();
        Mount {
            r#type: Type::Volume.into(),
            source: name.to_owned(),
            volume_options: Some(VolumeOptions { nocopy: true, labels, ..Default::default() }),
            ..Default::default()
        }
    }

    #[test]
    fn generated_volume_is_recognised() {
        assert!(mount_in_shop(&volume_of("shop", "./pg")).stands_for_project_path());
    }

    #[test]
    fn volume_with_a_date_in_a_name_of_its_own_is_not_generated() {
        assert!(!mount_in_shop("pg-20260101").stands_for_project_path());
    }

    #[test]
    fn volume_outside_of_a_project_is_not_generated() {
        let mut mount = mount_in_shop("shop_pg-20260101");
        mount.volume_options.as_mut().unwrap().labels.clear();

        assert!(!mount.stands_for_project_path());
    }
}
