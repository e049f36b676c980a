//! Ports and routes that move from the service `old` to the service `new`.
//!
//! The *holder* is the service that has the port or route so far. In a *release*, the holder gives it up ahead of its
//! own update.

use protocol::{
    swarm::{HttpRoute, RolloutStep, rollout_options::Wait},
    wire::{
        Endpoint, EndpointSpec, PortConfig,
        port_config::{Protocol, PublishMode},
    },
};

use super::{order::all_at, *};
use crate::{
    convergence::Stage,
    planner::Operation::{self, Apply, ReleasePorts},
};

fn ingress(number: u32) -> PortConfig {
    PortConfig { published_port: number, ..Default::default() }
}

fn host(number: u32) -> PortConfig {
    PortConfig { publish_mode: PublishMode::Host.into(), ..ingress(number) }
}

fn route(host: &str, path: &str) -> HttpRoute {
    HttpRoute { host: host.into(), path: path.into(), target: 8000, ..Default::default() }
}

fn publishing(name: &str, ports: impl Into<Vec<PortConfig>>) -> ServiceSpec {
    let endpoint = Some(EndpointSpec { ports: ports.into(), ..Default::default() });
    ServiceSpec { endpoint, ..spec(name, "v1") }
}

fn routed(name: &str, route: HttpRoute) -> ServiceSpec {
    let mut spec = spec(name, "v1");
    spec.set_http(vec![route]);
    spec
}

/// Returns the service `old` after an update has removed a port, which is still allocated.
fn old_with_allocated(port: PortConfig) -> Service {
    let spec = Some(EndpointSpec { ports: vec![port.clone()], ..Default::default() });
    let endpoint = Some(Endpoint { spec, ports: vec![port], ..Default::default() });
    Service { spec: Some(publishing("old", [])), endpoint, ..Default::default() }
}

/// Whether `new` must wait for `old`, in a rollout that takes all ports and routes from `old`.
fn waits_for_old(new: ServiceSpec, running: &Running) -> bool {
    let steps = planner([new, spec("old", "v1")]).steps(running, prune_nothing);
    steps[0].takes_ports_from == ["old"]
}

/// Returns the due writes of a rollout that waits for no task, so that only ports can delay them.
fn due(planner: &Planner, steps: &[RolloutStep]) -> Vec<Operation> {
    planner.due(steps, Wait::Nothing, all_at(Stage::Written))
}

#[test]
fn service_waits_for_the_holder_of_a_conflicting_port() {
    let udp = PortConfig { protocol: Protocol::Udp.into(), ..ingress(53) };

    for (case, held, wanted, waits) in [
        ("the same ingress port", ingress(53), ingress(53), true),
        ("from host to ingress mode", host(53), ingress(53), true),
        ("from ingress to host mode", ingress(53), host(53), true),
        ("both in host mode", host(53), host(53), false),
        ("another number", ingress(53), ingress(54), false),
        ("another protocol", ingress(53), udp, false),
        ("no fixed number", ingress(0), ingress(0), false),
    ] {
        let running = running([publishing("old", [held])]);
        assert_eq!(waits_for_old(publishing("new", [wanted]), &running), waits, "{case}");
    }
}

#[test]
fn service_waits_for_the_holder_of_a_conflicting_route() {
    let running = running([routed("old", route("a.test", "/api"))]);
    let without_tls = HttpRoute { tls: "off".into(), ..route("a.test", "/shop") };

    for (case, wanted, waits) in [
        ("the same host and path", route("a.test", "/api"), true),
        ("the same host with other TLS", without_tls, true),
        ("another path", route("a.test", "/shop"), false),
        ("another host", route("b.test", "/api"), false),
    ] {
        assert_eq!(waits_for_old(routed("new", wanted), &running), waits, "{case}");
    }
}

/// The HTTP proxy needs the ports 80 and 443 as soon as any service has a route.
#[test]
fn route_waits_for_the_holder_of_an_http_port() {
    for (port, waits) in [(80, true), (443, true), (8080, false)] {
        let running = running([publishing("old", [ingress(port)])]);
        assert_eq!(
            waits_for_old(routed("new", route("a.test", "/api")), &running),
            waits,
            "{port}"
        );
    }
}

/// The HTTP proxy keeps the ports 80 and 443 as long as any service has a route.
#[test]
fn http_port_waits_for_the_holder_of_a_route() {
    let running = running([routed("old", route("a.test", "/api"))]);

    for (port, waits) in [(80, true), (443, true), (8080, false)] {
        assert_eq!(waits_for_old(publishing("new", [ingress(port)]), &running), waits, "{port}");
    }
}

#[test]
fn port_counts_as_held_while_it_is_allocated() {
    let running = Running::from([("old".to_owned(), old_with_allocated(ingress(53)))]);

    assert!(waits_for_old(publishing("new", [ingress(53)]), &running));
}

/// Port 53 changes from host to ingress mode, so the same service both gives it up and needs it.
#[test]
fn service_does_not_wait_for_its_own_port() {
    let running = running([publishing("old", [host(53)])]);

    let steps = planner([publishing("old", [ingress(53)])]).steps(&running, prune_nothing);

    assert!(steps[0].takes_ports_from.is_empty());
}

#[test]
fn holder_is_written_before_the_service_that_takes_its_port() {
    let running = running([publishing("old", [ingress(53)])]);
    let old = spec("old", "v1");
    let new = publishing("new", [ingress(53)]);

    // If `new` comes first in the stack, it is passed over, and becomes due only after `old` is written.
    for (specs, expected) in
        [([old.clone(), new.clone()], vec!["old", "new"]), ([new, old], vec!["old"])]
    {
        let planner = planner(specs);
        let steps = planner.steps(&running, prune_nothing);

        let apply = |name| Apply(planner.position(name).unwrap());
        assert_eq!(due(&planner, &steps), Vec::from_iter(expected.into_iter().map(apply)));
    }
}

/// Each service needs the port of the other, so neither can be updated until one has given up its port.
#[test]
fn swap_of_ports_begins_with_one_release() {
    let running = running([publishing("a", [ingress(53)]), publishing("b", [ingress(54)])]);
    let planner = planner([publishing("a", [ingress(54)]), publishing("b", [ingress(53)])]);
    let a = planner.position("a").unwrap();
    let b = planner.position("b").unwrap();

    let mut steps = planner.steps(&running, prune_nothing);
    assert_eq!(due(&planner, &steps), [ReleasePorts(b)]);

    steps[b].has_released_ports = true;
    assert_eq!(due(&planner, &steps), [Apply(a), Apply(b)]);
}

#[test]
fn release_removes_only_the_fixed_ports_that_the_planned_spec_lacks() {
    let planner = planner([publishing("old", [ingress(53)])]);

    for (case, held, remaining) in [
        ("one port moves", vec![ingress(53), ingress(54)], Some(vec![ingress(53)])),
        ("the mode changes", vec![host(53)], Some(vec![])),
        ("the port stays", vec![ingress(53)], None),
        ("no fixed number", vec![ingress(0)], None),
    ] {
        let released = planner.without_moved_ports(&publishing("old", held));
        assert_eq!(released, remaining.map(|ports| publishing("old", ports)), "{case}");
    }
}

/// A manager reads routes from the label `swarm.http` too, so that label would bring the route back. The planned image
/// `v2` must not be written yet.
#[test]
fn release_removes_a_route_with_its_label_and_keeps_the_tasks() {
    let mut running = routed("old", route("a.test", "/api"));
    let labels = &mut running.annotations.get_or_insert_default().labels;
    labels.insert("swarm.http".into(), running.http[0].to_string());

    let released = planner([spec("old", "v2")]).without_moved_ports(&running).unwrap();

    assert_eq!(released.http, []);
    assert_eq!(released.label("swarm.http"), None);
    assert_eq!(released.task, running.task);
}

#[test]
fn port_is_lacking_only_while_the_allocator_can_still_free_it() {
    let planner = planner([publishing("new", [ingress(53)])]);
    let pending = old_with_allocated(ingress(53));
    let refused = Service { allocation_error: "no address".into(), ..pending.clone() };
    let kept = Service { spec: Some(publishing("old", [ingress(53)])), ..pending.clone() };

    for (case, holder, is_lacking) in [
        ("the allocator has not seen the update", pending, true),
        ("the allocator has refused the update", refused, false),
        ("the holder keeps the port", kept, false),
        ("the holder has another port", old_with_allocated(ingress(54)), false),
    ] {
        assert_eq!(planner.lacks_port("new", &holder), is_lacking, "{case}");
    }
}
