//! Keeps in an update what Docker's JSON cannot express. A client reads a spec, changes one setting and sends
//! all of it back: that must neither drop the settings of `swarmctl` nor replace tasks.

use protocol::{
    release::ClientProgram,
    settings,
    wire::{NodeSpec, ServiceSpec, TaskSpec, task_spec::Runtime},
};

/// Returns the spec that replaces `stored` if a client sends `sent`.
pub(crate) fn updated_service(stored: &ServiceSpec, sent: ServiceSpec) -> ServiceSpec {
    let mut updated = with_hidden_fields(stored.clone(), sent);
    settings::keep(settings::SERVICE, stored, &mut updated, ClientProgram::Other);
    updated
}

/// Completes `sent` with the fields of `stored` that Docker's JSON cannot express.
fn with_hidden_fields(stored: ServiceSpec, mut sent: ServiceSpec) -> ServiceSpec {
    // `seen` is the stored spec as a client reads it in Docker's JSON. A part of `sent` that equals
    // `seen` is unchanged, and stays exactly as it is stored.
    let seen: ServiceSpec = super::read(&super::to_value(stored.clone())).unwrap_or_default();
    if sent.task == seen.task {
        sent.task = stored.task;
    } else if let Some((sent, stored)) = sent.task.as_mut().zip(stored.task) {
        keep_hidden_task_fields(sent, stored);
    }
    #[expect(deprecated, reason = "the networks of old clients")]
    if sent.networks == seen.networks {
        sent.networks = stored.networks;
    }
    for (sent, seen, stored) in [
        (&mut sent.update, seen.update, stored.update),
        (&mut sent.rollback, seen.rollback, stored.rollback),
    ] {
        if *sent == seen {
            *sent = stored;
        }
    }

    if let Some((sent, stored)) = sent.annotations.as_mut().zip(stored.annotations) {
        sent.indices = stored.indices;
        if sent.name.is_empty() {
            sent.name = stored.name;
        }
    }

    sent.http = stored.http;
    sent.schedule = stored.schedule;
    sent.canary = stored.canary;
    sent.autoscale = stored.autoscale;
    sent.compose = stored.compose;
    sent
}

/// Copies the fields that Docker's JSON cannot express into a task spec that a client has changed.
fn keep_hidden_task_fields(sent: &mut TaskSpec, stored: TaskSpec) {
    sent.http_targets = stored.http_targets;
    sent.unhealthy = stored.unhealthy;
    sent.resource_references = stored.resource_references;
    for network in &mut sent.networks {
        let before = stored.networks.iter().find(|before| before.target == network.target);
        network.addresses = before.map(|before| before.addresses.clone()).unwrap_or_default();
    }
    if let (Some(Runtime::Container(sent)), Some(Runtime::Container(stored))) =
        (&mut sent.runtime, stored.runtime)
    {
        sent.pull_options = stored.pull_options;
        sent.options = stored.options;
    }
}

/// Returns the spec that replaces that of a node. Managers keep the settings of a drain themselves.
pub(crate) fn updated_node(stored: NodeSpec, mut sent: NodeSpec) -> NodeSpec {
    sent.annotations.get_or_insert_default().indices =
        stored.annotations.unwrap_or_default().indices;
    NodeSpec { membership: stored.membership, ..sent }
}
