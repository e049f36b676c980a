//! Warns where services will not get what the user expects: their files, their machine, or the requests from Traefik.

use std::path::Path;

use protocol::{finding::FindingCode, local_volume::is_system_path, wire::ServiceSpec};

use super::{MountPlanner, home::is_global};

impl MountPlanner<'_> {
    /// Warns if a service calls the machine that it runs on, and could run on any.
    pub(super) fn find_unplaced_host_gateway(&mut self, spec: &ServiceSpec) {
        let mut hosts = spec.container().into_iter().flat_map(|container| &container.hosts);
        let calls_its_node = hosts.any(|entry| entry.contains("host-gateway"));
        let is_placed = is_global(spec) || !spec.constraints().is_empty();

        if calls_its_node && !is_placed && self.cluster.nodes.len() > 1 {
            let statement = "host-gateway is whichever node runs the task";
            let remedy = "to reach a program on one machine, add a `node.hostname` constraint under \
                 deploy.placement";
            let finding = FindingCode::HostGateway.of_service(spec.name(), statement);
            self.findings.push(finding.with_remedy(remedy));
        }
    }

    /// Warns of sources inside a folder that has become a volume, because the two no longer share their files.
    pub(super) fn find_sources_inside_volumes(&mut self) {
        for (source, key) in &self.sources.keys {
            let Some(parent) = Path::new(source).parent() else { continue };

            let outer =
                self.plan.folders.iter().find(|(_, folder)| parent.starts_with(&folder.source));
            if let Some((volume, _)) = outer
                && !self.shared_sources.contains(source)
            {
                let message = format!(
                    "{key} is separate from its copy in volume {volume}: changes in one do not \
                     show in the other"
                );
                self.findings.push(FindingCode::MountElsewhere.about(key, message));
            }
        }
    }

    /// Warns of read-only sources that follow this checkout, while the writable folder around them stays in another.
    pub(super) fn find_sources_apart_from_their_data(&mut self) {
        let services = self.plan.direct_mounts.iter();
        for source_text in services.flat_map(|service| &service.read_only_sources) {
            let source = Path::new(source_text);
            let resolved = Path::new(&self.project.sources[source_text].resolved_path);

            for (outer, outer_key) in &self.sources.keys {
                let Some(place) = self.plan.record.places.get(outer_key) else { continue };
                let is_inside = source.parent().is_some_and(|parent| parent.starts_with(outer));
                let is_apart =
                    !source.starts_with(&place.path) && !resolved.starts_with(&place.path);
                if is_inside && is_apart {
                    let message = format!(
                        "{} is mounted from this project folder, but {outer_key} stays in {}",
                        self.sources.keys[source_text], place.path
                    );
                    let remedy =
                        format!("to read what tasks write there, mount {outer_key} itself");
                    let finding = FindingCode::MountElsewhere.about(outer_key, message);
                    self.findings.push(finding.with_remedy(remedy));
                }
            }
        }
    }

    /// Warns of a new path that is not sent, because it leads into the project only through a link.
    /// `${PWD}/data` can do that. Call it after folders are adopted, and before new paths get their places.
    pub(super) fn find_unsent_paths_behind_links(&mut self, spec: &ServiceSpec) {
        // Every path leads into the root folder.
        let is_in_root_folder = self.project.path.parent().is_none();
        if self.cluster.local_node.is_some() || is_in_root_folder {
            return;
        }

        for mount in spec.bind_mounts() {
            let key = self.sources.key(mount);
            let is_data_of_node = self.sources.is_of_node(mount) && !is_system_path(key);
            let has_place = self.plan.record.places.contains_key(key);
            if !is_data_of_node || has_place {
                continue;
            }

            let Some(facts) = self.project.sources.get(&mount.source) else { continue };
            if let Ok(inner) = Path::new(&facts.resolved_path).strip_prefix(self.project.path) {
                let statement = format!(
                    "{key} is a path of the node and is not sent, because it leads into this \
                     project only through a symbolic link"
                );
                let remedy = format!("unless the node has your files, write ./{}", inner.display());
                let finding = FindingCode::MountElsewhere.of_service(spec.name(), statement);
                self.findings.push(finding.with_remedy(remedy));
            }
        }
    }
}
