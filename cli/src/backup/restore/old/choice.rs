//! Chooses the volumes that are restored from a snapshot of release 0.6.

use protocol::{
    remedy,
    restore_plan::saved_name,
    swarm::{
        PlaceUse, PlannedRestore, RestoreSource, RestoreStep, RestoredServices, SavedGroup,
        SavedVolume, VolumeCatalog,
    },
    wire::{Node, ServiceSpec, node_status::State},
};
use rollout::NAMESPACE_LABEL;

use crate::backup::times;

/// What is restored of a backup, and what is not.
#[derive(Default)]
pub(super) struct Choice<'c> {
    pub(super) volumes: Vec<&'c SavedVolume>,
    pub(super) notices: Vec<String>,
    pub(super) refusals: Vec<String>,
    rejoining_volumes: Vec<String>,
}

pub(super) fn of_services<'c>(
    catalog: &'c VolumeCatalog,
    wanted: &RestoredServices,
    specs: &[ServiceSpec],
) -> Choice<'c> {
    let volumes = catalog.volumes().filter(|volume| is_wanted(volume, wanted, catalog, specs));
    let mut choice = Choice { volumes: volumes.collect(), ..Default::default() };

    for name in &wanted.services {
        let alone = RestoredServices { services: vec![name.clone()], ..wanted.clone() };
        if !choice.volumes.iter().any(|volume| is_wanted(volume, &alone, catalog, specs)) {
            choice.refusals.push(format!(
                "no snapshot has data of service {name} up to that time: leave it out to restore \
                 the others"
            ));
        }
    }
    choice
}

fn is_wanted(
    volume: &SavedVolume,
    wanted: &RestoredServices,
    catalog: &VolumeCatalog,
    specs: &[ServiceSpec],
) -> bool {
    let uses = Vec::from_iter(uses_of(catalog, &volume.name));
    if uses.is_empty() {
        return wanted.project.is_empty() && wanted.services.contains(&volume.name);
    }

    let is_named = |service: &str| {
        let is_its_name = |name: &String| {
            name == service || compose::project_service_name(&wanted.project, name) == service
        };
        wanted.services.is_empty() || wanted.services.iter().any(is_its_name)
    };
    // A service that only reads the data of others must not set them back.
    let has_writer = uses.iter().any(|one| one.is_written);
    let mut owners = uses.iter().filter(|one| one.is_written || !has_writer);

    // A use names no stack that `stack deploy` has created, so the label of its service tells.
    let is_in_stack = |service: &str| {
        let spec = specs.iter().find(|spec| spec.name() == service);
        spec.and_then(|spec| spec.label(NAMESPACE_LABEL)) == Some(wanted.project.as_str())
    };

    owners.any(|one| {
        (one.project == wanted.project || is_in_stack(&one.service)) && is_named(&one.service)
    })
}

fn uses_of<'c>(catalog: &'c VolumeCatalog, place: &'c str) -> impl Iterator<Item = &'c PlaceUse> {
    catalog.uses.iter().flat_map(|listed| &listed.uses).filter(move |one| one.place == place)
}

/// Chooses the data that is bound to a lost node now, wherever it was at the time of the backup.
pub(super) fn of_lost_node<'c>(
    catalog: &'c VolumeCatalog,
    present: &VolumeCatalog,
    specs: &[ServiceSpec],
    node_id: &str,
) -> Choice<'c> {
    let is_lost = |data: &SavedGroup| data.node_id == node_id;
    let rejoining = rejoining_data(present, specs, is_lost);

    let mut choice = Choice::default();
    for data in present.groups.iter().filter(|data| is_lost(data)) {
        if rejoining.contains(&data) {
            choice.note_rejoin(data);
            continue;
        }

        for volume in &data.volumes {
            match saved_copy(catalog, present, volume) {
                Some(saved) => choice.volumes.push(saved),
                None => choice.refusals.push(format!(
                    "{} on {} has no snapshot",
                    label_of(volume),
                    data.node_name
                )),
            }
        }
    }
    choice
}

/// Chooses all data, apart from that of members which rejoin their groups. The nodes with the `ready` IDs run.
pub(super) fn of_all_lost_nodes<'c>(
    catalog: &'c VolumeCatalog,
    present: &VolumeCatalog,
    specs: &[ServiceSpec],
    ready: &[&str],
) -> Choice<'c> {
    let mut choice = Choice { volumes: catalog.volumes().collect(), ..Default::default() };

    // A new node has only what an interrupted rebuild has restored there.
    let has_survived = |data: &SavedGroup| {
        let is_old_node = catalog.groups.iter().any(|saved| saved.node_id == data.node_id);
        is_old_node && ready.contains(&data.node_id.as_str())
    };
    for data in rejoining_data(present, specs, |data| !has_survived(data)) {
        choice.note_rejoin(data);

        let saved = data.volumes.iter().filter_map(|volume| saved_copy(catalog, present, volume));
        let saved = Vec::from_iter(saved);
        choice.volumes.retain(|volume| !saved.contains(volume));
    }
    choice
}

/// Returns the lost data of members whose groups still have data. Older data would contradict what the other members have
/// agreed on since.
fn rejoining_data<'p>(
    present: &'p VolumeCatalog,
    specs: &[ServiceSpec],
    is_lost: impl Fn(&SavedGroup) -> bool,
) -> Vec<&'p SavedGroup> {
    let groups_of = |data: &SavedGroup| {
        let uses = data.volumes.iter().flat_map(|volume| uses_of(present, &volume.name));
        let group_of = |one: &PlaceUse| {
            let group = specs.iter().find(|spec| spec.name() == one.service)?.group()?;
            Some((one.project.clone(), group))
        };
        Vec::from_iter(uses.filter(|one| one.is_written).filter_map(group_of))
    };
    let (mut lost, surviving): (Vec<_>, Vec<_>) =
        present.groups.iter().partition(|data| is_lost(data));
    let groups_with_data = Vec::from_iter(surviving.into_iter().flat_map(groups_of));

    lost.retain(|data| groups_of(data).iter().any(|group| groups_with_data.contains(group)));
    lost
}

/// Returns what users call a volume. That of a folder has a generated name.
fn label_of(volume: &SavedVolume) -> &str {
    volume.project_path().map_or(&volume.name, |original| &original.path)
}

/// Finds a present volume in a backup. Its users tell the copies of several replicas apart.
fn saved_copy<'c>(
    catalog: &'c VolumeCatalog,
    present: &VolumeCatalog,
    volume: &SavedVolume,
) -> Option<&'c SavedVolume> {
    let name = saved_name(&volume.name, catalog, present);
    let shares_user =
        |saved: &SavedVolume| saved.users.iter().any(|user| volume.users.contains(user));

    catalog.volumes().find(|saved| {
        saved.name == name
            && (shares_user(saved) || saved.users.is_empty() || volume.users.is_empty())
    })
}

impl Choice<'_> {
    fn note_rejoin(&mut self, data: &SavedGroup) {
        let release = |name: &String| remedy::release_volume(name).to_string();

        self.notices.push(format!(
            "{} is not restored, because other members of its group have data: let it rejoin them with {}",
            data.label(),
            Vec::from_iter(data.names().iter().map(release)).join(" and ")
        ));
        self.rejoining_volumes.extend(data.names());
    }

    /// Refuses the data of a node that may only be cut off, and may still run its tasks.
    pub(super) fn refuse_data_of_absent_nodes(
        &mut self,
        catalog: &VolumeCatalog,
        present: &VolumeCatalog,
        nodes: &[Node],
    ) {
        let is_absent = |home: &&SavedGroup| {
            nodes.iter().any(|node| node.id == home.node_id && !is_ready(node))
        };

        for home in present.groups.iter().filter(is_absent) {
            let mut saved = home.volumes.iter().filter_map(|one| saved_copy(catalog, present, one));
            if saved.any(|volume| self.volumes.contains(&volume)) {
                self.refusals.push(format!(
                    "cannot restore {}: node {} is not ready: wait for it, or if it is lost, run {}",
                    home.label(),
                    home.node_name,
                    remedy::replace_node(&home.node_name)
                ));
            }
        }
    }

    pub(super) fn into_plan(mut self, catalog: &VolumeCatalog, taken_at: i64) -> PlannedRestore {
        let is_chosen = |volume: &SavedVolume| {
            self.volumes.iter().any(|one| one.archive_id == volume.archive_id)
        };
        let source_of = |volume: &SavedVolume| RestoreSource {
            label: label_of(volume).to_owned(),
            taken_at,
            ..Default::default()
        };

        let mut steps = Vec::new();
        for mut group in catalog.groups.iter().cloned() {
            group.volumes.retain(is_chosen);
            if !group.volumes.is_empty() {
                let sources = group.volumes.iter().map(source_of).collect();
                steps.push(RestoreStep { group: Some(group), sources, ..Default::default() });
            }
        }

        self.notices.push(
            "This snapshot is from release 0.6, so the restore ends if this command does."
                .to_owned(),
        );
        PlannedRestore {
            steps,
            notices: self.notices,
            refusals: self.refusals,
            rejoining_volumes: self.rejoining_volumes,
            now: times::now(),
            ..Default::default()
        }
    }
}

pub(super) fn is_ready(node: &Node) -> bool {
    node.status.as_ref().is_some_and(|status| status.state() == State::Ready)
}
