//! Compares the folders that a deployment begins to send with what the nodes have at the same paths. Docker Compose may still
//! write to the very folder, or may have left the data of the project there on another machine.

use std::collections::BTreeSet;

use actors_state::store::View;
use protocol::{
    finding::{Finding, FindingCode},
    swarm::{
        LocalVolume, MountSource, Preparation, ProjectCheckout, ProjectPath,
        mount_source::{Declaration, Kind},
    },
};

use super::outside_writers::{describe, question_for, specs_in_operation};
use crate::stacks::logic::submit::stored_places;

/// The source of a volume that no running service mounts.
pub struct SentSource {
    /// As in the compose file, such as `./data`.
    key: String,
    source: MountSource,
    /// Whether the cluster has no data for it, so that its volume gets only the files of the source.
    is_new: bool,
}

/// Returns the sources that a preparation begins to send from a checkout, unless they are declared as `source`.
pub fn of(
    view: &View,
    project: &str,
    checkout: &ProjectCheckout,
    preparation: &Preparation,
) -> Vec<SentSource> {
    let containers = specs_in_operation(view, project).filter_map(|spec| spec.container());
    let mounts = containers.flat_map(|container| &container.mounts);
    let mounted = BTreeSet::from_iter(mounts.map(|mount| &mount.source));
    let record = stored_places(view, project);

    let mut sent = Vec::new();
    for upload in preparation.folders.iter().filter(|upload| !mounted.contains(&upload.volume)) {
        if let Some(source) = checkout.sources.get(&upload.source)
            && source.declaration() != Declaration::Source
        {
            let is_new =
                !record.places.contains_key(&upload.key) && !is_found(preparation, &upload.volume);
            sent.push(SentSource { key: upload.key.clone(), source: source.clone(), is_new });
        }
    }
    sent
}

/// Whether a node has a volume although the record lacks it, as after a restore.
fn is_found(preparation: &Preparation, volume: &str) -> bool {
    let Some(answers) = &preparation.answers else { return false };
    let mut found = answers.found.iter().flat_map(|found| &found.volumes);

    answers.unused_volumes.contains_key(volume) || found.any(|copy| copy.name == volume)
}

impl SentSource {
    /// Returns the path for which each node is asked.
    pub fn question(&self, project: &str) -> ProjectPath {
        question_for(project, self.source.resolved_path.clone())
    }

    /// Returns a harm if one of the `listed` paths of the nodes has data that the volume would lack.
    pub fn judge(&self, view: &View, listed: &[LocalVolume]) -> Option<Finding> {
        listed.iter().find_map(|folder| {
            let found = folder
                .project_path
                .as_ref()
                .filter(|found| found.path == self.source.resolved_path)?;

            if self.may_be(found) {
                describe(view, folder)
            } else {
                self.is_empty_beside(found).then(|| self.describe_other_data(view, folder))
            }
        })
    }

    /// Whether a path of a node may be the source itself. Not every file system gives a folder an identity.
    fn may_be(&self, found: &ProjectPath) -> bool {
        let MountSource { identity, .. } = &self.source;
        self.source.kind() != Kind::Absent && (identity.is_empty() || *identity == found.identity)
    }

    /// Whether the volume would start without data, while another folder at the same path has files.
    fn is_empty_beside(&self, found: &ProjectPath) -> bool {
        let lacks_data =
            self.source.lacks_files() || self.source.declaration() == Declaration::Data;
        self.is_new && lacks_data && !found.is_empty
    }

    fn describe_other_data(&self, view: &View, folder: &LocalVolume) -> Finding {
        let Self { key, source, .. } = self;
        let message = format!(
            "{key} would become a new volume, without the files in {} on {}",
            source.resolved_path,
            view.node_name(&folder.node_id)
        );
        let remedy = "to keep them, make that node a manager, and run the first `up` there as root in the project folder";

        FindingCode::VolumeEmpty.about(key, message).with_remedy(remedy).as_harm()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATH: &str = "/srv/shop/data";

    fn sent(kind: Kind, identity: &str) -> SentSource {
        let source = MountSource {
            resolved_path: PATH.into(),
            kind: kind.into(),
            identity: identity.into(),
            ..Default::default()
        };
        SentSource { key: "./data".into(), source, is_new: true }
    }

    fn on_node(is_empty: bool, writers: &[&str]) -> LocalVolume {
        let path = ProjectPath {
            path: PATH.into(),
            identity: "1-1".into(),
            is_empty,
            ..Default::default()
        };
        let outside_containers = writers.iter().map(|name| (*name).to_owned()).collect();
        LocalVolume { project_path: Some(path.into()), outside_containers, ..Default::default() }
    }

    fn harm(sent: &SentSource, folder: LocalVolume) -> Option<String> {
        sent.judge(&View::default(), &[folder]).map(|finding| finding.code)
    }

    #[test]
    fn folder_is_not_copied_under_its_writer() {
        let own = sent(Kind::Folder, "1-1");

        assert_eq!(harm(&own, on_node(false, &["shop-db-1"])).as_deref(), Some("second-writer"));
        assert_eq!(harm(&own, on_node(false, &[])), None);
    }

    #[test]
    fn new_volume_does_not_start_empty_beside_files_at_the_same_path() {
        let absent = sent(Kind::Absent, "");

        assert_eq!(harm(&absent, on_node(false, &[])).as_deref(), Some("volume-empty"));
        assert_eq!(harm(&absent, on_node(true, &[])), None);
        assert_eq!(harm(&SentSource { is_new: false, ..absent }, on_node(false, &[])), None);
    }
}
