//! After a restore or a repair of the managers, finds in the notes of the nodes which place each path of a service has used
//! last. If the managers have lost the switch to that place, new tasks wait for a choice.

use actors_placement::bindings::lost_switches::other_location;
use actors_state::store::{Error, Transaction, View};
use project_plan::found_data::collect_notes;
use protocol::swarm::{ProjectData, RestoredFolders, UsedPlace, last_use::Verdict};

use super::survey::Answers;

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
