//! Which services can have a schedule, canaries and autoscaling, and what a write does with them. Also describes
//! their effects for a dry run, and refuses changes of one-off jobs.
//!
//! *Canaries* are tasks that try a new spec beside the old tasks; the service is *on trial* meanwhile. A service
//! *sleeps* while it is autoscaled to zero replicas.

use std::{collections::BTreeSet, sync::Arc};

use actors_loops::orchestrator::{task::is_wanted, updater::has_same_tasks};
use actors_placement::bindings::{VolumeUser, image_volumes};
use actors_runtime::injected_bug;
use actors_state::store::View;
use protocol::{
    objects::{Service, TaskState},
    swarm::Sticky,
    wire::{
        ReplicatedService, ServiceSpec, TaskSpec, port_config::PublishMode, service_spec::Mode,
    },
    workload::{GROUPS, RolloutPhase, TaskRole, TrialStage},
    writers::Writer,
};

use crate::control::Error;

/// Checks that the schedule, the canaries and the autoscaling of a service are valid, and fit the
/// rest of its spec.
pub(super) fn check(view: &View, service: &Service) -> Result<(), Error> {
    let spec = &service.spec;
    // A group is a setting that consists of several options, such as the schedule. Each group checks its own options.
    for group in GROUPS.iter() {
        if let Err(why) = group.check(spec) {
            return Err(Error::invalid(format!("the setting {} {why}", group.name())));
        }
    }

    let Some(task) = &spec.task else { return Ok(()) };
    check_room_for_canary(spec, task)?;
    check_schedule(spec)?;
    check_replicated_mode(spec)?;
    check_canary_data(view, service, task)?;
    check_canary_routes(spec)?;
    check_autoscaling(spec)
}

/// Refuses canaries that could never start while the old task of their slot runs.
fn check_room_for_canary(spec: &ServiceSpec, task: &TaskSpec) -> Result<(), Error> {
    if !spec.uses_canaries() {
        return Ok(());
    }

    let has_fixed_address = task.networks.iter().any(|network| !network.addresses.is_empty());
    let is_one_per_node =
        task.placement.as_ref().is_some_and(|placement| placement.max_replicas == 1);
    let has_fixed_host_port = spec
        .ports()
        .iter()
        .any(|port| port.publish_mode() == PublishMode::Host && port.published_port != 0);
    // A local volume ties the canary to the node of the old task, so that node must have room for both tasks.
    let fills_node = is_one_per_node || has_fixed_host_port;
    let fills_node_of_volume = fills_node && task.binding_mounts().next().is_some();

    if has_fixed_address || fills_node_of_volume {
        return Err(Error::invalid(
            "a canary cannot run beside a task with a fixed address, or with a volume and a node \
             to itself: remove canary",
        ));
    }
    Ok(())
}

/// Refuses a schedule unless the spec is a job, because only a job ends and can run again. Also refuses update
/// settings, which would have no effect: a new spec applies from the next run.
fn check_schedule(spec: &ServiceSpec) -> Result<(), Error> {
    if !spec.has_schedule() {
        return Ok(());
    }

    if !spec.is_job() {
        return Err(Error::invalid(
            "a schedule needs a job: use the mode replicated-job or global-job",
        ));
    }
    if spec.update.is_some() {
        return Err(Error::invalid("a scheduled job has no updates: remove its update settings"));
    }
    Ok(())
}

/// Refuses canaries and autoscaling for a service that has no number of replicas.
fn check_replicated_mode(spec: &ServiceSpec) -> Result<(), Error> {
    let needs_replicas = spec.uses_canaries() || spec.is_autoscaled();
    if needs_replicas && spec.replicas().is_none() {
        return Err(Error::invalid(
            "canaries and autoscaling need the mode replicated: remove the setting",
        ));
    }
    Ok(())
}

/// Refuses canaries that would open the same data as the old task of their slot.
fn check_canary_data(view: &View, service: &Service, task: &TaskSpec) -> Result<(), Error> {
    if !service.spec.uses_canaries() {
        return Ok(());
    }

    // The default of the cluster can act like `sticky: require`, but refuses nothing that is deployed or only reads.
    // Slot 1 stands for all slots.
    let has_canaries = view.service(&service.id).is_some_and(|stored| stored.spec.uses_canaries());
    let writes_data =
        Writer::of_service(&service.spec).is_some_and(|writer| writer.mounts().next().is_some());
    let first_slot = || VolumeUser::in_slot(view, &Arc::new(service.clone()), 1);
    let requires_mounts = writes_data && first_slot().is_some_and(|user| user.is_required);

    // A slot that has begun to keep the volumes of its image goes on, whatever `sticky` and the replicas become.
    let keeps_image_volumes = !image_volumes::kept_by_service(view, service).is_empty();
    let is_required_by_default = !has_canaries && (requires_mounts || keeps_image_volumes);

    let requires_data = task.sticky() == Sticky::Require || is_required_by_default;
    let needs_one_writer = requires_data && !task.allows_overlap();
    if task.is_singleton() || needs_one_writer {
        return Err(Error::invalid(
            "a canary would use the data of its slot beside the old task: remove canary, or set \
             singleton to false and allow-overlap to true",
        ));
    }

    // The volumes that the image declares with `VOLUME` can be set to outlast a task, and are then shared data too.
    if task.instructions().keeps_image_volumes() {
        return Err(Error::invalid(
            "a canary would have the volumes of the image open beside the old task: set canary in \
             the compose file",
        ));
    }
    Ok(())
}

/// Refuses the options of canaries that need the HTTP proxy, if the service has no route.
fn check_canary_routes(spec: &ServiceSpec) -> Result<(), Error> {
    if !spec.http.is_empty() {
        return Ok(());
    }

    if spec.canary_rules().is_some_and(|rules| rules.needs_http_route()) {
        return Err(Error::invalid(
            "the traffic and the errors of canaries are those of HTTP routes: add a route, or \
             remove these options",
        ));
    }
    Ok(())
}

/// Checks that the autoscaler has a load to follow, and a route if it must see requests.
fn check_autoscaling(spec: &ServiceSpec) -> Result<(), Error> {
    let Some(rules) = spec.autoscale_rules() else { return Ok(()) };

    let has_target = rules.cpu.is_some() || rules.memory.is_some() || rules.requests.is_some();
    // The range 0-1 needs no target, because the arrival of requests alone decides whether a task runs.
    let only_sleeps_and_wakes = rules.min == 0 && rules.max == 1;
    if !has_target && !only_sleeps_and_wakes {
        return Err(Error::invalid(
            "autoscaling needs a target: set its option cpu, memory or requests, as in \
             --autoscale-cpu 0.5",
        ));
    }

    let depends_on_requests = rules.min == 0 || rules.requests.is_some();
    if depends_on_requests && spec.http.is_empty() {
        return Err(Error::invalid(
            "autoscaling by requests or to zero needs an HTTP route: add one, as in \
             --http app.example.com",
        ));
    }
    Ok(())
}

/// Returns the new spec with the number of replicas to store. An autoscaled service keeps its
/// replicas, within the new range, so that a deployment does not undo the work of the autoscaler.
pub(super) fn with_kept_replicas(old: &ServiceSpec, new: &Arc<ServiceSpec>) -> Arc<ServiceSpec> {
    let mut new = new.clone();

    if new.is_autoscaled() && !injected_bug!(AutoscaledReplicasReset) {
        let counted = if old.is_stopped() { &*new } else { old };
        let mut replicas = counted.replicas().unwrap_or_default();
        if !has_same_tasks(old, &new) {
            // A sleeping service wakes up, so that the update tries a task of the new spec.
            replicas = replicas.max(1);
        }
        Arc::make_mut(&mut new).autoscale_to(replicas);
    }

    // Without autoscaling, no request would wake a sleeping service again.
    if old.is_asleep() && !new.is_autoscaled() && new.replicas() == Some(0) {
        Arc::make_mut(&mut new).mode = Some(Mode::Replicated(ReplicatedService { replicas: 1 }));
    }
    new
}

/// Checks an update that adds a schedule. The service must be a job already, because its mode cannot change. Its tasks
/// must have ended, because a schedule stops the tasks that belong to none of its runs.
pub(super) fn check_new_schedule(
    view: &View,
    old: &Service,
    new: &ServiceSpec,
) -> Result<(), Error> {
    let adds_schedule = new.has_schedule() && old.runs().is_none();
    if !adds_schedule {
        return Ok(());
    }

    if !old.spec.is_job() {
        return Err(Error::invalid(
            "a schedule needs a job, and a service cannot become one: remove it, and create it \
             with the schedule",
        ));
    }

    let mut tasks = view.tasks_of_service(&old.id);
    if tasks.any(|task| is_wanted(task) && task.status.state <= TaskState::RUNNING) {
        let text = "a schedule would stop the tasks of the job: wait for their end";
        return Err(Error::FailedPrecondition(text.to_owned()));
    }
    Ok(())
}

/// Refuses an update that starts canaries, in two cases: the last blue/green update still keeps its old tasks, or the
/// new spec changes the ports or drops network names through which clients reach the old tasks.
pub(super) fn check_trial(old: &Service, new: &Service) -> Result<(), Error> {
    let starts_trial = new.is_on_trial() && old.update_iteration != new.update_iteration;
    if !starts_trial {
        return Ok(());
    }

    // A blue/green update switches all traffic to its canaries. Its old tasks then stand by (`Switched`), and finally
    // stop (`Retiring`).
    if let RolloutPhase::Trial(TrialStage::Switched) | RolloutPhase::Retiring = old.rollout_phase()
    {
        let text = "the tasks from before the last switch still stand by: wait, or end that with \
                    `swarmctl service promote`";
        return Err(Error::FailedPrecondition(text.to_owned()));
    }

    // The spec of the old tasks, which keep running beside the canaries.
    let stable = new.spec_for(TaskRole::Regular).spec;
    let keeps_names = network_names(stable).is_subset(&network_names(&new.spec));
    if !has_same_ports(stable, &new.spec) || !keeps_names {
        return Err(Error::invalid(
            "canaries share the ports, networks and aliases of the old tasks: make this change \
             with canary set to none",
        ));
    }
    Ok(())
}

/// Whether two specs publish the same ports, in any order and under any names.
fn has_same_ports(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    let ports = |spec: &ServiceSpec| -> BTreeSet<_> {
        spec.ports()
            .iter()
            .map(|port| (port.published_port, port.target_port, port.protocol, port.publish_mode))
            .collect()
    };
    ports(one) == ports(other)
}

/// A name under which clients in one network reach a service.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct NameInNetwork<'s> {
    network: &'s str,
    /// An alias, or the ID of the network for the attachment itself.
    name: &'s str,
}

/// Returns the networks of a spec and its aliases in them, as one set for comparisons.
fn network_names(spec: &ServiceSpec) -> BTreeSet<NameInNetwork<'_>> {
    let mut names = BTreeSet::new();
    for attachment in spec.task.iter().flat_map(|task| &task.networks) {
        let network = &attachment.target;
        names.insert(NameInNetwork { network, name: network });
        names.extend(attachment.aliases.iter().map(|name| NameInNetwork { network, name }));
    }
    names
}

/// Describes for a dry run what the schedule, the canaries and the autoscaling of a service would
/// do.
pub(super) fn notes(service: &Service) -> Vec<String> {
    let spec = &service.spec;
    let replicas = spec.replicas().unwrap_or_default();
    let mut notes = Vec::new();

    if let Some(runs) = service.runs() {
        let times = spec.next_runs(runs.next_at);
        let times = times.as_deref().unwrap_or("none");
        notes.push(format!("nothing starts now; next runs: {times}"));
    }

    if service.is_on_trial()
        && let Some(rules) = spec.canary_rules()
    {
        let count = rules.count(replicas);
        let until = match rules.promote {
            Some(period) => format!("for {period:?}"),
            None => "until an operator promotes them".to_owned(),
        };
        notes.push(format!("canaries run first, {count} beside {replicas} old tasks, {until}"));
    }

    if let Some(rules) = spec.autoscale_rules() {
        notes.push(format!(
            "the replicas are {replicas}, and follow the load from {} to {}",
            rules.min, rules.max
        ));
    }
    notes
}

/// Fails for a one-off job. Such a job exists for a single run, so it can be neither updated nor copied for another
/// run.
pub(super) fn check_not_one_off(service: &Service) -> Result<(), Error> {
    if service.runs().is_some_and(|runs| runs.is_one_off()) {
        return Err(Error::FailedPrecondition(format!(
            "{} is a one-off job: use the service that it was made from",
            service.name()
        )));
    }
    Ok(())
}
