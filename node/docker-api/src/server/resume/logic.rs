//! Decides which exited containers are started again, and which failed starts are repeated.

use std::time::Duration;

use http::StatusCode;
use node_containers::TASK_LABEL;
use serde_json::Value;

use crate::{
    attachments::EndpointRequest,
    json::{endpoints, items, text},
};

/// The delay before the first attempt. It doubles after each failure.
const FIRST_DELAY: Duration = Duration::from_secs(2);
const DELAY_MAX: Duration = Duration::from_secs(60);

/// The number of attempts that the engine may refuse. They take at least a minute.
const REFUSALS_MAX: u32 = 5;

/// Returns the IDs of the containers in a list that are no tasks. The cluster replaces tasks.
pub(super) fn standalone_containers(list: &Value) -> Vec<&str> {
    items(list)
        .filter(|container| container["Labels"][TASK_LABEL].is_null())
        .map(|container| text(&container["Id"]))
        .collect()
}

/// Whether the engine has failed to restart an exited container that is in an overlay network. The engine cannot
/// create that network itself, so this API has to start the container.
pub(super) fn needs_resume(container: &Value) -> bool {
    // A container that an operator has stopped has no error.
    let has_failed = !text(&container["State"]["Error"]).is_empty();
    let policy = text(&container["HostConfig"]["RestartPolicy"]["Name"]);
    let has_restart_policy = !["", "no"].contains(&policy);
    // This API stores the client's request only in the endpoints of overlay networks.
    let is_in_overlay =
        endpoints(container).any(|(_, endpoint)| EndpointRequest::of(endpoint).is_some());

    has_failed && has_restart_policy && is_in_overlay
}

/// Why an attempt has not started all containers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Setback {
    /// The engine has refused a start. This can be temporary after a boot, because releasing the old address
    /// late also removes the new one.
    Refusal,
    /// The engine or the leader is missing.
    Outage,
}

impl Setback {
    /// The engine refuses a request with codes up to 500.
    pub(super) fn of(status: StatusCode) -> Self {
        if status > StatusCode::INTERNAL_SERVER_ERROR { Self::Outage } else { Self::Refusal }
    }
}

/// The attempts to start the containers after a boot.
pub(super) struct Attempts {
    /// The time before the next attempt.
    pub(super) delay: Duration,
    refusals: u32,
}

impl Attempts {
    pub(super) fn new() -> Self {
        Self { delay: FIRST_DELAY, refusals: 0 }
    }

    /// Notes a failed attempt, and returns whether another one follows.
    pub(super) fn goes_on_after(&mut self, setback: Setback) -> bool {
        self.delay = DELAY_MAX.min(2 * self.delay);
        if setback == Setback::Refusal {
            self.refusals += 1;
        }
        self.refusals < REFUSALS_MAX
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Returns a container that the engine could not restart in the overlay network `backend`.
    fn failed_container() -> Value {
        let endpoint = EndpointRequest::new("id", &json!({}), None).endpoint(None);
        json!({
            "State": { "Error": "network backend not found" },
            "HostConfig": { "RestartPolicy": { "Name": "always" } },
            "NetworkSettings": { "Networks": { "backend": endpoint } },
        })
    }

    #[test]
    fn container_that_failed_to_restart_in_an_overlay_network_is_resumed() {
        assert!(needs_resume(&failed_container()));
    }

    #[test]
    fn container_that_an_operator_has_stopped_is_not_resumed() {
        let mut container = failed_container();
        // Unlike a failed restart, `docker stop` leaves no error.
        container["State"]["Error"] = json!("");

        assert!(!needs_resume(&container));
    }

    #[test]
    fn container_without_a_restart_policy_is_not_resumed() {
        for policy in ["", "no"] {
            let mut container = failed_container();
            container["HostConfig"]["RestartPolicy"]["Name"] = json!(policy);

            assert!(!needs_resume(&container), "{policy:?}");
        }
    }

    #[test]
    fn container_outside_overlay_networks_is_not_resumed() {
        let mut container = failed_container();
        container["NetworkSettings"]["Networks"] = json!({ "bridge": {} });

        assert!(!needs_resume(&container));
    }

    #[test]
    fn tasks_are_left_to_the_cluster() {
        let list = json!([{ "Id": "a", "Labels": { TASK_LABEL: "task" } }, { "Id": "b" }]);

        assert_eq!(standalone_containers(&list), ["b"]);
    }

    /// Returns how many of 100 attempts are made if each fails with this status.
    fn attempts_that_fail_with(status: StatusCode) -> usize {
        let mut attempts = Attempts::new();
        1 + (1..100).take_while(|_| attempts.goes_on_after(Setback::of(status))).count()
    }

    #[test]
    fn start_is_repeated_for_as_long_as_the_engine_or_the_leader_is_missing() {
        assert_eq!(attempts_that_fail_with(StatusCode::SERVICE_UNAVAILABLE), 100);
    }

    #[test]
    fn start_that_the_engine_refuses_is_tried_five_times() {
        assert_eq!(attempts_that_fail_with(StatusCode::INTERNAL_SERVER_ERROR), 5);
    }
}
