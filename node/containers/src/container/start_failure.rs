//! Reads the errors with which an engine refuses a start: whether a new container would help, and what else does.

use actors_agent::agent::traits::ExecutorError;

use crate::observed_container::{ContainerPhase, ObservedContainer};

/// What an engine says if it has lost the files of a container, or if a mounted file has become a folder or the reverse.
const SIGNS_OF_DAMAGE: [&str; 5] = [
    "RWLayer",
    "layer does not exist",
    "error creating overlay mount",
    "mount a directory onto a file",
    "not a directory",
];

/// What iptables says if the engine adds a rule to a chain that a reload of the firewall has deleted.
const MISSING_CHAIN: &str = "No chain/target/match by that name";

/// Returns the error of a task whose container the engine has not started.
pub(super) fn describe(engine_error: &str) -> String {
    if engine_error.contains(MISSING_CHAIN) {
        return format!(
            "starting container failed: the firewall of the node has lost the rules of Docker, \
             so run `systemctl restart docker` there: {engine_error}"
        );
    }
    format!("starting container failed: {engine_error}")
}

/// Whether a stopped container can never start again. After any other refusal, such as for a port that is taken, it keeps its files.
pub(super) fn is_damaged(container: &ObservedContainer) -> bool {
    if let ContainerPhase::Ended(Err(ExecutorError::Exit { reason: Some(error), .. })) =
        &container.phase
        && SIGNS_OF_DAMAGE.iter().any(|sign| error.contains(sign))
    {
        return true;
    }
    container.is_dead
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_fault_of_the_container_itself_counts_as_damage() {
        for (status, error, expected) in [
            ("exited", "", false),
            ("exited", "Bind for 127.0.0.1:80 failed: port is already allocated", false),
            ("exited", "RWLayer of container 1f is unexpectedly nil", true),
            ("dead", "", true),
        ] {
            let inspected =
                json!({ "State": { "Status": status, "ExitCode": 128, "Error": error } });

            assert_eq!(
                is_damaged(&ObservedContainer::new(&inspected)),
                expected,
                "{status} {error}"
            );
        }
    }

    #[test]
    fn flushed_firewall_has_a_remedy() {
        let error = describe("iptables failed: iptables: No chain/target/match by that name.");

        assert!(error.contains("restart docker"));
    }
}
