//! Warns if a service mounts a path of a node that may not have the files that the user expects.

use protocol::{finding::FindingCode, wire::Mount};

use super::{MountPlanner, RESET_ADVICE};

impl MountPlanner<'_> {
    /// Tells the user if the `path` that a service gets for `mount` may not have the files that they expect. `home`
    /// is the node to which the service is pinned, if there is one.
    pub(super) fn warn_of_unexpected_files(
        &mut self,
        mount: &Mount,
        path: &str,
        service: &str,
        home: Option<&str>,
    ) {
        self.warn_of_earlier_path(mount, path, service, home);

        let runs_on_any_node = home.is_none();
        if runs_on_any_node {
            let key = self.sources.key(mount);
            let statement = format!("{key} is mounted from whichever node runs the task");
            self.findings.push(FindingCode::NodePath.of_service(service, statement));
        }
    }

    /// Warns if a service keeps the `path` of an earlier deployment, such as `/srv/v1/data`, although the source of
    /// `mount` now means another folder, such as `/srv/v2/data` or one on another machine.
    fn warn_of_earlier_path(
        &mut self,
        mount: &Mount,
        path: &str,
        service: &str,
        home: Option<&str>,
    ) {
        let key = self.sources.key(mount);

        let is_on_this_machine = self.is_local(home) || self.sources.is_of_node(mount);
        let is_requested_path = is_on_this_machine && self.is_source_of(mount, path);
        if !is_requested_path {
            let node = home.map_or("its nodes".to_owned(), |home| self.node_name(home));
            let advice = if mount.readonly { "" } else { "if no task writes to it, add :ro; " };
            let statement =
                format!("{key} is still {path} on {node}, and not the path in this project folder");
            let remedy = format!("{advice}{RESET_ADVICE}");
            let finding = FindingCode::MountElsewhere.of_service(service, statement);
            self.findings.push(finding.with_remedy(remedy));
        }
    }
}
