//! Turns the request for a restore into steps, each of which fills volumes that are mounted together.

mod copies;
mod lost;
mod services;

use actors_control::control::Error;
use actors_state::store::View;
use protocol::{
    restore_plan::plan_restore,
    swarm::{
        BackupSettings, PlannedRestore, RestoreRequest, RestoreSource, RestoreStep, SavedVolume,
        VolumeCatalog, restore_request::Scope,
    },
};

use super::{
    jobs,
    plan::BackupPlan,
    records, refused,
    selection::{Choice, History},
};

/// What the planning of one restore works with.
struct Planner<'p> {
    view: &'p View,
    present: BackupPlan,
    history: History,
    /// What is found so far.
    plan: PlannedRestore,
}

/// Plans a restore from the record alone. Fails if the plan differs from one that the user has confirmed.
pub fn plan(
    view: &View,
    settings: &BackupSettings,
    request: &RestoreRequest,
) -> Result<PlannedRestore, Error> {
    let last_snapshot_number = match &request.confirmed {
        Some(confirmed) => confirmed.last_snapshot_number,
        None => records::last_snapshot_number(view),
    };
    let mut planner = Planner {
        view,
        present: BackupPlan::of(view, settings),
        history: History::until(view, request.at, last_snapshot_number),
        plan: PlannedRestore { last_snapshot_number, ..Default::default() },
    };

    match request.scope.as_ref().ok_or_else(Error::incomplete)? {
        Scope::Services(services) => planner.plan_services(services)?,
        Scope::LostNodeId(node) => planner.plan_lost_data(Some(node))?,
        Scope::AllLostData(_) => planner.plan_lost_data(None)?,
    }

    let mut plan = planner.plan;
    for step in &mut plan.steps {
        let home = step.group.as_ref().map_or("", |group| &group.node_id);
        if let Some(successor) = request.successors.get(home) {
            step.node_id.clone_from(successor);
        }
    }

    if let Some(confirmed) = &request.confirmed {
        check_is_confirmed(&plan, confirmed)?;
    }
    Ok(plan)
}

/// While the user decides, a snapshot can expire, a node can fail, and a deployment can change the mounts.
fn check_is_confirmed(plan: &PlannedRestore, confirmed: &PlannedRestore) -> Result<(), Error> {
    if jobs::are_alike(&plan.steps, &confirmed.steps) {
        return Ok(());
    }

    let new_refusal = plan.refusals.iter().find(|refusal| !confirmed.refusals.contains(refusal));
    Err(refused(match new_refusal {
        Some(refusal) => format!("nothing was restored: {refusal}"),
        None => "nothing was restored, because the snapshots or the services have just changed: repeat the command".to_owned(),
    }))
}

/// Whether a restore sets present data aside. Otherwise it keeps the data that has survived.
pub fn replaces(request: &RestoreRequest) -> bool {
    !matches!(request.scope, Some(Scope::AllLostData(_)))
}

impl Planner<'_> {
    fn present_catalog(&self) -> VolumeCatalog {
        VolumeCatalog {
            groups: self.present.groups().cloned().collect(),
            uses: Some(self.present.uses.clone()),
            ..Default::default()
        }
    }

    /// Adds the steps that take the volumes of a catalog to the places that services mount now.
    fn add_steps(&mut self, choices: &[Choice], saved: &VolumeCatalog, present: &VolumeCatalog) {
        let all_groups = Vec::from_iter(&saved.groups);
        let addressed = plan_restore(saved, &all_groups, &[], present);

        let source_of = |volume: &SavedVolume| -> Option<RestoreSource> {
            let choice = choices.iter().find(|one| one.volume.archive_id == volume.archive_id)?;
            Some(choice.source.clone())
        };
        for mut group in addressed.groups {
            // Each step would otherwise store the names of all paths. `jobs::group_of` adds them again.
            group.paths_of_backup.clear();

            let sources = group.volumes.iter().filter_map(source_of).collect();
            self.plan.steps.push(RestoreStep { group: Some(group), sources, ..Default::default() });
        }
        self.plan.notices.extend(addressed.notices);
        self.plan.refusals.extend(addressed.refusals);
    }
}

fn no_snapshot(subject: &str) -> Error {
    Error::NotFound(format!(
        "no snapshot has data of {subject} up to that time: `swarmctl backup ls` lists the backups"
    ))
}
