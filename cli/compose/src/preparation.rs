//! Describes a stack and the sources of its bind mounts for the plan of a deployment, and applies the answer.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use protocol::{
    project_path::may_be_data,
    swarm::{
        self, MountSource, Preparation, PrepareRequest, ProjectCheckout,
        mount_source::{Declaration, Kind},
    },
};

use crate::{Condition, FileRole, SECRET_BYTES_MAX, Stack, StackService};

impl Stack {
    /// Returns the request to prepare this stack. `local_node` is the node that can mount the project folder, if any.
    pub fn prepare_request(&self, local_node: Option<&str>) -> PrepareRequest {
        let message = |service: &StackService| service.message(service.spec.clone());
        let checkout = self.project_folder.as_ref().map(|folder| ProjectCheckout {
            folder: folder.display().to_string(),
            node_id: local_node.unwrap_or_default().to_owned(),
            sources: self.mount_sources(),
            unused_data_paths: self.unused_data_paths(folder),
            ..Default::default()
        });

        PrepareRequest {
            project: self.name.clone(),
            checkout,
            services: self.services.iter().map(message).collect(),
            unselected_services: self.unselected.iter().map(message).collect(),
            external_networks: self.external_networks.iter().map(|one| one.value.clone()).collect(),
            ..Default::default()
        }
    }

    /// Gives the services their prepared specs, and leaves out those that stay as they are deployed. Fails with the text
    /// of a refusal.
    pub fn apply_preparation(&mut self, preparation: &Preparation) -> Result<(), String> {
        if let Some(refusal) = &preparation.refusal {
            return Err(match self.service(&refusal.service) {
                Some(refused) => refused.place.diagnostic(&refusal.reason).to_string(),
                None => refusal.reason.clone(),
            });
        }

        self.engine_networks.clone_from(&preparation.engine_networks);

        let kept = BTreeSet::from_iter(preparation.kept_services.iter().map(String::as_str));
        if !kept.is_empty() {
            self.retain(|service| !kept.contains(service.spec.name()));
        }

        // The answer has the remaining services in their order.
        if preparation.services.len() != self.services.len() {
            return Err("the plan of the deployment is incomplete: try again".to_owned());
        }
        for (service, prepared) in self.services.iter_mut().zip(&preparation.services) {
            service.adopt(prepared);
        }
        Ok(())
    }

    fn mount_sources(&self) -> BTreeMap<String, MountSource> {
        let services = self.services.iter().chain(&self.unselected);
        let mut sources = BTreeMap::new();

        for mount in services.flat_map(|service| service.spec.bind_mounts()) {
            let path = Path::new(&mount.source);
            let source = MountSource {
                written_path: self.relative_sources.get(&mount.source).cloned(),
                resolved_path: resolved(path).display().to_string(),
                kind: kind_of(path).into(),
                declaration: self.declaration_of(path).into(),
                is_empty: is_empty_folder(path),
                ..Default::default()
            };
            sources.insert(mount.source.clone(), source);
        }
        sources
    }

    /// Returns the folders in the project to which only inactive services write, and that are meant for data.
    fn unused_data_paths(&self, project_folder: &Path) -> Vec<String> {
        let is_for_data = |source: &&String| {
            let path = Path::new(source);
            let is_declared =
                kind_of(path) == Kind::Folder && self.declaration_of(path) == Declaration::Data;

            path.starts_with(project_folder) && (is_declared || lacks_files(path))
        };

        self.inactive_writes.iter().filter(is_for_data).cloned().collect()
    }

    /// Returns what the innermost entry of `x-swarm.files` around a source says.
    fn declaration_of(&self, source: &Path) -> Declaration {
        match source.ancestors().find_map(|outer| self.data.files.get(outer)) {
            None => Declaration::Undeclared,
            Some(declared) if declared.value == FileRole::Data => Declaration::Data,
            Some(_) => Declaration::Source,
        }
    }
}

impl StackService {
    /// Takes the spec and the conditions of the dependencies from a prepared service.
    fn adopt(&mut self, prepared: &swarm::StackService) {
        let own_credentials =
            self.spec.container().and_then(|container| container.pull_options.clone());
        self.spec = prepared.spec.clone().unwrap_or_default();

        // A response to a deployer hides all credentials, including those that it has sent.
        if own_credentials.is_some()
            && let Some(container) = self.spec.container_mut()
        {
            container.pull_options = own_credentials;
        }

        for (dependency, condition) in &mut self.depends_on {
            let number = prepared.depends_on.get(dependency).copied().unwrap_or_default();
            *condition = Condition::try_from(number).unwrap_or_default();
        }
    }
}

fn kind_of(path: &Path) -> Kind {
    if path.try_exists().is_ok_and(|exists| !exists) {
        return Kind::Absent;
    }

    match fs::metadata(path) {
        Ok(found) if found.is_dir() => Kind::Folder,
        Ok(found) if found.is_file() && found.len() > SECRET_BYTES_MAX as u64 => Kind::LargeFile,
        // An unreadable path fails when it is sent, with the reason.
        Ok(_) | Err(_) => Kind::File,
    }
}

/// Whether a path is a folder that has no file at any depth, apart from placeholders such as `.gitkeep`.
pub fn is_empty_folder(path: &Path) -> bool {
    let Ok(entries) = fs::read_dir(path) else { return false };

    entries.flatten().all(|entry| {
        let is_folder = entry.file_type().is_ok_and(|kind| kind.is_dir());
        !may_be_data(&entry.file_name()) || (is_folder && is_empty_folder(&entry.path()))
    })
}

/// Whether a path is missing, or is an empty folder.
pub fn lacks_files(path: &Path) -> bool {
    kind_of(path) == Kind::Absent || is_empty_folder(path)
}

/// Returns a path without symbolic links in the part that exists.
fn resolved(path: &Path) -> PathBuf {
    for ancestor in path.ancestors() {
        if let Ok(mut real) = ancestor.canonicalize()
            && let Ok(rest) = path.strip_prefix(ancestor)
        {
            real.extend(rest);
            return real;
        }
    }
    path.to_owned()
}
