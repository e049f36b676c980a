//! Keeps `start` and `restart` from going on with the earlier target of a link such as `./data`. Only `up` follows a link.
//!
//! A container mounts the target without links, so another target needs a new container. These commands promise to keep the
//! container and its own files.

use std::{
    env,
    path::{Path, PathBuf},
};

use compose::lacks_files;
use protocol::{swarm::CommandRequest, wire::Service};
use swarm_client::{Client, Error};

use super::origin;
use crate::stack::{
    command_runner,
    files::ProjectFiles,
    objects::{self, spec_of},
    options::DeployOptions,
};

/// A link that no longer leads to the path that its services mount.
struct ChangedLink {
    earlier_target: String,
    refusal: String,
}

/// Fails if a request would start one of the `services` of a project on the earlier target of a link.
pub(crate) async fn check_links(
    client: &mut Client,
    project: &str,
    services: &[Service],
    files: &ProjectFiles,
    request: &CommandRequest,
) -> Result<(), Error> {
    let links = changed_links(client, project, services, files).await?;
    if links.is_empty() {
        return Ok(());
    }

    // Only the plan knows which dependencies start too, and which services run already.
    let planned = command_runner::plan(client, request).await?;
    let specs = services.iter().map(spec_of);
    let started = specs.filter(|spec| {
        planned.steps().any(|step| step.name == spec.name() && !step.changes_nothing)
    });

    for mount in started.flat_map(|spec| spec.bind_mounts()) {
        if let Some(link) = links.iter().find(|link| link.earlier_target == mount.source) {
            return Err(Error::Failed(link.refusal.clone()));
        }
    }
    Ok(())
}

/// Returns the symbolic links that lead elsewhere than when `services` were deployed. For example, `./data` led to
/// `/disk1/data`, which the services still mount, and now leads to `/disk2/data`. Each result has the text of an error.
///
/// The links are read in the folder from which the project was last deployed. A broken link, or one whose new target has no
/// files, is left out. Returns nothing if this machine is no node, the services have no bind mounts, or no folder is recorded.
async fn changed_links(
    client: &mut Client,
    project: &str,
    services: &[Service],
    files: &ProjectFiles,
) -> Result<Vec<ChangedLink>, Error> {
    let mounts = services.iter().flat_map(|service| spec_of(service).bind_mounts());
    let sources = Vec::from_iter(mounts.map(|mount| &mount.source));

    let local_node = DeployOptions::default().mounts.local_node(client).map(str::to_owned);
    let Some(node_id) = local_node else { return Ok(Vec::new()) };
    if sources.is_empty() {
        return Ok(Vec::new());
    }

    let stored = objects::stored_stack(client, project).await?;
    let Some(last) = stored.data.and_then(|record| record.origin) else { return Ok(Vec::new()) };
    let folder = Path::new(&last.folder);
    let identity = origin::of_folder(folder).folder_identity;

    // `key` is a path as the compose files write it, such as `./data`. `place` is the node and the real path that were
    // deployed for it.
    let mut links = Vec::new();
    for (key, place) in &stored.places {
        let is_mounted_here = place.node_id == node_id && sources.contains(&&place.path);
        let was_link_in_folder = place.is_linked_from(&identity);
        if !is_mounted_here || !was_link_in_folder {
            continue;
        }

        let link = match key.strip_prefix("~/") {
            Some(inner) => env::home_dir().unwrap_or_default().join(inner),
            None => folder.join(key),
        };
        if let Some(target) = other_target(&link, Path::new(&place.path)) {
            let refusal = format!(
                "nothing was changed, because {key} now leads to {}, and its services still have \
                 {}: to replace their containers by ones with the new target, run `{}` in {}",
                target.display(),
                place.path,
                files.up_command(),
                last.folder
            );
            links.push(ChangedLink { earlier_target: place.path.clone(), refusal });
        }
    }
    Ok(links)
}

/// Returns the target of a link, if that has files and the `mounted` path does not lead there.
fn other_target(link: &Path, mounted: &Path) -> Option<PathBuf> {
    let target = link.canonicalize().ok()?;
    // After a move to another disk, the mounted path may itself be a link to the target.
    let is_mounted = mounted.canonicalize().is_ok_and(|resolved| resolved == target);

    (!is_mounted && !lacks_files(&target)).then_some(target)
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink};

    use super::*;

    #[test]
    fn link_has_changed_only_if_the_mounted_path_leads_elsewhere() {
        let folder = tempfile::tempdir().unwrap();
        let link = folder.path().join("data");
        let mounted = folder.path().join("disk1");
        let target = folder.path().join("disk2");
        fs::create_dir(&target).unwrap();
        fs::write(target.join("table"), "rows").unwrap();
        symlink(&target, &link).unwrap();

        assert_eq!(other_target(&link, &mounted), Some(target.canonicalize().unwrap()));

        symlink(&target, &mounted).unwrap();

        assert_eq!(other_target(&link, &mounted), None);
    }
}
