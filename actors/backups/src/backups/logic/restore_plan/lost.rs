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
    plan::data_key,
    refused,
    selection::{Choice, catalog_of},
};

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
            match self.surviving_member(group, lost_node) {
                Some(survivor) => self.plan.notices.push(describe_rejoin(group, &survivor)),
                None => choices
                    .extend(group.volumes.iter().flat_map(|one| self.choose_lost(one, group))),
            }
        }
        if self.history.is_empty() && !self.plan.refusals.is_empty() {
            return Err(no_snapshot(lost_node.map_or("the cluster", |id| self.view.node_name(id))));
        }

        // The keys have found the places already, so the uses must not lead anywhere else.
        let saved = VolumeCatalog { uses: None, ..catalog_of(&choices) };
        let notices = self.plan.notices.len();
        self.add_steps(&choices, &saved, &self.present_catalog());
        self.plan.notices.truncate(notices);
        Ok(())
    }

    /// Returns the last snapshot of a volume as if its present node had made it, or notes that it has none.
    fn choose_lost(&mut self, volume: &SavedVolume, home: &SavedGroup) -> Vec<Choice> {
        let key = data_key(volume);
        let mut choices = self.history.last_of(&key, None);
        for choice in &mut choices {
            choice.group.node_id.clone_from(&home.node_id);
            choice.group.node_name.clone_from(&home.node_name);
            choice.volume.users.clone_from(&volume.users);
        }

        if choices.is_empty() {
            let mut items = self.view.all_states::<BackupSet>().flat_map(|set| set.items);
            let omission = items.find(|item| item.key == key).map(|item| item.omission);

            match omission.filter(|omission| !omission.is_empty()) {
                Some(omission) => self.plan.notices.push(format!("no backup has {omission}")),
                None => self
                    .plan
                    .refusals
                    .push(format!("{} on {} has no snapshot", volume.name, home.node_name)),
            }
        }
        choices
    }

    fn writers_of<'w>(&'w self, group: &SavedGroup) -> impl Iterator<Item = &'w Service> {
        let names = group.names();
        let uses = self.present.uses.uses.iter();

        uses.filter(move |one| one.is_written && names.contains(&one.place))
            .filter_map(|one| self.view.service_named(&one.service).map(AsRef::as_ref))
    }

    /// If some data belongs to a member of a group, names another member that still has its own. Older data would then
    /// contradict what the group has agreed on since.
    fn surviving_member(&self, data: &SavedGroup, lost_node: Option<&str>) -> Option<String> {
        let group_of = |service: &Service| {
            let project = &service.spec.compose.as_ref()?.project;
            Some((project.clone(), service.spec.group()?.to_owned()))
        };
        let own_group = self.writers_of(data).find_map(group_of)?;

        for other in self.present.groups().filter(|other| other.node_id != data.node_id) {
            let node = self.view.node(&other.node_id.as_str().into());
            if node.is_none() {
                continue;
            }

            let mut members =
                self.writers_of(other).filter(|one| group_of(one).as_ref() == Some(&own_group));
            // After the loss of all servers, a node can be ready without its data.
            let has_data =
                |member: &&Service| lost_node.is_some() || self.runs_on(member, &other.node_id);
            if let Some(member) = members.find(has_data) {
                return Some(member.name().to_owned());
            }
        }
        None
    }

    fn runs_on(&self, service: &Service, node: &str) -> bool {
        let is_ready =
            self.view.node(&node.into()).is_some_and(|node| node.status.state() == State::Ready);
        let mut tasks = self.view.tasks_of_service(&service.id);

        is_ready && tasks.any(|task| task.node_id.as_str() == node && task.is_running())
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
