//! Warns if a new project looks like a removed one under another name. The names of volumes begin with that of their
//! project, so renaming its folder is enough to start with empty ones.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use compose::Stack;
use protocol::{
    finding::{Finding, FindingCode},
    swarm::LocalVolume,
};
use rollout::NAMESPACE_LABEL;
use swarm_client::{Client, Error};
use tokio::time::timeout;

use super::last_folders::LastFolders;

/// How long a node that hangs can delay the deployment.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);

/// Names the unused volumes that a new project would have under another name. A failed search stops no deployment.
pub(super) async fn find(
    client: &mut Client,
    stack: &Stack,
    folders: &LastFolders,
) -> Vec<Finding> {
    let Ok(Ok(warnings)) = timeout(SEARCH_TIMEOUT, search(client, stack, folders)).await else {
        return Vec::new();
    };

    warnings.iter().map(|text| FindingCode::VolumeEmpty.about(&stack.name, text)).collect()
}

/// Returns a warning for each volume that no node has, but that another project has under its own name. That project
/// must be removed, or have lost its folder.
async fn search(
    client: &mut Client,
    stack: &Stack,
    folders: &LastFolders,
) -> Result<Vec<String>, Error> {
    let containers = stack.services.iter().filter_map(|service| service.spec.container());
    let mounts = containers.flat_map(|container| &container.mounts);
    let wanted: BTreeSet<&str> = mounts
        .filter(|mount| mount.binds() && !mount.is_device_volume())
        .map(|mount| mount.source.as_str())
        .collect();
    if wanted.is_empty() {
        return Ok(Vec::new());
    }

    let specs = client.service_specs().await?;
    let deployed = BTreeSet::from_iter(specs.iter().filter_map(|spec| spec.label(NAMESPACE_LABEL)));
    let mut copies = client.local_volumes(None).await?.volumes;
    copies.retain(|copy| match copy.labels.get(NAMESPACE_LABEL) {
        Some(project) if deployed.contains(project.as_str()) => folders.is_gone(project),
        Some(_removed_project) => copy.users.is_empty(),
        None => false,
    });

    let mut warnings = BTreeMap::new();
    for volume in wanted {
        if let Some(warning) = copies.iter().find_map(|copy| describe(&stack.name, volume, copy)) {
            warnings.insert(volume.to_owned(), warning);
        }
    }
    if warnings.is_empty() {
        return Ok(Vec::new());
    }

    // Unlike the list, a search also finds the volumes that Compose has created.
    let answer = client.search_local_volumes(warnings.keys().cloned().collect()).await?;
    Ok(answer.absent_names.iter().filter_map(|volume| warnings.remove(volume)).collect())
}

/// Returns a warning if the name of a bound copy differs from `volume` only in the project.
fn describe(project: &str, volume: &str, copy: &LocalVolume) -> Option<String> {
    let earlier = copy.labels.get(NAMESPACE_LABEL)?.as_str();
    let is_namesake = volume.strip_prefix(project)? == copy.name.strip_prefix(earlier)?;
    if earlier == project || !is_namesake || copy.binding != "bound" {
        return None;
    }

    if !copy.users.is_empty() {
        return Some(format!(
            "volume {volume} starts empty, and the project {earlier}, whose folder is gone, still \
             runs with {old}: if you have renamed that folder, run `swarmctl down`, and deploy \
             with `name: {earlier}` in the compose file",
            old = copy.name
        ));
    }

    Some(format!(
        "volume {volume} starts empty, and {old} of the project {earlier} is unused: if you have \
         renamed that project, give the volume `name: {old}` in the compose file to keep its data",
        old = copy.name
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn left_by_shop() -> LocalVolume {
        LocalVolume {
            name: "shop_data".to_owned(),
            binding: "bound".to_owned(),
            labels: [(NAMESPACE_LABEL.to_owned(), "shop".to_owned())].into(),
            ..Default::default()
        }
    }

    #[test]
    fn volume_of_a_removed_project_is_offered() {
        let warning = describe("store", "store_data", &left_by_shop()).unwrap();
        assert!(warning.contains("`name: shop_data`"), "{warning}");
    }

    #[test]
    fn running_project_is_offered_by_its_name() {
        let used = LocalVolume { users: vec!["shop_db.1".to_owned()], ..left_by_shop() };
        assert!(describe("store", "store_data", &used).unwrap().contains("`name: shop`"));
    }

    #[test]
    fn volume_with_another_name_is_not_offered() {
        assert_eq!(describe("store", "store_cache", &left_by_shop()), None);
    }
}
