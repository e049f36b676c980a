//! Looks at the sources of a project's bind mounts, and has `rollout::mounts` plan what becomes of them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use protocol::{finding::Finding, swarm::MissingPaths};
use rollout::mounts::{
    self, ClusterSnapshot, DeclaredSources, FileFacts, FileKind, MountPlan, ProjectFolder,
    bind_mounts,
};

use crate::{Diagnostic, FileRole, SECRET_BYTES_MAX, Stack};

impl Stack {
    /// Rewrites the bind mounts of a Compose project for a cluster. The specs of a plain stack stay as they are.
    pub fn plan_mounts(
        &mut self,
        cluster: &ClusterSnapshot<'_>,
        missing_paths: &MissingPaths,
    ) -> Result<(MountPlan, Vec<Finding>), Diagnostic> {
        let Some(path) = &self.project_folder else { return Ok(Default::default()) };

        let mut files = BTreeMap::new();
        for mount in self
            .services
            .iter()
            .chain(&self.unselected)
            .flat_map(|service| bind_mounts(&service.spec))
        {
            files.insert(mount.source.clone(), file_facts(Path::new(&mount.source)));
        }
        let declared = self.declared_sources(files.keys());
        let large_files =
            BTreeSet::from_iter(files.keys().filter(|path| is_large_file(path)).cloned());
        let relative_sources = &self.relative_sources;
        let unselected = self.unselected.iter().map(|service| &service.spec).collect();
        let project =
            ProjectFolder { stack: &self.name, path, relative_sources, unselected, files };

        let specs = self.services.iter_mut().map(|service| &mut service.spec).collect();
        let planned = mounts::plan_with_path_facts(
            &project,
            specs,
            cluster,
            &declared,
            missing_paths,
            &large_files,
        );

        planned.map_err(|refusal| {
            let refused = self.service(&refusal.service).expect("the plan has got only these");
            refused.place.diagnostic(refusal.reason)
        })
    }

    /// Whether the files name the source of a bind mount by a path such as `../shared` or `~/data`.
    pub fn is_written_as_relative(&self, source: &str) -> bool {
        self.relative_sources.contains_key(source)
    }

    /// Sorts sources by the longest declaration that covers them.
    fn declared_sources<'s>(&self, sources: impl Iterator<Item = &'s String>) -> DeclaredSources {
        let mut sorted = DeclaredSources::default();
        for source in sources {
            let Some(declared) =
                Path::new(source).ancestors().find_map(|outer| self.data.files.get(outer))
            else {
                continue;
            };
            let of_role = if declared.value == FileRole::Data {
                &mut sorted.data
            } else {
                &mut sorted.source
            };
            of_role.insert(source.clone());
        }
        sorted
    }
}

fn is_large_file(path: &str) -> bool {
    fs::metadata(path).is_ok_and(|file| file.is_file() && file.len() > SECRET_BYTES_MAX as u64)
}

fn file_facts(path: &Path) -> FileFacts {
    let kind = match path.try_exists() {
        Ok(false) => FileKind::Absent,
        Ok(true) if path.is_dir() => FileKind::Folder,
        // An unreadable path fails when it is sent, with the reason.
        Ok(true) | Err(_) => FileKind::Other,
    };
    FileFacts { kind, resolved: resolved(path).display().to_string() }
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
