//! After a restore or a repair of the managers, finds in the notes of the nodes which place each path of a service has used
//! last. If the managers have lost the switch to that place, new tasks wait for a choice.

use std::collections::BTreeSet;

use actors_loops::orchestrator::{replacement::replace, task::is_wanted};
use actors_placement::{
    bindings::lost_switches::{describe_wait, other_location},
    singleton::is_live,
};
use actors_state::store::{Error, Transaction, View};
use project_plan::found_data::collect_notes;
use prost_types::Timestamp;
use protocol::swarm::{ProjectData, RestoredFolders, UsedPlace, last_use::Verdict};
use rand::Rng;

use super::survey::Answers;

/// How many tasks of a project [`stop_outdated_tasks`] replaces. One transaction has all of them.
const STOPPED_MAX: usize = 50;

/// Adds the notes in some answers to the `survey` of a project, whose record is `data`.
pub(crate) fn record_notes(
    view: &View,
    data: &ProjectData,
    answers: &Answers,
    survey: &mut RestoredFolders,
) {
    // A deployment clears this time once it has asked all nodes itself. The record then lacks nothing.
    let Some(complete_until) = data.complete_until_unix_nanos else { return };

    let listed = Vec::from_iter(answers.values().flatten().cloned());
    let notes = collect_notes(&listed, &|id: &str| view.node_name(id).to_owned());

    for note in notes {
        let has_recorded_service = data.uses.iter().any(|one| one.service == note.service)
            || data.images.get(&note.service).is_some_and(|image| image.declares(&note.target));
        if note.generation <= complete_until || !has_recorded_service || !is_news(survey, &note) {
            continue;
        }

        // A task of the restored managers starts on the recorded place, however outdated that is. Its note must not hide
        // the earlier note about a lost switch.
        let is_other_place = other_location(view, data, &note).is_some();
        let is_of_new_task = survey.began_at_unix_nanos.is_some_and(|at| note.generation >= at);
        if is_of_new_task && !is_other_place {
            continue;
        }

        let verdict =
            if is_other_place && !note.is_missing { Verdict::Lost } else { Verdict::Harmless };
        survey.set_last_use(UsedPlace { origin: None, ..note }, verdict);
    }
}

/// Whether a note is the newest about a path whose place nobody has chosen yet.
fn is_news(survey: &RestoredFolders, note: &UsedPlace) -> bool {
    let Some(last) = survey.last_use_of(note) else { return true };
    let is_newer = last.place.as_ref().is_none_or(|place| note.generation > place.generation);

    is_newer && last.verdict() != Verdict::Decided
}

/// Replaces the tasks that run on a place which their service has left, so that their successors wait for a choice.
///
/// The lost deployment has stopped the tasks of that place, so these have started since, as on a manager whose disk has gone
/// back to a snapshot. That does not hold for a service whose tasks overlap: its lost update may have failed beside them.
pub(crate) fn stop_outdated_tasks(
    tx: &mut Transaction,
    project: &str,
    now: Timestamp,
    random: &mut impl Rng,
) -> Result<(), Error> {
    let data = tx.project_data(project).unwrap_or_default();
    let names = BTreeSet::from_iter(data.lost_places().map(|place| place.service.as_str()));

    let mut outdated = Vec::new();
    for service in names.into_iter().filter_map(|name| tx.service_named(name)) {
        // The task of a job would get no successor.
        if service.spec.has_overlapping_tasks() || service.runs().is_some() {
            continue;
        }

        let tasks = tx.tasks_of_service(&service.id);
        let running = tasks.filter(|task| is_live(task) && is_wanted(task));
        outdated.extend(running.filter(|task| describe_wait(tx, task).is_some()).cloned());
    }

    outdated.iter().take(STOPPED_MAX).try_for_each(|task| replace(tx, task, now, random))
}

/// Lets the tasks of a project start on the locations that an admin has chosen, although newer data exists.
pub(crate) fn accept_locations(
    tx: &mut Transaction,
    project: &str,
    is_chosen: impl Fn(&str) -> bool,
) -> Result<(), Error> {
    let Some(before) = tx.project_data(project) else { return Ok(()) };
    let mut after = before.clone();

    for lost in before.lost_places() {
        if other_location(tx, &before, lost).is_some_and(|location| is_chosen(&location)) {
            after.decide_place(&lost.service, &lost.target);
        }
    }

    if after == before {
        return Ok(());
    }
    tx.put_project_data(project, Some(&after))
}

/// Records that an admin has chosen these volumes, so that their tasks wait neither for reports nor for newer data.
pub(crate) fn accept_volumes(tx: &mut Transaction, volumes: &[String]) -> Result<(), Error> {
    let surveyed = tx.projects().filter_map(|(project, record)| {
        Some((project, record.data.filter(|data| data.restored_folders.is_some())?))
    });

    for (project, mut data) in Vec::from_iter(surveyed) {
        let Some(mut survey) = data.restored_folders.take() else { continue };

        for volume in volumes {
            let is_used = data.uses.iter().any(|one| one.location == *volume);
            if is_used && !survey.chosen_volumes.contains(volume) {
                survey.chosen_volumes.push(volume.clone());
            }
        }
        data.restored_folders = survey.remainder();
        tx.put_project_data(&project, Some(&data))?;

        accept_locations(tx, &project, |location| volumes.iter().any(|volume| volume == location))?;
    }
    Ok(())
}
