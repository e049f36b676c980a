//! Doubts about the name of a project. It comes from the folder by default, so two folders can be one project, and a
//! renamed folder becomes another one.

use std::path::Path;

use protocol::{
    finding::FindingCode,
    image_volume::VolumeOwner,
    remedy,
    swarm::{DataFacts, DataUse, ProjectData, ProjectOrigin, data_use::Kind},
};

use super::{DataPlan, DataSnapshot, EarlierProject, has_data};
use crate::object::listed;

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

/// Warns if a deployment may replace an unrelated project of the same name.
fn check_namesake(
    plan: &mut DataPlan,
    facts: &DataFacts,
    origin: &ProjectOrigin,
    cluster: &DataSnapshot,
) {
    let Some(last) = cluster.record.origin.as_ref().filter(|_| facts.is_named_after_folder) else {
        return;
    };

    let are_remotes_known = !last.remote_hash.is_empty() && !origin.remote_hash.is_empty();
    let source = if are_remotes_known && last.remote_hash != origin.remote_hash {
        "another Git repository"
    } else if facts.has_namesake_folder {
        &last.folder
    } else {
        return;
    };

    let project = &cluster.project;
    let doubt = format!("the project {project} was last deployed from {source}");
    if cluster.record.is_protected {
        plan.stops.push(format!(
            "{doubt}, and is protected: confirm its name with -p {project}, or choose another"
        ));
    }

    let message = format!("{doubt}, and this deployment replaces it and takes over its volumes");
    let remedy = "if the folders are separate projects, rename this project with `name:` or -p, \
                  and run `up` in the other folder again";
    plan.findings.push(FindingCode::ProjectNamesake.about(project, message).with_remedy(remedy));
}

/// Deals with a new project whose folder has had another project.
fn check_predecessor(
    plan: &mut DataPlan,
    facts: &DataFacts,
    earlier: &EarlierProject,
    cluster: &DataSnapshot,
) {
    let folder = |origin: &Option<ProjectOrigin>| origin.clone().unwrap_or_default().folder;
    let has_moved = folder(&earlier.record.origin) != folder(&facts.origin);
    let is_in_doubt = has_moved && facts.is_named_after_folder;

    let writes_to_folder = |record: &ProjectData| {
        let project_folder = folder(&record.origin);
        record.uses.iter().any(|one| Path::new(&one.location).starts_with(&project_folder))
    };
    if is_in_doubt
        && earlier.is_deployed
        && writes_to_folder(&earlier.record)
        && writes_to_folder(&plan.record)
    {
        plan.stops.push(format!(
            "this folder was the project {name}, which still writes to its files: add `name: \
             {name}` to the compose file, or first run {}",
            remedy::project_down(&earlier.name),
            name = earlier.name
        ));
    }

    // One folder can have several projects at once, such as staging and production.
    let is_sibling = !has_moved && earlier.is_deployed;
    if is_sibling || facts.is_disposable || !earlier.record.disposable_by.is_empty() {
        return;
    }

    let name = &earlier.name;
    for new in &plan.record.uses {
        let Some(old) = counterpart(new, earlier, cluster) else { continue };

        // Under Compose, the data of a folder moves with that folder.
        let must_stop = old.kind() == Kind::SentFolder
            || earlier.record.is_protected
            || plan.record.is_protected;
        let needs_choice = (is_in_doubt && must_stop) || may_replace_protected(facts, earlier);
        if needs_choice && !facts.leaving_services.contains(&new.service) {
            plan.stops.push(format!(
                "this folder was the project {name}, whose data of {} is in volume {}: to keep it, \
                 add `name: {name}` to the compose file; to start without it, add --leave-data {}",
                old.target, old.location, new.service
            ));
        }

        let statement = format!(
            "{} starts empty, and the project {name} of this folder has its data in volume {}",
            new.target, old.location
        );
        let remedy =
            format!("to use that data, run `swarmctl down`, and deploy with `name: {name}`");
        plan.findings
            .push(FindingCode::VolumeEmpty.of_service(&new.service, statement).with_remedy(remedy));
    }
}

/// Whether a new project may be a removed, protected one under another name. A name from `-p` is meant for another project.
fn may_replace_protected(facts: &DataFacts, earlier: &EarlierProject) -> bool {
    earlier.record.is_protected && !earlier.is_deployed && !facts.is_named_by_caller
}

/// Deals with a new project whose repository has had another project, which is removed.
fn check_other_clone(
    plan: &mut DataPlan,
    facts: &DataFacts,
    earlier: &EarlierProject,
    cluster: &DataSnapshot,
) {
    if facts.is_disposable || !earlier.record.disposable_by.is_empty() {
        return;
    }

    let name = &earlier.name;
    for new in &plan.record.uses {
        // One repository can hold unrelated projects, so the service must have the same key too.
        let key = new.service.strip_prefix(&cluster.project);
        let is_same_path =
            |old: &&DataUse| old.target == new.target && old.service.strip_prefix(name) == key;
        let Some(old) = earlier.record.uses.iter().find(is_same_path) else { continue };

        let has_same_data =
            old.location == new.location && !facts.replaced_paths.contains(&new.location);
        if has_same_data
            || !has_data(old, cluster)
            || cluster.bound_volumes.contains_key(&new.location)
        {
            continue;
        }

        let noun = if old.kind() == Kind::NodePath { "" } else { "volume " };
        let loss = format!(
            "{} lacks the data that the project {name} of the same Git repository had in {noun}{}",
            new.target, old.location
        );
        if may_replace_protected(facts, earlier) && !facts.leaving_services.contains(&new.service) {
            plan.stops.push(format!(
                "{loss}: to keep it, write `name: {name}` in the compose file; to start without it, \
                 add --leave-data {}",
                new.service
            ));
        }

        let remedy =
            format!("to use that data, run `swarmctl down`, and deploy with `name: {name}`");
        plan.findings
            .push(FindingCode::VolumeEmpty.of_service(&new.service, loss).with_remedy(remedy));
    }
}

/// Returns the volume that an earlier project has for a path, if the new project starts without data there.
fn counterpart<'e>(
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
        let is_used = plan.record.uses.iter().any(|one| one.location == **volume);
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
