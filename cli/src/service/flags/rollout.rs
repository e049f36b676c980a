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
                    $config(spec)?.mark_as_chosen();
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
                    $config(spec)?.mark_as_chosen();
                    Ok(())
                }),
            ),
            Flag::new(
                concat!($prefix, "-on-failure"),
                concat!("Action after too many failures: ", $actions),
                Setter::Text(|spec, text| {
                    $config(spec)?.failure_action = failure_action($prefix, text)?.into();
                    $config(spec)?.mark_as_chosen();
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

/// Gives a new service swarmctl's default for updates and rollbacks: all tasks are replaced at once. The spec must
/// say so, because managers otherwise replace one task at a time. Jobs cannot have these settings.
pub(super) fn set_implicit(spec: &mut ServiceSpec) {
    if !spec.is_job() {
        spec.update = Some(UpdateConfig::default());
        spec.rollback = Some(UpdateConfig::default());
    }
}

/// Prepares the settings of updates or rollbacks for a flag that changes them: writes out those that are in effect.
pub(super) fn make_explicit(config: &mut Option<UpdateConfig>) {
    let without_settings = UpdateConfig { parallelism: 1, ..UpdateConfig::default() };

    *config = Some(config.map_or(without_settings, UpdateConfig::in_effect));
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
