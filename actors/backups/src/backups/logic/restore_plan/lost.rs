//! Plans the restore of the data that a lost node had, or that all servers had.

use actors_control::control::{Error, logic::node};
use protocol::{
    objects::Service,
    remedy,
    swarm::{BackupSet, SavedGroup, SavedVolume, VolumeCatalog},
    wire::node_status::State,
};

use super::{Planner, no_snapshot};
use crate::backups::logic::{
    plan::{UnsavedPlace, data_key},
    refused,
    selection::{Choice, catalog_of},
};

/// Why a member of a group is not restored.
enum OtherMember {
    /// The service with this name has its data.
    HasData(String),
    IsAway {
        node_id: String,
    },
}

impl Planner<'_> {
    /// Plans the restore of all data that is bound to one node, or to any.
    pub(super) fn plan_lost_data(&mut self, lost_node: Option<&str>) -> Result<(), Error> {
        if let Some(id) = lost_node
            && node::get(self.view, id).is_ok_and(|node| node.status.state() == State::Ready)
        {
            return Err(refused(format!("node {} is ready", self.view.node_name(id))));
        }

        let is_lost = |group: &&SavedGroup| lost_node.is_none_or(|id| group.node_id == id);
        let lost = Vec::from_iter(self.present.groups().filter(is_lost).cloned());

        let mut choices = Vec::new();
        for group in &lost {
            match self.other_member(group, lost_node) {
                Some(OtherMember::HasData(member)) => {
                    self.plan.notices.push(describe_rejoin(group, &member));
                    self.plan.rejoining_volumes.extend(group.names());
                }
                // A user can go on despite the refusals in a plan, and would give this data up.
                Some(OtherMember::IsAway { node_id }) => {
                    return Err(refused(self.describe_wait(group, &node_id)));
                }
                None => choices
                    .extend(group.volumes.iter().flat_map(|one| self.choose_lost(one, group))),
            }
        }
        if self.history.is_empty() && self.plan.lacks_snapshots {
            return Err(no_snapshot(lost_node.map_or("the cluster", |id| self.view.node_name(id))));
        }

        self.note_unsaved_data(lost_node);

        // The keys have found the places already, so no use may lead to any other place.
        let saved = VolumeCatalog { uses: None, ..catalog_of(&choices) };
        let mut present = self.present_catalog();
        if let Some(listed) = &mut present.uses {
            listed.uses.retain(|one| choices.iter().any(|choice| choice.volume.name == one.place));
        }
        self.add_steps(&choices, &saved, &present);
        Ok(())
    }

    fn note_unsaved_data(&mut self, lost_node: Option<&str>) {
        let is_lost =
            |place: &&UnsavedPlace| lost_node.is_none_or(|id| place.node_ids.contains(id));

        let lost = self.present.unsaved.iter().filter(is_lost);
        self.plan.notices.extend(lost.map(|place| format!("no backup has {}", place.description)));
    }

    /// Returns the last snapshot of a volume as if its present node had made it, or notes that it has none.
    fn choose_lost(&mut self, volume: &SavedVolume, home: &SavedGroup) -> Vec<Choice> {
        let key = data_key(volume);
        let mut choices = self.history.last_of(&key, |_| true);
        for choice in &mut choices {
            // Only the snapshot still has the name of a removed node.
            if choice.group.node_id != home.node_id {
                choice.group.node_id.clone_from(&home.node_id);
                choice.group.node_name.clone_from(&home.node_name);
            }
            choice.volume.users.clone_from(&volume.users);
        }

        if choices.is_empty() {
            self.note_missing_snapshot(volume, home);
        }
        choices
    }

    fn note_missing_snapshot(&mut self, volume: &SavedVolume, home: &SavedGroup) {
        let key = data_key(volume);
        let mut items = self.view.all_states::<BackupSet>().flat_map(|set| set.items);
        if let Some(omitted) = items.find(|item| item.key == key && !item.omission.is_empty()) {
            self.plan.notices.push(format!("no backup has {}", omitted.omission));
            return;
        }

        self.plan.lacks_snapshots = true;
        let text =
            format!("{} on {} has no snapshot", self.present.labels.of(volume), home.node_name);

        // A ready node may have the volume, and otherwise reports it as missing.
        let node = self.view.node(&home.node_id.as_str().into());
        let is_ready = node.is_some_and(|node| node.status.state() == State::Ready);
        if is_ready && volume.project_path().is_none() {
            self.plan.notices.push(text);
        } else {
            self.plan.refusals.push(text);
        }
    }

    fn writers_of<'w>(&'w self, group: &SavedGroup) -> impl Iterator<Item = &'w Service> {
        let names = group.names();
        let uses = self.present.uses.uses.iter();

        uses.filter(move |one| one.is_written && names.contains(&one.place))
            .filter_map(|one| self.view.service_named(&one.service).map(AsRef::as_ref))
    }

    /// If some data belongs to a member of a group, looks for another member that may still have its own. Older data would
    /// then contradict what the group has agreed on since.
    fn other_member(&self, data: &SavedGroup, lost_node: Option<&str>) -> Option<OtherMember> {
        let group_of = |service: &Service| {
            let project = &service.spec.compose.as_ref()?.project;
            Some((project.clone(), service.spec.group()?.to_owned()))
        };
        let own_group = self.writers_of(data).find_map(group_of)?;

        let mut away = None;
        for other in self.present.groups().filter(|other| other.node_id != data.node_id) {
            let Some(node) = self.view.node(&other.node_id.as_str().into()) else { continue };
            let is_member = |service: &&Service| group_of(service).as_ref() == Some(&own_group);
            let Some(member) = self.writers_of(other).find(is_member) else { continue };

            // After the loss of all servers, all members are lost unless they run, whatever their nodes do.
            let is_ready = node.status.state() == State::Ready;
            if is_ready && (lost_node.is_some() || self.runs_on(member, &other.node_id)) {
                return Some(OtherMember::HasData(member.name().to_owned()));
            }
            if lost_node.is_some() {
                away = Some(OtherMember::IsAway { node_id: other.node_id.clone() });
            }
        }
        away
    }

    fn describe_wait(&self, data: &SavedGroup, other_node: &str) -> String {
        let node = self.view.node_name(other_node);

        format!(
            "{} belongs to a group whose member on {node} may return with newer data: wait for that node, or \
             if it is lost too, run {} first",
            data.label(),
            remedy::remove_node_by_force(node)
        )
    }

    fn runs_on(&self, service: &Service, node: &str) -> bool {
        let mut tasks = self.view.tasks_of_service(&service.id);
        tasks.any(|task| task.node_id.as_str() == node && task.is_running())
    }
}

fn describe_rejoin(data: &SavedGroup, survivor: &str) -> String {
    let release = |name: &String| remedy::release_volume(name).to_string();
    let commands = Vec::from_iter(data.names().iter().map(release)).join(" and ");

    format!(
        "{} is not restored, because its service is in a group whose member {survivor} still has data: take \
         the lost member out of the program's own list of members if it has one, and let it rejoin without \
         data with {commands}",
        data.label()
    )
}
