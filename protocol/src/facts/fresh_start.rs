//! The permission with which a deployment lets a service start without the data of a lost folder.

use std::path::Path;

use super::labels::FRESH_START_LABEL;
use crate::{
    swarm::FreshStart,
    wire::{ServiceSpec, Task},
};

impl FreshStart {
    /// Returns the time of the permission if it covers a folder, and otherwise 0.
    pub fn time_for(&self, folder: &str) -> u64 {
        let is_named = self.folders.iter().any(|outer| Path::new(folder).starts_with(outer));

        if is_named || self.covers_all_folders { self.unix_millis } else { 0 }
    }
}

impl ServiceSpec {
    /// Returns the permission to create a deleted folder again.
    pub fn fresh_start(&self) -> Option<FreshStart> {
        self.facts().fresh_start.clone()
    }

    /// Permits a fresh start on only these folders. `millis` is the time since 1970.
    pub fn permit_fresh_start_on(&mut self, folders: &[&str], millis: u128) {
        let permission = FreshStart {
            unix_millis: u64::try_from(millis).unwrap_or(u64::MAX),
            folders: folders.iter().map(|folder| (*folder).to_owned()).collect(),
            covers_all_folders: false,
        };
        self.edit_facts(|facts| facts.fresh_start = Some(permission));
    }

    /// Returns the permission as a label for the container of a run, which gets no facts of its service.
    pub fn fresh_start_label_for_run(&self) -> Option<(String, String)> {
        Some((FRESH_START_LABEL.to_owned(), self.fresh_start()?.to_label()))
    }
}

impl Task {
    /// Returns the time of the deployment that has let this task start without the data of a lost folder; 0 if none has.
    pub fn fresh_start_time(&self, folder: &str) -> u64 {
        if let Some(permission) = &self.facts().fresh_start {
            return permission.time_for(folder);
        }

        let of_run = self.container().and_then(|container| container.labels.get(FRESH_START_LABEL));
        of_run.map_or(0, |label| FreshStart::from_label(label).time_for(folder))
    }
}
