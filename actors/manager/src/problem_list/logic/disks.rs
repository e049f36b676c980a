//! Gives a full disk one problem, with its figures. The engine, the volumes and the state directory usually share a disk,
//! and each of them notices the lack of space at another time.

use problems::subject_id;
use protocol::{
    size,
    swarm::{Problem, TightDisk, problem::Cause},
};

use super::ProblemFacts;

/// Replaces the problems of each disk by the worst of them.
pub(super) fn merge_problems(facts: &ProblemFacts<'_>, found: &mut Vec<Problem>) {
    for (node, vitals) in facts.nodes_with_vitals() {
        for disk in &vitals.tight_disks {
            let causes = causes_on(disk);
            let is_of_disk = |problem: &mut Problem| {
                subject_id(problem) == node.id && causes.contains(&problem.cause())
            };

            let Some(mut worst) = found.extract_if(.., is_of_disk).min_by_key(Problem::severity)
            else {
                continue;
            };
            // Notifications know a problem by its cause, which must therefore stay the same while the disk fills up.
            worst.set_cause(causes[0]);
            add_figures(&mut worst, disk);
            found.push(worst);
        }
    }
}

fn causes_on(disk: &TightDisk) -> Vec<Cause> {
    let users = [
        (disk.has_engine, Cause::EngineDisk),
        (disk.has_volumes, Cause::VolumeDisk),
        (disk.has_state, Cause::StateDisk),
    ];

    users.into_iter().filter_map(|(is_user, cause)| is_user.then_some(cause)).collect()
}

/// The name of the volume is only in the full reason, because it may be that of another project.
fn add_figures(problem: &mut Problem, disk: &TightDisk) {
    let bytes = |count: u64| size::describe(count.cast_signed());
    problem.reason +=
        &format!("; {} of {} are free", bytes(disk.available_bytes), bytes(disk.size_bytes));

    if !disk.largest_volume.is_empty() {
        problem.full_reason = format!(
            "{}; its largest volume is {}, with at least {}",
            problem.reason,
            disk.largest_volume,
            bytes(disk.largest_volume_bytes)
        );
    }
}
