//! Doubts about the name of a project. It comes from the folder by default, so two folders can be one project, and a
//! renamed folder becomes another one.

use std::path::Path;

use protocol::{
    anonymous_volume::is_in_series,
    finding::{Finding, FindingCode},
    image_volume::VolumeOwner,
    remedy,
    swarm::{DataFacts, DataUse, ProjectData, ProjectOrigin, data_use::Kind},
};
use rollout::{
    object::listed,
    plan::data::{DataSnapshot, EarlierProject},
};

use super::{DataPlan, has_data};

pub(super) fn check(plan: &mut DataPlan, facts: &DataFacts, cluster: &DataSnapshot) {
    let Some(origin) = &facts.origin else { return };

    check_namesake(plan, facts, origin, cluster);
    for earlier in &cluster.predecessors {
        if earlier.is_of_other_clone {
            check_other_clone(plan, facts, earlier, cluster);
        } else {
            check_predecessor(plan, facts, earlier, cluster);
        }
    }
    name_unclaimed_volumes(plan, cluster);
}

/// Adds a finding that stops the deployment if it may replace an unrelated project of the same name, as when `~/a/app` and
/// `~/b/app` both become the project `app`. `origin` is the folder and the Git repository of this deployment.
///
/// Adds nothing if the user has named the project with `-p` or a variable, or if no earlier origin is recorded.
fn check_namesake(
    plan: &mut DataPlan,
    facts: &DataFacts,
    origin: &ProjectOrigin,
    cluster: &DataSnapshot,
) {
    // With `-p`, the user says which project is meant. A `name:` in the files does not: two copies of a template share it.
    if facts.is_named_by_caller {
        return;
    }
    let Some(last) = &cluster.record.origin else { return };

    // The Git remotes decide if both deployments have one. Otherwise the client has compared the two folders.
    let are_remotes_known = !last.remote_hash.is_empty() && !origin.remote_hash.is_empty();
    let is_other_repository = are_remotes_known && last.remote_hash != origin.remote_hash;
    let is_other_folder_of_same_name =
        !are_remotes_known && facts.is_named_after_folder && facts.has_namesake_folder;
    let source = if is_other_repository {
        "another Git repository"
    } else if is_other_folder_of_same_name {
        &last.folder
    } else {
        // Nothing suggests that the last deployment was of another project.
        return;
    };

    let project = &cluster.project;
    let message = format!(
        "the project {project} was last deployed from {source}, and this deployment replaces it and \
         takes over its volumes"
    );
    let remedy = format!(
        "if the folders are separate projects, give this one another name with `name:` or -p; if \
         they are the same project, confirm its name with -p {project}"
    );
    let finding = FindingCode::ProjectNamesake.about(project, message).with_remedy(remedy);
    plan.findings.push(finding.as_harm());
}

/// Reports what a new project risks if its folder was deployed before as the project `earlier`, as after renaming the folder
/// `shop` to `store`. Both projects may write to the same files, and the new one starts without the volumes of the earlier one.
///
/// Missing volumes are not reported if the earlier project still runs from the same path, or if either is a disposable preview.
fn check_predecessor(
    plan: &mut DataPlan,
    facts: &DataFacts,
    earlier: &EarlierProject,
    cluster: &DataSnapshot,
) {
    let folder = |origin: &Option<ProjectOrigin>| origin.clone().unwrap_or_default().folder;
    let has_moved = folder(&earlier.record.origin) != folder(&facts.origin);
    let is_named_after_new_folder = has_moved && facts.is_named_after_folder;
    let name = &earlier.name;

    let are_both_writing = earlier.is_deployed
        && writes_to_own_folder(&earlier.record)
        && writes_to_own_folder(&plan.record);
    if is_named_after_new_folder && are_both_writing {
        plan.findings.push(second_writer(&cluster.project, name));
    }

    // One folder can have several projects at once, such as staging and production.
    let runs_from_same_path = !has_moved && earlier.is_deployed;
    if runs_from_same_path || is_either_disposable(facts, earlier) {
        return;
    }

    for new in &plan.record.uses {
        let Some(old) = earlier_volume_for(new, earlier, cluster) else { continue };

        let statement = format!(
            "{} starts empty, and the project {name} of this folder has its data in volume {}",
            new.target, old.location
        );
        let may_be_renamed = is_named_after_new_folder || may_replace(facts, earlier);
        plan.findings.push(empty_start(new, statement, name, may_be_renamed, facts));
    }
}

/// Returns the finding that stops a new `project` while the `earlier` one still writes to the files of the same folder.
fn second_writer(project: &str, earlier: &str) -> Finding {
    let message = format!("this folder was the project {earlier}, which still writes to its files");
    let remedy = format!(
        "add `name: {earlier}` to the compose file, or first run {}",
        remedy::project_down(earlier)
    );

    FindingCode::SecondWriter.about(project, message).with_remedy(remedy).as_harm()
}

/// Whether a new project may be a removed one under another name. A name from `-p` is meant for another project.
fn may_replace(facts: &DataFacts, earlier: &EarlierProject) -> bool {
    !earlier.is_deployed && !facts.is_named_by_caller
}

/// Names a path that lacks the data of the `earlier` project. That is a harm if the new project may be the earlier one
/// under another name.
fn empty_start(
    new: &DataUse,
    statement: String,
    earlier: &str,
    may_be_renamed: bool,
    facts: &DataFacts,
) -> Finding {
    let finding = FindingCode::VolumeEmpty.of_service(&new.service, statement);

    if may_be_renamed && !facts.leaving_services.contains(&new.service) {
        let remedy = format!("to keep that data, write `name: {earlier}` in the compose file");
        return finding.with_remedy(remedy).as_harm();
    }
    finding.with_remedy(format!(
        "to use that data, run `swarmctl down`, and deploy with `name: {earlier}`"
    ))
}

/// Whether a project has data inside the folder from which it is deployed.
fn writes_to_own_folder(record: &ProjectData) -> bool {
    let folder = record.origin.as_ref().map_or("", |origin| origin.folder.as_str());
    record.uses.iter().any(|data_use| Path::new(&data_use.location).starts_with(folder))
}

/// Whether the new or the earlier project is disposable, so that the new one is not expected to have the earlier data.
fn is_either_disposable(facts: &DataFacts, earlier: &EarlierProject) -> bool {
    facts.is_disposable || !earlier.record.disposable_by.is_empty()
}

/// Reports each container path that would lack the data which the `earlier` project had there. That is a removed project
/// from another clone of the same Git repository, such as `shop` when the user now deploys the clone `shop-2`.
///
/// Reports nothing if either project is a disposable preview.
fn check_other_clone(
    plan: &mut DataPlan,
    facts: &DataFacts,
    earlier: &EarlierProject,
    cluster: &DataSnapshot,
) {
    if is_either_disposable(facts, earlier) {
        return;
    }

    let name = &earlier.name;
    for new in &plan.record.uses {
        // One repository can hold unrelated projects, so the services must match too. Their names begin with that of the
        // project: `shop_db` matches `shop-2_db`.
        let service_suffix = new.service.strip_prefix(&cluster.project);
        let is_same_path = |old: &&DataUse| {
            old.target == new.target && old.service.strip_prefix(name) == service_suffix
        };
        let Some(old) = earlier.record.uses.iter().find(is_same_path) else { continue };

        let has_same_data =
            old.location == new.location && !facts.replaced_paths.contains(&new.location);
        let has_existing_volume = cluster.bound_volumes.contains_key(&new.location);
        let is_old_data_gone = !has_data(old, cluster);
        if has_same_data || has_existing_volume || is_old_data_gone {
            continue;
        }

        let noun = if old.kind() == Kind::NodePath { "" } else { "volume " };
        let loss = format!(
            "{} lacks the data that the project {name} of the same Git repository had in {noun}{}",
            new.target, old.location
        );
        plan.findings.push(empty_start(new, loss, name, may_replace(facts, earlier), facts));
    }
}

/// Returns the volume that an earlier project has for a path, if the new project starts without data there.
fn earlier_volume_for<'e>(
    new: &DataUse,
    earlier: &'e EarlierProject,
    cluster: &DataSnapshot,
) -> Option<&'e DataUse> {
    let is_bound = |one: &DataUse| cluster.bound_volumes.contains_key(&one.location);
    let key = new.service.strip_prefix(&cluster.project);

    let candidates =
        earlier.record.uses.iter().filter(|old| old.target == new.target && is_bound(old));
    let best = candidates.max_by_key(|old| old.service.strip_prefix(&earlier.name) == key);
    best.filter(|_| !is_bound(new))
}

/// Names the volumes that a project may have had under an earlier release, if it now starts without them.
fn name_unclaimed_volumes(plan: &mut DataPlan, cluster: &DataSnapshot) {
    let has_new_volume = !plan.record.own_volumes.is_empty();
    let is_missed = |volume: &&String| {
        let is_used = plan.record.uses.iter().any(|one| {
            let is_of_replica =
                one.is_anonymous(&cluster.project) && is_in_series(&one.location, volume);
            one.location == **volume || is_of_replica
        });
        !is_used && (has_new_volume || VolumeOwner::of_volume(volume).is_some())
    };

    let missed =
        Vec::from_iter(cluster.unclaimed_volumes.iter().filter(is_missed).map(String::as_str));
    if missed.is_empty() {
        return;
    }

    let message = format!("no service of this project mounts {}", listed(missed));
    let remedy = "if the project needs such data, mount a volume with that `name:`";
    plan.findings
        .push(FindingCode::DataLeftBehind.about(&cluster.project, message).with_remedy(remedy));
}
