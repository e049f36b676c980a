//! Decides which exited containers are started again, and which failed starts are repeated.

use http::StatusCode;
use node_containers::TASK_LABEL;
use serde_json::Value;

use crate::{
    attachments::EndpointRequest,
    json::{endpoints, items, text},
};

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

/// Whether a start that has failed with this status may succeed later. The engine refuses a start
/// with 500, while higher codes mean that the engine or the leader is missing.
pub(super) fn is_temporary(status: StatusCode) -> bool {
    status > StatusCode::INTERNAL_SERVER_ERROR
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

    #[test]
    fn start_is_repeated_after_an_outage_but_not_after_a_refusal() {
        // 503 means that the engine or the leader is missing, while the engine refuses a start with 500.
        assert!(is_temporary(StatusCode::SERVICE_UNAVAILABLE));
        assert!(!is_temporary(StatusCode::INTERNAL_SERVER_ERROR));
        assert!(!is_temporary(StatusCode::NOT_FOUND));
    }
}
