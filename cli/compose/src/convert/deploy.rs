//! How many tasks a service has, where they run, and how they are restarted and replaced.

use protocol::{
    constraint::Constraint,
    wire::{
        GlobalJob, GlobalService, Placement, PlacementPreference, Platform, ReplicatedJob,
        ReplicatedService, RestartPolicy, ServiceSpec, SpreadOver, UpdateConfig,
        placement_preference::Preference,
        restart_policy::RestartCondition,
        service_spec::Mode,
        update_config::{FailureAction, UpdateOrder},
    },
};

use super::scope::StackScope;
use crate::{
    diagnostic::Result,
    tree::{Field, Keys, Node},
};

/// Returns a spec with only its mode and its settings for updates.
pub(super) fn mode_and_updates(
    service: &Node,
    keys: &mut Keys<'_>,
    deploy: &mut Keys<'_>,
    is_awaited_job: bool,
    scope: &mut StackScope<'_, '_>,
) -> Result<ServiceSpec> {
    let count = preferred(deploy.take("replicas"), keys.take("scale"), scope);
    let replicas = count.read(Node::number)?.unwrap_or(1);
    let job = Mode::ReplicatedJob(ReplicatedJob {
        max_concurrent: replicas,
        total_completions: replicas,
    });
    let given = deploy.take("mode");
    let mut mode = given.choice(&[
        ("replicated", Mode::Replicated(ReplicatedService { replicas })),
        ("global", Mode::Global(GlobalService {})),
        ("replicated-job", job),
        ("global-job", Mode::GlobalJob(GlobalJob {})),
    ])?;
    if is_awaited_job && given.0.is_none() {
        let text = "runs as a job, because another service waits for its completion: set \
                    `deploy.mode: replicated-job` to say so";
        if !scope.context.is_compose {
            scope.warn(service, text);
        }
        mode = job;
    }
    if let (Some(count), Mode::Global(_) | Mode::GlobalJob(_)) = (count.0, mode) {
        return Err(count.error("a global service has one task on each node: remove this key"));
    }
    let is_job = matches!(mode, Mode::ReplicatedJob(_) | Mode::GlobalJob(_));
    if let Some(given) = given.0.filter(|_| is_awaited_job && !is_job) {
        return Err(given.error("another service waits for its completion: use replicated-job"));
    }
    let update = deploy.take("update_config");
    if let Some(update) = update.0.filter(|_| is_job) {
        scope.refuse(&update.place, "a job has no updates: remove this key");
    }
    Ok(ServiceSpec {
        mode: Some(mode),
        update: update.read(update_config)?,
        rollback: deploy.take("rollback_config").read(update_config)?,
        ..ServiceSpec::default()
    })
}

/// Returns a key of `deploy`, else the key of the service that means the same.
pub(super) fn preferred<'n>(
    of_deploy: Field<'n>,
    other: Field<'n>,
    scope: &mut StackScope<'_, '_>,
) -> Field<'n> {
    if let Some(winner) = of_deploy.0 {
        scope.ignore(other, &format!("{} applies", winner.place.key));
    }
    of_deploy.or(other)
}

fn update_config(config: &Node) -> Result<UpdateConfig> {
    let [parallelism, delay, failure_action, monitor, max_failure_ratio, order] =
        config.fields([
            "parallelism",
            "delay",
            "failure_action",
            "monitor",
            "max_failure_ratio",
            "order",
        ])?;
    let ratio = |node: &Node| {
        let ratio = node.text()?.parse().ok().filter(|ratio| (0.0..=1.0).contains(ratio));
        ratio.ok_or_else(|| node.mismatch("a number from 0 to 1"))
    };
    let actions = [
        ("pause", FailureAction::Pause),
        ("continue", FailureAction::Continue),
        ("rollback", FailureAction::Rollback),
    ];
    let orders = [("stop-first", UpdateOrder::StopFirst), ("start-first", UpdateOrder::StartFirst)];
    let mut settings = UpdateConfig {
        parallelism: parallelism.read(Node::number)?.unwrap_or(1),
        delay: delay.read(Node::duration)?,
        failure_action: failure_action.choice(&actions)?.into(),
        // In Docker, zero means the default.
        monitor: monitor.read(Node::duration)?.filter(|monitor| *monitor != Default::default()),
        max_failure_ratio: max_failure_ratio.read(ratio)?.unwrap_or_default(),
        order: order.choice(&orders)?.into(),
        progress_deadline: None,
    };
    settings.mark_as_chosen();
    Ok(settings)
}

pub(super) fn restart_policy(
    keys: &mut Keys<'_>,
    deploy: &mut Keys<'_>,
    scope: &mut StackScope<'_, '_>,
) -> Result<Option<RestartPolicy>> {
    let (policy, restart) = (deploy.take("restart_policy"), keys.take("restart"));
    let restart = preferred(policy, restart, scope);
    if policy.0.is_none() {
        return Field(restart.0.filter(|node| node.as_text() != Some(""))).read(short_restart);
    }
    let [condition, delay, max_attempts, window] =
        policy.fields(["condition", "delay", "max_attempts", "window"])?;
    let conditions = [
        ("any", RestartCondition::Any),
        ("none", RestartCondition::None),
        ("on-failure", RestartCondition::OnFailure),
    ];
    Ok(Some(RestartPolicy {
        condition: condition.choice(&conditions)?.into(),
        delay: delay.read(Node::duration)?,
        max_attempts: max_attempts.number()?,
        window: window.read(Node::duration)?,
    }))
}

fn short_restart(restart: &Node) -> Result<RestartPolicy> {
    let text = restart.text()?;
    let (name, attempts) = text.split_once(':').unwrap_or((text, "0"));
    let condition = restart.with_text(if name == "false" { "no" } else { name }).choice(&[
        ("no", RestartCondition::None),
        ("always", RestartCondition::Any),
        ("unless-stopped", RestartCondition::Any),
        ("on-failure", RestartCondition::OnFailure),
    ])?;
    let max_attempts = restart.with_text(attempts).number()?;
    Ok(RestartPolicy { condition: condition.into(), max_attempts, ..RestartPolicy::default() })
}

/// Returns on which nodes the tasks may run, from `deploy.placement` and `platform`.
pub(super) fn placement(
    keys: &mut Keys<'_>,
    deploy: &mut Keys<'_>,
    scope: &mut StackScope<'_, '_>,
) -> Result<Placement> {
    let [constraints, preferences, max_replicas] =
        deploy.take("placement").fields(["constraints", "preferences", "max_replicas_per_node"])?;
    for item in constraints.list()? {
        match item.text()?.parse::<Constraint>().map(|constraint| constraint.check_satisfiable()) {
            Err(error) => {
                scope.refuse(&item.place, format!("{error}: write KEY==VALUE or KEY!=VALUE"))
            }
            Ok(Err(reason)) => scope.warn(item, format!("no node can match: {reason}")),
            Ok(Ok(())) => {}
        }
    }

    // No node reports the platform `wasi`, so it must not restrict placement. WebAssembly needs only a `runtime`.
    let platform = keys.take("platform");
    let is_wasm = scope.context.is_compose && platform.text()?.starts_with("wasi");
    let platform = if is_wasm { Field(None) } else { platform };

    let preference = |item: &Node| {
        let [spread] = item.fields(["spread"])?;
        let spread =
            SpreadOver { spread_descriptor: spread.required(item, "spread")?.text()?.to_owned() };
        Ok(PlacementPreference { preference: Some(Preference::Spread(spread)) })
    };

    Ok(Placement {
        constraints: constraints.texts()?,
        preferences: preferences.list()?.iter().map(preference).collect::<Result<_>>()?,
        platforms: Vec::from_iter(platform.read(|node| node_platform(node, scope))?),
        max_replicas: max_replicas.number()?,
        ..Placement::default()
    })
}

/// Parses `OS[/ARCHITECTURE[/VARIANT]]`.
fn node_platform(node: &Node, scope: &mut StackScope<'_, '_>) -> Result<Platform> {
    let mut parts = node.text()?.split('/').map(str::to_owned);
    let os = parts.next().unwrap_or_default();
    let architecture = parts.next().unwrap_or_default();

    if parts.next().is_some() {
        scope.warn(node, "the variant is ignored: nodes report only their architecture");
    }
    Ok(Platform { os, architecture })
}
