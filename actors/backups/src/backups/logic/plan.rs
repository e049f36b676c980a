//! Sorts the data and the dumps of a cluster into sets.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::Arc,
};

use actors_local_volumes::local_volumes::DataInventory;
use actors_state::store::View;
use protocol::{
    backups::repository_name,
    objects::Service,
    swarm::{
        BackupItem, BackupSet, BackupSettings, PlaceUse, PlaceUses, SavedGroup, SavedVolume,
        backup_item, backup_set::Kind,
    },
};

use rollout::NAMESPACE_LABEL;

use super::{labels::DataLabels, policy_of};

/// The key of the only item of the cluster's own set.
pub const STATE_KEY: &str = "state";

/// The most unsaved mounts that a set lists.
const UNSAVED_MAX: usize = 50;

/// What the backups of a cluster should contain now.
pub struct BackupPlan {
    /// By the names of their repositories.
    pub sets: BTreeMap<String, PlannedSet>,
    pub uses: PlaceUses,
    pub labels: Arc<DataLabels>,
    pub unsaved: Vec<UnsavedPlace>,
}

/// Data that no backup includes, or that the user saves in another way.
pub struct UnsavedPlace {
    /// For people.
    pub description: String,
    pub node_ids: BTreeSet<String>,
}

/// To whom some data belongs.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Owner {
    pub kind: Kind,
    pub name: String,
}

#[derive(Clone, Debug)]
pub struct PlannedSet {
    pub owner: Owner,
    /// The volumes of each are mounted together on one node.
    pub groups: Vec<SavedGroup>,
    pub dumps: Vec<PlannedDump>,
    /// For people: the writable mounts that no backup includes.
    pub unsaved: Vec<String>,
    labels: Arc<DataLabels>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct PlannedDump {
    /// That of its file.
    pub name: String,
    /// The full name of its service.
    pub service: String,
    /// `None` for the first replica that runs.
    pub slot: Option<u64>,
    pub command: Vec<String>,
}

impl BackupPlan {
    pub fn of(view: &View, settings: &BackupSettings) -> Self {
        let DataInventory { groups, uses, unsaved } = DataInventory::of(view);
        let saved_elsewhere = policy_of(settings).saved_elsewhere;
        let is_saved_elsewhere =
            |source: &str| saved_elsewhere.iter().any(|saved| Path::new(source).starts_with(saved));

        let owners = VolumeOwners::new(view, &uses);
        let labels = Arc::new(DataLabels::new(view, &uses));
        let mut plan = Self { sets: BTreeMap::new(), uses, labels, unsaved: Vec::new() };
        plan.set_of(Owner { kind: Kind::Cluster, name: String::new() });

        for mut group in groups {
            let left_out =
                group.volumes.extract_if(.., |volume| is_saved_elsewhere(source_of(volume)));
            plan.unsaved.extend(left_out.map(|volume| UnsavedPlace {
                description: format!("{}, which is saved elsewhere", source_of(&volume)),
                node_ids: [group.node_id.clone()].into(),
            }));

            if let Some(owner) = owners.of_group(&group) {
                plan.set_of(owner).groups.push(group);
            }
        }

        for (service, omission) in
            unsaved.into_iter().filter(|(_, omission)| !omission.is_dispensable)
        {
            let node_ids =
                view.tasks_of_service(&service.id).map(|task| task.node_id.to_string()).collect();
            plan.unsaved.push(UnsavedPlace { description: omission.message.clone(), node_ids });

            if !is_saved_elsewhere(&omission.source) {
                let listed = &mut plan.set_of(Owner::of_service(&service)).unsaved;
                listed.push(omission.message);
                listed.truncate(UNSAVED_MAX);
            }
        }

        for service in view.services() {
            let mut dumps = dumps_of(service, settings);
            dumps.retain(|dump| !saved_elsewhere.contains(&dump.name));
            if !dumps.is_empty() {
                plan.set_of(Owner::of_service(service)).dumps.extend(dumps);
            }
        }
        plan
    }

    fn set_of(&mut self, owner: Owner) -> &mut PlannedSet {
        self.sets.entry(owner.repository()).or_insert_with(|| PlannedSet {
            owner,
            groups: Vec::new(),
            dumps: Vec::new(),
            unsaved: Vec::new(),
            labels: self.labels.clone(),
        })
    }

    /// Returns the groups of all sets.
    pub fn groups(&self) -> impl Iterator<Item = &SavedGroup> {
        self.sets.values().flat_map(|set| &set.groups)
    }

    /// Returns the uses of a group's volumes, and those of the other replicas at the same paths.
    pub fn uses_around(&self, group: &SavedGroup) -> Vec<PlaceUse> {
        let names = group.names();
        let own = Vec::from_iter(self.uses.uses.iter().filter(|one| names.contains(&one.place)));
        let is_at_same_path = |other: &&PlaceUse| {
            own.iter().any(|one| one.service == other.service && one.target == other.target)
        };

        self.uses.uses.iter().filter(is_at_same_path).cloned().collect()
    }
}

impl Owner {
    /// Returns the project or the stack of a service, or else the service itself.
    pub fn of_service(service: &Service) -> Self {
        match service.spec.label(NAMESPACE_LABEL).filter(|stack| is_plain_name(stack)) {
            Some(stack) => Self::project(stack),
            None => Self { kind: Kind::Service, name: service.name().to_owned() },
        }
    }

    /// Returns the owner of the service that has a use, even if that service is removed.
    pub fn of_use(view: &View, one: &PlaceUse) -> Self {
        if !one.project.is_empty() {
            return Self::project(&one.project);
        }

        match view.service_named(&one.service) {
            Some(service) => Self::of_service(service),
            None => Self { kind: Kind::Service, name: one.service.clone() },
        }
    }

    pub fn project(name: &str) -> Self {
        Self { kind: Kind::Project, name: name.to_owned() }
    }

    pub fn repository(&self) -> String {
        repository_name(self.kind, &self.name)
    }
}

/// Whether a name is safe as a part of a folder's name. Any client can set the label of a stack to any text.
fn is_plain_name(name: &str) -> bool {
    let is_plain = |letter: u8| letter.is_ascii_alphanumeric() || b"._-".contains(&letter);
    (1..=200).contains(&name.len()) && name.bytes().all(is_plain)
}

/// Why an owner has a volume. The lowest claim wins.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Claim {
    Creator,
    Writer,
    Reader,
}

/// The best claim on each volume that a project has created, or that a service mounts.
struct VolumeOwners(BTreeMap<String, (Claim, Owner)>);

impl VolumeOwners {
    fn new(view: &View, uses: &PlaceUses) -> Self {
        let mut owners = Self(BTreeMap::new());

        for (project, record) in view.projects() {
            for volume in record.data.unwrap_or_default().own_volumes {
                owners.add(volume, Claim::Creator, Owner::project(&project));
            }
        }
        for one in &uses.uses {
            let claim = if one.is_written { Claim::Writer } else { Claim::Reader };
            owners.add(one.place.clone(), claim, Owner::of_use(view, one));
        }
        owners
    }

    fn add(&mut self, volume: String, claim: Claim, owner: Owner) {
        let new = (claim, owner);
        if self.0.get(&volume).is_none_or(|best| new < *best) {
            self.0.insert(volume, new);
        }
    }

    /// Returns the one owner of volumes that are mounted together, so that they are saved once; `None` for an empty group.
    fn of_group(&self, group: &SavedGroup) -> Option<Owner> {
        let claim_on = |volume: &SavedVolume| match volume.project_path() {
            Some(path) => Some((Claim::Creator, Owner::project(&path.project))),
            None => self.0.get(&volume.name).cloned(),
        };

        match group.volumes.iter().filter_map(claim_on).min() {
            Some((_, owner)) => Some(owner),
            None => Some(Owner { kind: Kind::Volume, name: group.volumes.first()?.name.clone() }),
        }
    }
}

/// Returns the dump that the files give a service, or else those that were imported for it.
fn dumps_of(service: &Service, settings: &BackupSettings) -> Vec<PlannedDump> {
    let name = service.name();
    let compose = service.spec.compose.as_deref();
    let is_one_off = service.runs().is_some_and(|runs| runs.is_one_off());
    let is_hook = compose.is_some_and(|compose| !compose.hook_owner.is_empty());
    if is_one_off || is_hook {
        return Vec::new();
    }

    if let Some(compose) = compose.filter(|compose| !compose.dump_command.is_empty()) {
        let short_name = short_name(name, &Owner::of_service(service).name);
        return vec![PlannedDump {
            name: format!("{short_name}.dump"),
            service: name.to_owned(),
            slot: None,
            command: compose.dump_command.clone(),
        }];
    }

    let imported = settings.imported_dumps.iter().filter(|dump| dump.service == name);
    imported
        .map(|dump| PlannedDump {
            name: dump.name.clone(),
            service: name.to_owned(),
            slot: Some(dump.slot).filter(|slot| *slot > 0),
            command: dump.command.clone(),
        })
        .collect()
}

/// Returns the name of a service or a volume without that of its project.
pub fn short_name<'n>(name: &'n str, project: &str) -> &'n str {
    name.strip_prefix(project).and_then(|rest| rest.strip_prefix('_')).unwrap_or(name)
}

/// Returns the key of a volume or folder, which tells the copies of several replicas apart, and does not name their nodes.
pub fn data_key(volume: &SavedVolume) -> String {
    // The main copy has the empty user, which sorts first.
    let first_user = volume.users.iter().min().map_or("", String::as_str);
    format!("data/{}/{first_user}", volume.name)
}

/// Returns the name of a volume, or the absolute path of a folder.
fn source_of(volume: &SavedVolume) -> &str {
    volume.project_path().map_or(&volume.name, |path| &path.path)
}

/// Returns what a volume or folder keeps for its whole life, so that one which was deleted and created again has another.
/// A single file has none, because programs replace it.
pub fn lineage_of(volume: &SavedVolume) -> Option<&str> {
    match volume.project_path() {
        Some(path) => (!path.is_file).then_some(&path.identity),
        None => Some(&volume.copy.as_ref()?.identity.as_ref()?.id),
    }
}

impl PlannedDump {
    pub fn key(&self) -> String {
        format!("dump/{}", self.name)
    }
}

impl PlannedSet {
    /// Returns the set as it is stored before its first run.
    pub fn listing(&self) -> BackupSet {
        let item = |kind: backup_item::Kind, key, label| BackupItem {
            kind: kind.into(),
            key,
            label,
            ..Default::default()
        };

        let mut items = Vec::new();
        if self.owner.kind == Kind::Cluster {
            items.push(item(backup_item::Kind::State, STATE_KEY.to_owned(), STATE_KEY.to_owned()));
        }
        for group in &self.groups {
            items.extend(group.volumes.iter().map(|volume| BackupItem {
                node_name: group.node_name.clone(),
                ..item(backup_item::Kind::Data, data_key(volume), self.labels.of(volume))
            }));
        }
        items.extend(self.dumps.iter().map(|dump| BackupItem {
            nightly_reason: "it is a dump".to_owned(),
            ..item(backup_item::Kind::Dump, dump.key(), dump.name.clone())
        }));

        BackupSet {
            kind: self.owner.kind.into(),
            name: self.owner.name.clone(),
            items,
            unsaved: self.unsaved.clone(),
            ..Default::default()
        }
    }
}
