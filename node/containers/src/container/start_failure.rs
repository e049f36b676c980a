//! Adds the remedy to those errors of an engine that do not say what to do.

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flushed_firewall_has_a_remedy() {
        let error = describe("iptables failed: iptables: No chain/target/match by that name.");

        assert!(error.contains("restart docker"));
    }
}
