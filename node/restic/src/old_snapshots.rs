//! Finds the snapshots that the script of release 0.6 has made.

use protocol::swarm::OldSnapshot;

use crate::{destination::Destination, error::Error, repository::Repository};

/// The script has given this tag to the files of a run that saved everything.
const COMPLETE_TAG: &str = "complete";

impl Destination {
    /// Lists the complete snapshots, the newest first. Each has one file.
    pub async fn old_snapshots(&self) -> Result<Vec<OldSnapshot>, Error> {
        let repository = Repository::of_release_0_6(self.clone());
        if !repository.exists().await? {
            return Ok(Vec::new());
        }

        let mut found = Vec::new();
        for snapshot in repository.snapshots().await? {
            if let [path] = &snapshot.paths[..]
                && snapshot.tags.iter().any(|tag| tag == COMPLETE_TAG)
            {
                let file_name = path.trim_start_matches('/').to_owned();
                found.push(OldSnapshot {
                    taken_at: snapshot.taken_at(),
                    id: snapshot.id,
                    file_name,
                });
            }
        }
        Ok(found)
    }
}
