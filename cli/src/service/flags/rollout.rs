//! The flags for updates and rollbacks of a service.

use protocol::wire::{
    ServiceSpec, UpdateConfig,
    update_config::{FailureAction, UpdateOrder},
};
use swarm_client::Error;

use super::{
    flag::{Flag, Setter},
    service::only_in,
};
use crate::value::Invalid;

/// Defines the flags of an update or a rollback, whose names begin with `$prefix`.
macro_rules! rollout_flags {
    ($name:ident, $prefix:literal, $config:ident, $actions:literal) => {
        pub(super) const $name: &[Flag] = &[
            Flag::new(
                concat!($prefix, "-parallelism"),
                "Number of tasks replaced at once, 0 for all",
                Setter::Number(|spec, number| {
                    $config(spec)?.parallelism = number;
                    Ok(())
                }),
            ),
            Flag::new(
                concat!($prefix, "-delay"),
                "Delay between replacements",
                Setter::Time(|spec| Ok(&mut $config(spec)?.delay)),
            ),
            Flag::new(
                concat!($prefix, "-monitor"),
                "Time for which each new task is monitored for failure",
                Setter::Time(|spec| Ok(&mut $config(spec)?.monitor)),
            ),
            Flag::new(
                concat!($prefix, "-max-failure-ratio"),
                "Tolerated ratio of failed tasks (0 to 1)",
                Setter::Text(|spec, text| {
                    $config(spec)?.max_failure_ratio = failure_ratio($prefix, text)?;
                    Ok(())
                }),
            ),
            Flag::new(
                concat!($prefix, "-on-failure"),
                concat!("Action after too many failures: ", $actions),
                Setter::Text(|spec, text| {
                    $config(spec)?.failure_action = failure_action($prefix, text)?.into();
                    Ok(())
                }),
            )
            .aliases(&[concat!($prefix, "-failure-action")]),
            Flag::new(
                concat!($prefix, "-order"),
                "Order of each replacement: stop-first or start-first",
                Setter::Text(|spec, text| {
                    $config(spec)?.order = update_order($prefix, text)?.into();
                    Ok(())
                }),
            ),
        ];
    };
}

rollout_flags!(UPDATE_FLAGS, "update", update_config, "pause, continue or rollback");
rollout_flags!(ROLLBACK_FLAGS, "rollback", rollback_config, "pause or continue");

fn update_config(spec: &mut ServiceSpec) -> Result<&mut UpdateConfig, Error> {
    if spec.is_job() {
        return Err(only_in("--update-* flags", "replicated or global"));
    }
    Ok(spec.update.get_or_insert_default())
}

fn rollback_config(spec: &mut ServiceSpec) -> Result<&mut UpdateConfig, Error> {
    if spec.is_job() {
        return Err(only_in("--rollback-* flags", "replicated or global"));
    }
    Ok(spec.rollback.get_or_insert_default())
}

/// The settings of a service whose updates or rollbacks no flag has changed: all tasks are replaced
/// at once, whether or not they fail. The ratio has no effect beside CONTINUE. It tells these
/// settings from those of a user who has only given `--update-on-failure continue`.
pub(super) fn implicit() -> UpdateConfig {
    UpdateConfig {
        failure_action: FailureAction::Continue.into(),
        max_failure_ratio: 1.0,
        ..UpdateConfig::default()
    }
}

/// Gives a new service swarmctl's default for updates and rollbacks: all tasks are replaced at once. The spec must
/// say so, because managers otherwise replace one task at a time. Jobs cannot have these settings.
pub(super) fn set_implicit(spec: &mut ServiceSpec) {
    if !spec.is_job() {
        spec.update = Some(implicit());
        spec.rollback = Some(implicit());
    }
}

/// Prepares the settings of updates or rollbacks for a flag that changes them. If the user has never chosen any,
/// they are missing or are swarmctl's `implicit` ones, which ignore failures. They then become the defaults of the
/// API, but keep the parallelism that was in effect.
pub(super) fn make_explicit(config: &mut Option<UpdateConfig>) {
    let parallelism = match *config {
        // Without settings, managers replace one task at a time.
        None => 1,
        Some(present) if present == implicit() => present.parallelism,
        Some(_) => return,
    };
    *config = Some(UpdateConfig { parallelism, ..UpdateConfig::default() });
}

fn failure_ratio(prefix: &str, text: &str) -> Result<f32, Invalid> {
    let ratio = text.parse::<f32>().ok().filter(|ratio| (0.0..=1.0).contains(ratio));
    ratio.ok_or_else(|| {
        Invalid::new(format!("--{prefix}-max-failure-ratio value must be from 0 to 1"))
    })
}

fn failure_action(prefix: &str, text: &str) -> Result<FailureAction, Invalid> {
    match text {
        "pause" => Ok(FailureAction::Pause),
        "continue" => Ok(FailureAction::Continue),
        "rollback" if prefix == "update" => Ok(FailureAction::Rollback),
        _ => {
            let actions = if prefix == "update" {
                "pause, continue or rollback"
            } else {
                "pause or continue"
            };
            let flags = format!("--{prefix}-failure-action or --{prefix}-on-failure");
            Err(Invalid::new(format!("{flags} value must be {actions}")))
        }
    }
}

fn update_order(prefix: &str, text: &str) -> Result<UpdateOrder, Invalid> {
    match text {
        "stop-first" => Ok(UpdateOrder::StopFirst),
        "start-first" => Ok(UpdateOrder::StartFirst),
        _ => Err(Invalid::new(format!("--{prefix}-order value must be stop-first or start-first"))),
    }
}
