//! When a container with routes is ready: once it accepts connections on the path that requests take.
//!
//! The node decides that, and says in the status of the task what is in the way, for as long as it is.

use std::{collections::BTreeSet, net::SocketAddr, time::Duration};

use crate::reason::{Sentence, StatusReason};

/// The label of a task that is to replace a running one. Such a task waits for its target without a limit, because
/// its predecessor serves meanwhile.
pub const SUCCESSOR_LABEL: &str = "swarm.replaces-running-task";

/// How long any other task waits for its target while it listens elsewhere. It then becomes RUNNING, because its other
/// ports may be in use. A task that listens nowhere serves no one, and waits without a limit.
pub const TARGET_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a container may listen elsewhere until a wait for its service fails. Some programs open a port for
/// metrics long before their main one.
pub const WRONG_TARGET_TIMEOUT: Duration = Duration::from_secs(45);

/// How many of a container's ports an error names.
const NAMED_PORTS_MAX: usize = 5;

/// Returns why no request can reach a container that has these listening sockets. `None` if one of the targets is open.
pub fn obstacle(targets: &[u32], listeners: &[SocketAddr]) -> Option<Sentence> {
    let is_on_target = |listener: &&SocketAddr| targets.contains(&listener.port().into());
    let (private, open): (Vec<_>, Vec<_>) =
        listeners.iter().partition(|listener| listener.ip().to_canonical().is_loopback());
    if open.iter().any(is_on_target) {
        return None;
    }
    if let Some(on_loopback) = private.into_iter().find(is_on_target) {
        return Some(Sentence::new(
            StatusReason::WrongTarget,
            format!("it listens only on {on_loopback}; have it listen on 0.0.0.0"),
        ));
    }

    let target = targets.first()?;
    let ports = BTreeSet::from_iter(open.into_iter().map(SocketAddr::port));
    if ports.is_empty() {
        return Some(Sentence::new(StatusReason::NoListener, target));
    }

    let named = Vec::from_iter(ports.iter().take(NAMED_PORTS_MAX).map(u16::to_string));
    Some(Sentence::new(
        StatusReason::WrongTarget,
        format!(
            "it listens on port {}, and not on {target}; correct the target, as in \
             HOST:PORT, or add a health check if it starts slowly",
            named.join(", ")
        ),
    ))
}

/// Says why a container that has these listening sockets has accepted no connection on `target`.
pub fn explain_refusal(target: u32, listeners: &[SocketAddr]) -> Sentence {
    if let Some(explanation) = obstacle(&[target], listeners) {
        return explanation;
    }

    let on_target = listeners.iter().filter(|listener| u32::from(listener.port()) == target);
    let addresses = Vec::from_iter(on_target.take(NAMED_PORTS_MAX).map(SocketAddr::to_string));
    Sentence::new(
        StatusReason::WrongTarget,
        format!(
            "it listens on {}, and accepts no connection from the proxy; have it \
             listen on 0.0.0.0, or see `swarmctl network check ingress`",
            addresses.join(", ")
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn obstacle_for_port_80(listeners: &[&str]) -> Option<Sentence> {
        let listeners = Vec::from_iter(listeners.iter().map(|text| text.parse().unwrap()));
        obstacle(&[80, 9000], &listeners)
    }

    #[test]
    fn one_open_target_is_enough() {
        assert_eq!(obstacle_for_port_80(&["127.0.0.1:80", "[::]:9000"]), None);
    }

    #[test]
    fn container_with_only_a_helper_on_loopback_is_still_starting() {
        let text = obstacle_for_port_80(&["127.0.0.1:6379"]).unwrap();

        assert_eq!(text.reason(), StatusReason::NoListener);
    }

    #[test]
    fn other_port_is_named() {
        let text = obstacle_for_port_80(&["0.0.0.0:3000", "[::]:3000"]).unwrap();

        assert!(text.is(StatusReason::WrongTarget) && text.contains("port 3000, and not on 80"));
    }

    #[test]
    fn target_on_loopback_is_not_open() {
        for listener in ["127.0.0.1:80", "[::ffff:127.0.0.1]:80"] {
            let text = obstacle_for_port_80(&[listener]).unwrap();

            assert!(text.is(StatusReason::WrongTarget) && text.contains("0.0.0.0"), "{text}");
        }
    }
}
