//! Finds the copies that `up --renew-anon-volumes` has the leader empty.

use std::collections::BTreeMap;

use compose::{Stack, StackService};
use protocol::{
    anonymous_volume::is_in_series,
    image_volume::{VolumeOwner, is_generated_name},
    swarm::{LocalVolume, ServiceFacts},
    wire::Service,
};
use swarm_client::{Client, Error};

/// What the name of a volume with data that was set aside contains.
const ASIDE_MARK: &str = ".before-";

/// Lists the volumes of all nodes. Fails unless every node answers.
pub(super) async fn all_copies(client: &mut Client) -> Result<Vec<LocalVolume>, Error> {
    let listed = client.local_volumes(None).await?;
    if listed.has_all_answers() {
        return Ok(listed.volumes);
    }

    Err(Error::Failed(format!(
        "nothing was changed, because not all volumes are known: {}; start or remove that node",
        listed.warnings.join("; ")
    )))
}

/// Returns the copies of the anonymous volumes of a service, with only the fields that identify them.
pub(super) fn of_service(
    copies: &[LocalVolume],
    stack: &str,
    service: &StackService,
    deployed: Option<&Service>,
) -> Vec<LocalVolume> {
    let is_own = |copy: &&LocalVolume| {
        is_anonymous_in(service, stack, &copy.name)
            || is_of_image(service.spec.name(), deployed, &copy.name)
            || is_adopted_by(service, copy)
    };
    let identity = |LocalVolume { node_id, name, executor, .. }| LocalVolume {
        node_id,
        name,
        executor,
        ..Default::default()
    };

    copies.iter().filter(is_own).cloned().map(identity).collect()
}

/// Lists each renewed copy also for the services that have it through `volumes_from`, so that they stop too.
pub(super) fn add_to_sharers(facts: &mut BTreeMap<String, ServiceFacts>, stack: &Stack) {
    let mut renewed = BTreeMap::new();
    for (owner, of_owner) in facts.iter() {
        renewed.insert(owner.clone(), of_owner.renewed_volumes.clone());
    }

    for sharer in stack.services.iter().filter(|service| !service.volume_sources.is_empty()) {
        // The owner may be the source of a source.
        let of_others = renewed.iter().filter(|(owner, _)| *owner != sharer.spec.name());
        let mut shared = Vec::from_iter(of_others.flat_map(|(_, copies)| copies.clone()));

        shared.retain(|copy| {
            let mut mounts = sharer.spec.task.iter().flat_map(|task| task.binding_mounts());
            mounts.any(|mount| mount.first_volume() == copy.name)
        });
        if let Some(own) = facts.get_mut(sharer.spec.name()) {
            own.renewed_volumes.append(&mut shared);
        }
    }
}

/// Whether a volume stands for an anonymous one in the files of a service, in any of its slots.
fn is_anonymous_in(service: &StackService, stack: &str, volume: &str) -> bool {
    let mounts = service.spec.container().into_iter().flat_map(|container| &container.mounts);
    let mut anonymous = mounts.filter(|mount| service.spec.has_as_anonymous(stack, mount));

    anonymous.any(|mount| is_in_series(mount.first_volume(), volume))
}

/// Whether a volume is one that the image of a service declares. For a service that is not deployed, the leader picks
/// those that it will get.
fn is_of_image(name: &str, deployed: Option<&Service>, volume: &str) -> bool {
    let is_owner = VolumeOwner::of_volume(volume).is_some_and(|owner| {
        owner.service == name && deployed.is_none_or(|service| owner.service_id == service.id)
    });
    is_owner && !volume.contains(ASIDE_MARK)
}

/// Whether a slot of a service has kept a volume of a container that `stack deploy` has started.
fn is_adopted_by(service: &StackService, copy: &LocalVolume) -> bool {
    let mut mounts = service.spec.container().into_iter().flat_map(|container| &container.mounts);
    let is_own_slot =
        |user: &String| user.rsplit_once('.').is_some_and(|(name, _)| name == service.spec.name());

    is_generated_name(&copy.name)
        && copy.users.iter().any(is_own_slot)
        && mounts.all(|mount| mount.source != copy.name)
}
