//! Lets a deployer delete the volumes of a project that it has first deployed as disposable, such as a preview.

use actors_state::{api::Error, store::View};
use protocol::{
    image_volume::VolumeOwner, objects::Kind, operator::resource_name, swarm::VolumeRecord,
};

use super::{refuse_unless, spec::SharedVolumes};

/// Checks that the deployer with a name may delete a volume.
pub(super) fn check_removal(deployer: &str, volume: &str, view: &View) -> Result<(), Error> {
    let key = view.named(Kind::Resource, &resource_name(deployer));
    let mut is_own = false;
    let mut is_needed = SharedVolumes::of(view).contains(volume);

    for record in view.projects().filter_map(|(_, project)| project.data) {
        let is_disposable =
            !record.is_protected && key.is_some_and(|id| id.as_str() == record.disposable_by);
        let is_owner = record.own_volumes.iter().any(|own| own == volume);

        if is_disposable {
            is_own |= is_owner;
        } else {
            is_needed |= is_owner || record.uses.iter().any(|one| one.location == volume);
        }
    }

    refuse_unless(
        is_own && !is_needed && !may_be_older(volume, view),
        "delete a volume, unless it has created it with `up --disposable`",
    )
}

/// Whether a node may have had a volume before its first task, as from Compose. Only a search of the nodes rules that
/// out. The volume of an image is searched for later, but its name has the ID of its service.
fn may_be_older(volume: &str, view: &View) -> bool {
    let search = view.state::<VolumeRecord>(volume);
    let was_absent = search.is_some_and(|record| record.found_node_ids.is_empty());

    !was_absent && VolumeOwner::of_volume(volume).is_none()
}
