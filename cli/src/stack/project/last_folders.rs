//! Remembers from which folder this user has deployed each project. A project is named after its folder by default, so
//! two folders can be one project, and a renamed folder becomes another one.

use std::{
    fs,
    path::{Path, PathBuf},
};

use compose::Stack;
use protocol::{
    finding::{Finding, FindingCode},
    local_volume::is_name,
};
use swarm_client::Client;

use crate::user_state;

/// The folders of the projects of one cluster. Without a record, only warnings are lost.
#[derive(Default)]
pub(crate) struct LastFolders {
    /// The folder with a file for each project.
    records: Option<PathBuf>,
    /// The folder of the project that is being deployed, without links.
    present: Option<PathBuf>,
}

impl LastFolders {
    pub(super) async fn open(client: &mut Client, stack: &Stack) -> Self {
        let cluster_id = client.cluster("default").await.ok().map(|cluster| cluster.id);
        let records = user_state::folder().zip(cluster_id.filter(|id| is_name(id)));

        Self {
            records: records.map(|(state, cluster_id)| state.join("folders").join(cluster_id)),
            present: stack.project_folder.as_ref().and_then(|folder| folder.canonicalize().ok()),
        }
    }

    /// Warns if a running project was last deployed from another folder that has its name, and that still exists.
    pub(super) fn find_namesake(&self, project: &str, findings: &mut Vec<Finding>) {
        let Some((earlier, present)) = self.of(project).zip(self.present.as_ref()) else { return };

        let is_named_after = |folder: &Path| folder.ends_with(project);
        let is_other = earlier != *present && earlier.exists();
        if is_other && is_named_after(present) && is_named_after(&earlier) {
            let message = format!(
                "the project {project} was last deployed from {}, and this deployment replaces it \
                 and takes over its volumes",
                earlier.display()
            );
            let remedy = "if the folders are separate projects, rename this project with `name:` or -p, \
                 and run `up` in the other folder again";
            let finding = FindingCode::ProjectNamesake.about(project, message);
            findings.push(finding.with_remedy(remedy));
        }
    }

    /// Whether the folder from which a project was last deployed no longer exists.
    pub(super) fn is_gone(&self, project: &str) -> bool {
        self.of(project).is_some_and(|folder| !folder.exists())
    }

    /// Records the folder of the project that has been deployed.
    pub(crate) fn save(&self, project: &str) {
        let present = self.present.as_ref().and_then(|folder| folder.to_str());
        if let Some((records, present)) = self.records.as_ref().zip(present) {
            fs::create_dir_all(records)
                .and_then(|()| fs::write(records.join(project), present))
                .ok();
        }
    }

    fn of(&self, project: &str) -> Option<PathBuf> {
        // The name can come from a label in the cluster.
        let records = self.records.as_ref().filter(|_| is_name(project))?;
        fs::read_to_string(records.join(project)).ok().map(PathBuf::from)
    }
}
