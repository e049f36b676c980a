//! Why a service gets new tasks.

use protocol::{swarm::ReplaceCause, wire::ServiceSpec};

/// Says why a service gets new tasks.
pub fn describe_cause(cause: ReplaceCause) -> &'static str {
    match cause {
        ReplaceCause::NoReplacement => "it keeps its tasks",
        ReplaceCause::ChangedSpec => "its spec has changed",
        ReplaceCause::Forced => "--force-recreate",
        ReplaceCause::RenewedVolumes => "an anonymous volume is renewed",
        ReplaceCause::Ended => "it has ended",
        ReplaceCause::EndedReplicas => "only for the replicas that have ended",
        ReplaceCause::FailedUpdate => "its last update has failed",
        ReplaceCause::ResumedUpdate => "its last update has failed, and is resumed",
        ReplaceCause::ChangedFolder => "a sent folder differs from its volume",
        ReplaceCause::EditedFile => "a file that it mounts was edited",
        ReplaceCause::ReplacedFolder => "a folder that it mounts was replaced",
        ReplaceCause::ChangedLink => "a link in the path of its files has changed",
        ReplaceCause::RestartedDependency => "a dependency with `restart: true` gets new tasks",
        ReplaceCause::StoppedForHooks => "it stops before its pre_start hooks change its data",
        ReplaceCause::DueHook => "its service is about to start",
        ReplaceCause::ReplacedNetworkOwner => {
            "the service whose network or namespace it shares gets new tasks"
        }
    }
}

/// Whether a cause replaces all tasks of a service through [`force_new_tasks`].
pub fn is_forced(cause: ReplaceCause) -> bool {
    use ReplaceCause::{ChangedSpec, EndedReplicas, NoReplacement, ResumedUpdate};

    !matches!(cause, NoReplacement | ChangedSpec | EndedReplicas | ResumedUpdate)
}

/// Whether the new tasks start the containers of the old ones again, as after `restart`. Compose keeps a container, and
/// with it the files outside its volumes, unless its settings change or the user asks for a new one.
///
/// A task still gets a new container if its spec has changed too, or if the old container cannot serve it.
pub fn is_restart(cause: ReplaceCause) -> bool {
    match cause {
        ReplaceCause::Ended
        | ReplaceCause::FailedUpdate
        | ReplaceCause::EditedFile
        | ReplaceCause::ChangedFolder
        | ReplaceCause::StoppedForHooks
        | ReplaceCause::ReplacedFolder
        | ReplaceCause::ChangedLink
        | ReplaceCause::RestartedDependency
        | ReplaceCause::ReplacedNetworkOwner => true,
        ReplaceCause::NoReplacement
        | ReplaceCause::ChangedSpec
        | ReplaceCause::Forced
        | ReplaceCause::RenewedVolumes
        | ReplaceCause::EndedReplicas
        | ReplaceCause::ResumedUpdate
        | ReplaceCause::DueHook => false,
    }
}

/// Makes a spec differ from the `deployed` one, so that all tasks are outdated.
pub fn force_new_tasks(spec: &mut ServiceSpec, deployed: &ServiceSpec) {
    let counter = deployed.task.as_ref().map_or(0, |task| task.force_update);
    spec.task.get_or_insert_default().force_update = counter.wrapping_add(1);
}
