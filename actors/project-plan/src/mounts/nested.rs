//! Lets a service that mounts an outer folder see the live data inside it, as a backup job with `./data:ro` must see what
//! a database writes to `./data/db`.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    slice,
};

use protocol::{
    finding::FindingCode,
    project_path::volume_of,
    swarm::{MountPlace, mount_source::Kind},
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

    /// Adds mounts so that a service which begins to mount a writable folder gets the data that earlier deployments have put
    /// outside that folder's place. For example, `./data` has moved into a volume, and a new service mounts `.:/app`.
    ///
    /// The service gets a warning for the data that it cannot mount.
    pub(super) fn add_data_of_writable_folders(&mut self, spec: &mut ServiceSpec) {
        let is_written =
            |mount: &&Mount| !self.sources.is_of_node(mount) && self.sources.is_writable(mount);

        for outer in Vec::from_iter(spec.bind_mounts().filter(is_written).cloned()) {
            for inner in self.data_inside(&outer) {
                let around = spec.task.as_ref().and_then(|task| task.mount_around(&inner.target));
                if around != Some(&outer) || self.has_run_without(spec.name(), &outer, &inner) {
                    continue;
                }

                if self.can_add_volume(spec, &outer, &inner) {
                    self.shared_sources.insert(inner.source.clone());
                    let Some(container) = spec.container_mut() else { return };
                    container.mounts.push(inner);
                } else if self.is_mounted_directly(&outer) {
                    // A sent folder has the warning of `find_sources_inside_volumes`.
                    self.warn_of_copy(spec, &inner);
                }
            }
        }
    }

    /// Warns if a service mounts a path of a node, such as `/srv`, out of which a move has taken data of the project.
    pub(super) fn find_data_moved_out_of_node_paths(&mut self, spec: &ServiceSpec) {
        for former in &self.cluster.project.former_folders {
            let key = &former.key;
            let is_volume = self.cluster.record.places.get(key).is_some_and(MountPlace::is_volume);
            let is_mounted =
                spec.bind_mounts().any(|mount| self.sources.key(mount) == key.as_str());
            if !is_volume || is_mounted {
                continue;
            }

            for outer in spec.bind_mounts() {
                if self.sources.is_of_node(outer)
                    && let Some(target) = target_inside(outer, &former.path)
                {
                    let statement = format!(
                        "{target} lacks the live data of {key}, which has moved to volume {}",
                        former.volume
                    );
                    let remedy = format!("if it needs that, mount {key} itself");
                    let finding = FindingCode::MountElsewhere.of_service(spec.name(), statement);
                    self.findings.push(finding.with_remedy(remedy));
                }
            }
        }
    }

    /// Whether a service has had `outer` without `inner`. Adding `inner` would then replace its containers, and hide what they
    /// have written there. A new service may be a renamed one, so for it any service with a mount at the target of `outer` counts.
    fn has_run_without(&self, service: &str, outer: &Mount, inner: &Mount) -> bool {
        if !self.cluster.record.places.contains_key(self.sources.key(outer)) {
            return false;
        }

        let mut targets = BTreeMap::<&str, BTreeSet<&Path>>::new();
        for (name, deployed) in &self.cluster.deployed {
            let mounted = deployed.mounts.iter().map(|mount| Path::new(&mount.target));
            targets.entry(name.as_str()).or_default().extend(mounted);
        }
        for used in &self.cluster.project.record.uses {
            targets.entry(used.service.as_str()).or_default().insert(Path::new(&used.target));
        }
        targets.retain(|_, paths| paths.contains(Path::new(&outer.target)));

        let lacks_inner = |paths: &BTreeSet<&Path>| !paths.contains(Path::new(&inner.target));
        match targets.get(service) {
            Some(own) => lacks_inner(own),
            None => targets.values().any(lacks_inner),
        }
    }

    /// Whether the data of `inner` is in a volume on a node on which a service can also have `outer`. The replicas that share
    /// a writable folder run on one node anyway.
    fn can_add_volume(&self, spec: &ServiceSpec, outer: &Mount, inner: &Mount) -> bool {
        let is_volume = self.recorded_place(inner).is_some_and(MountPlace::is_volume);
        let has_data = !self.nodes_of_sources(slice::from_ref(inner)).is_empty();
        // The engine cannot create a mount point in a read-only folder.
        let has_mount_point = !outer.readonly || self.kind_of(inner) == Some(Kind::Folder);

        let own_sources = spec.bind_mounts().filter(|mount| self.recorded_place(mount).is_some());
        let sources = Vec::from_iter(own_sources.chain([inner]).cloned());
        let has_node = !is_global(spec) && self.has_node_with_data(spec, &sources);

        is_volume && has_data && has_mount_point && has_node
    }

    fn is_mounted_directly(&self, mount: &Mount) -> bool {
        match self.recorded_place(mount) {
            Some(place) => !place.is_volume(),
            None => self.cluster.local_node.is_some(),
        }
    }

    /// Whether a writable folder has `inner` within its own place, or will have once both are placed.
    fn has_within_place(&self, outer: &Mount, inner: &Mount) -> bool {
        let Some(place) = self.cluster.record.places.get(self.sources.key(inner)) else {
            return true;
        };

        let is_same_source = Path::new(&inner.source) == Path::new(&outer.source);
        let shares_volume = !place.part_of.is_empty()
            && Path::new(self.sources.key(outer)).starts_with(&place.part_of);
        let is_within_path = self.recorded_place(outer).is_some_and(|around| {
            !around.path.is_empty()
                && around.node_id == place.node_id
                && Path::new(&place.path).starts_with(&around.path)
        });
        is_same_source || shares_volume || is_within_path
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
        let is_single = !is_global(spec) && spec.replicas_max() <= Some(1);
        is_single && self.has_node_with_data(spec, nested)
    }

    fn has_node_with_data(&self, spec: &ServiceSpec, nested: &[Mount]) -> bool {
        let nodes = self.nodes_with_data(spec, nested);
        nodes.len() <= 1 && nodes.iter().all(|node| self.is_allowed_on(spec, node))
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

        nodes.extend(self.nodes_of_sources(nested));
        nodes.remove("");
        nodes
    }

    /// Returns the nodes with the data of these mounts.
    fn nodes_of_sources(&self, nested: &[Mount]) -> BTreeSet<&str> {
        let mut nodes = BTreeSet::<&str>::new();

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

    /// Returns a mount like `outer` for each outermost written folder inside its source whose data lies elsewhere.
    pub(super) fn data_inside(&self, outer: &Mount) -> Vec<Mount> {
        let mut nested = Vec::<Mount>::new();

        for source in self.sources.keys.keys() {
            let Ok(rest) = Path::new(source).strip_prefix(&outer.source) else { continue };
            let target = Path::new(&outer.target).join(rest).display().to_string();
            let inner = Mount { source: source.clone(), target, ..outer.clone() };

            let is_folder = matches!(self.kind_of(&inner), Some(Kind::Folder | Kind::Absent));
            let is_covered =
                nested.iter().any(|other| Path::new(source).starts_with(&other.source));
            let is_shown = self.sources.is_writable(outer) && self.has_within_place(outer, &inner);
            if is_folder
                && !is_covered
                && !is_shown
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

/// Returns where a container sees a `path` of its node through `outer`. The root folder is left out, because monitoring
/// tools mount it on every node.
fn target_inside(outer: &Mount, path: &str) -> Option<String> {
    let source = Path::new(&outer.source);
    source.parent()?;

    let rest = Path::new(path).strip_prefix(source).ok()?;
    Some(Path::new(&outer.target).join(rest).display().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moved_folder_is_missed_in_the_folders_around_it_except_the_root() {
        let target_through = |source: &str| {
            let outer =
                Mount { source: source.into(), target: "/host".into(), ..Default::default() };
            target_inside(&outer, "/srv/shop/data")
        };

        assert_eq!(target_through("/srv").as_deref(), Some("/host/shop/data"));
        assert_eq!(target_through("/srv/blog"), None);
        assert_eq!(target_through("/"), None);
    }
}
