//! The flags for when tasks are restarted.

use protocol::wire::{RestartPolicy, ServiceSpec, restart_policy::RestartCondition};
use swarm_client::Error;

use super::{
    flag::{Flag, Setter},
    parts::task,
};

pub(super) const FLAGS: &[Flag] = &[
    Flag::new(
        "restart-condition",
        "Restart condition: none, failure (or on-failure) or any",
        Setter::Text(|spec, text| {
            let condition = match text {
                "none" => RestartCondition::None,
                "failure" | "on-failure" => RestartCondition::OnFailure,
                "any" => RestartCondition::Any,
                _ => return Err(Error::usage(format!("invalid restart condition: {text}"))),
            };
            restart_policy(spec).condition = condition.into();
            Ok(())
        }),
    ),
    Flag::new(
        "restart-delay",
        "Delay before a restart",
        Setter::Time(|spec| Ok(&mut restart_policy(spec).delay)),
    ),
    Flag::new(
        "restart-max-attempts",
        "Maximum number of restarts, 0 for no limit",
        Setter::Number(|spec, number| {
            restart_policy(spec).max_attempts = number;
            Ok(())
        }),
    ),
    Flag::new(
        "restart-window",
        "Time window in which restarts count towards the maximum",
        Setter::Time(|spec| Ok(&mut restart_policy(spec).window)),
    ),
];

/// Returns the restart policy. A new one has a condition: without one it would mean "never".
pub(super) fn restart_policy(spec: &mut ServiceSpec) -> &mut RestartPolicy {
    task(spec).restart.get_or_insert_with(|| RestartPolicy {
        condition: RestartCondition::Any.into(),
        ..RestartPolicy::default()
    })
}
