//! Lets a service that reads an outer folder see the live data inside it, as a backup job with `./data:ro` must see what
//! a database writes to `./data/db`.

use std::{collections::BTreeSet, path::Path};

use protocol::{
    finding::FindingCode,
    project_path::volume_of,
    swarm::mount_source::Kind,
    wire::{Mount, ServiceSpec},
};

use super::{MountPlanner, home::is_global, kept_files::kept_secret};
use crate::deployed::spec_of;

impl MountPlanner<'_> {
    /// Adds mounts so that a service sees the data that other services write inside its read-only folders. For example, it
    /// reads `./site`, and another service writes `./site/uploads`, whose data lies in a volume and not in this project folder.
    /// The reader then gets a read-only mount of `./site/uploads` too.
    ///
    /// If the reader cannot run on the node of that data, it gets a warning in place of the mounts.
    pub(super) fn add_nested_data(&mut self, spec: &mut ServiceSpec) {
        let is_only_read =
            |mount: &&Mount| !self.sources.is_of_node(mount) && !self.sources.is_writable(mount);

        for outer in Vec::from_iter(spec.bind_mounts().filter(is_only_read).cloned()) {
            // This project folder lacks `outer`, and the service keeps the files of an earlier deployment. `kept_files`
            // returns only files that already show the data inside them, so no mount is needed.
            if self.kept_files(&outer, spec).is_some() {
                continue;
            }

            // If the user has mounted something else between the two folders, that is meant to hide the data.
            let is_directly_inside = |inner: &Mount| {
                spec.task.as_ref().and_then(|task| task.mount_around(&inner.target)) == Some(&outer)
            };
            let mut nested = self.data_inside(&outer);
            nested.retain(is_directly_inside);
            let Some(first) = nested.first() else { continue };

            if !self.can_run_beside(spec, &nested) {
                self.warn_of_copy(spec, first);
                continue;
            }

            // The engine cannot create a mount point in a read-only folder, so each mount point must exist already.
            let service = spec.name().to_owned();
            let may_run_locally = self.may_run_locally(spec, &nested);
            let Some(container) = spec.container_mut() else { return };
            if self.kind_of(&outer) == Some(Kind::Absent) {
                // `outer` does not exist here, so a folder with only the mount points is uploaded in its place.
                container.mounts.retain(|mount| *mount != outer);
                self.send_missing_folder(outer, &nested, &service);
            } else if may_run_locally {
                // `outer` may be mounted directly, so skip the inner folders that it lacks. A sent copy gets them added.
                nested.retain(|inner| self.kind_of(inner) == Some(Kind::Folder));
            }
            container.mounts.extend(nested);
        }
    }

    /// Sends a folder with only the mount points for `nested`, in place of one that the checkout lacks. Without it, the target
    /// would be a writable folder of the container.
    fn send_missing_folder(&mut self, outer: Mount, nested: &[Mount], service: &str) {
        let deployed = self.cluster.project.service(service).map(spec_of);
        let Some(container) = deployed.and_then(ServiceSpec::container) else {
            return self.send_file(outer, service, None);
        };

        let has_mount_like =
            |mount: &Mount| container.mounts.iter().any(|old| old.target == mount.target);
        let has_same_mounts = !has_mount_like(&outer) && nested.iter().all(has_mount_like);
        if self.cluster.resets_places || !has_same_mounts {
            return self.send_file(outer, service, None);
        }

        // What was sent before has the mount points, and may have files. Earlier releases have sent nothing, which stays so,
        // because an unchanged deployment replaces no container.
        let mut sent = container.secrets.iter().filter_map(|old| kept_secret(container, old));
        if let Some((_, kept)) = sent.find(|(target, _)| *target == outer.target) {
            self.send_file(outer, service, Some(kept));
        }
    }

    /// Warns that a service sees only a copy at the target of `inner`, because it cannot run where the live data is.
    fn warn_of_copy(&mut self, spec: &ServiceSpec, inner: &Mount) {
        let key = self.sources.key(inner);
        let statement =
            format!("{} is a copy of this folder's {key}, and not the live data", inner.target);
        let finding = FindingCode::MountElsewhere.of_service(spec.name(), statement);
        self.findings.push(finding.with_remedy(format!("if it needs that, mount {key} itself")));
    }

    /// Whether a service has a single task, and one node has both its own data and that of these mounts.
    pub(super) fn can_run_beside(&self, spec: &ServiceSpec, nested: &[Mount]) -> bool {
        let nodes = self.nodes_with_data(spec, nested);

        let is_single = !is_global(spec) && spec.replicas_max() <= Some(1);
        is_single && nodes.len() <= 1 && nodes.iter().all(|node| self.is_allowed_on(spec, node))
    }

    /// Whether the project folder is on a node, and no data draws a service with these mounts to another one.
    fn may_run_locally(&self, spec: &ServiceSpec, nested: &[Mount]) -> bool {
        let Some(local) = self.cluster.local_node else { return false };
        self.nodes_with_data(spec, nested).iter().all(|node| *node == local)
    }

    /// Returns the nodes with the data of a service, and with that of these mounts.
    fn nodes_with_data(&self, spec: &ServiceSpec, nested: &[Mount]) -> BTreeSet<&str> {
        let own_node = self.plan.record.homes.get(spec.name()).map(String::as_str);
        let mut nodes = BTreeSet::from_iter(own_node.into_iter().chain(self.node_of_volumes(spec)));

        for inner in nested {
            let volume = volume_of(self.project.stack, self.sources.key(inner));
            let users = self
                .cluster
                .deployed
                .values()
                .filter(|user| user.mounts.iter().any(|mount| mount.source == volume));

            nodes.extend(users.filter_map(|user| user.node_id.as_deref()));
            nodes.extend(self.holders_of(&[volume]));
            nodes.extend(self.recorded_place(inner).map(|place| place.node_id.as_str()));
        }
        nodes.remove("");
        nodes
    }

    /// Returns a read-only mount for each outermost written folder inside the source of a mount.
    pub(super) fn data_inside(&self, outer: &Mount) -> Vec<Mount> {
        let mut nested = Vec::<Mount>::new();

        for source in self.sources.keys.keys() {
            let Ok(rest) = Path::new(source).strip_prefix(&outer.source) else { continue };
            let target = Path::new(&outer.target).join(rest).display().to_string();
            let inner = Mount { source: source.clone(), target, ..outer.clone() };

            let is_folder = matches!(self.kind_of(&inner), Some(Kind::Folder | Kind::Absent));
            let is_covered =
                nested.iter().any(|other| Path::new(source).starts_with(&other.source));
            if is_folder
                && !is_covered
                && self.sources.is_writable(&inner)
                && self.is_elsewhere(&inner)
            {
                nested.push(inner);
            }
        }
        nested
    }

    /// Whether tasks write a source to another place than this checkout.
    fn is_elsewhere(&self, mount: &Mount) -> bool {
        let is_recorded_elsewhere =
            self.recorded_place(mount).is_some_and(|place| !self.is_source_of(mount, &place.path));
        self.cluster.local_node.is_none() || is_recorded_elsewhere
    }
}
