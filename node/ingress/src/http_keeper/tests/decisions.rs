//! Tables of the keeper's decisions.
//!
//! The keeper is the actor that keeps the HTTP proxy running. In each round, it calls the proxy
//! once. A round that finishes with `None` as its poll interval has found no routes. A task is
//! held, which delays its stop, while a proxy may have connections to the task.

use std::{
    io::{self, ErrorKind},
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use actors_agent::published_ports::{
    callers::RelayCallers,
    task_ports::{TaskListener, TaskPort},
};
use protocol::swarm::{HttpSettings, HttpTable, ProxyCommand, ProxyReply, RelayedTask};

use super::{super::logic::*, table_with_a_service};

const ANY_IP: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

#[test]
fn requests_during_a_round_cause_one_more_round() {
    let mut schedule = RoundSchedule::FIRST_ROUND;
    assert_eq!(schedule.request(UpdateReason::TableChanged), NextRound::NotYet);
    assert_eq!(schedule.request(UpdateReason::TasksChanged), NextRound::NotYet);

    assert_eq!(schedule.finish(None), NextRound::Now);
    assert_eq!(schedule.finish(Some(POLL_INTERVAL)), NextRound::After(POLL_INTERVAL));
}

#[test]
fn request_between_polls_starts_a_round_at_once() {
    for reason in [
        UpdateReason::TableChanged,
        UpdateReason::TasksChanged,
        UpdateReason::CallersChanged,
        UpdateReason::ServiceDemanded,
        UpdateReason::PollDue,
    ] {
        let mut schedule = RoundSchedule::FIRST_ROUND;
        schedule.finish(Some(POLL_INTERVAL));

        assert_eq!(schedule.request(reason), NextRound::Now, "{reason:?}");
    }
}

#[test]
fn without_routes_only_a_new_table_starts_a_round() {
    let mut schedule = RoundSchedule::FIRST_ROUND;
    assert_eq!(schedule.finish(None), NextRound::NotYet);

    assert_eq!(schedule.request(UpdateReason::TasksChanged), NextRound::NotYet);
    assert_eq!(schedule.request(UpdateReason::CallersChanged), NextRound::NotYet);
    assert_eq!(schedule.request(UpdateReason::TableChanged), NextRound::Now);
}

/// A restarted daemon has no table (`None`), while the proxy of the earlier daemon may still serve
/// clients.
#[test]
fn proxy_is_kept_until_a_leader_sends_a_table() {
    assert_eq!(goal(None, ANY_IP), ProxyGoal::Keep);
}

#[test]
fn proxy_is_stopped_without_routes() {
    assert_eq!(goal(Some(&HttpTable::default()), ANY_IP), ProxyGoal::Stop);
}

/// The leader sends settings only to nodes that accept clients. This table has none, so no port for
/// clients opens.
#[test]
fn node_without_settings_serves_only_its_relay() {
    assert_eq!(
        goal(Some(&table_with_a_service()), ANY_IP),
        ProxyGoal::Serve(ClientAddresses::new())
    );
}

/// The names of the sockets must not change, because daemons and proxies of different releases
/// exchange them. 80 and 443 are the ports of the default settings.
#[test]
fn both_ports_are_opened_on_the_own_ip_and_its_ipv6_counterpart() {
    let table = HttpTable { settings: Some(HttpSettings::default()), ..table_with_a_service() };

    for (own_ip, expected_names) in [
        ("192.0.2.1", &["http 192.0.2.1:80", "https 192.0.2.1:443"][..]),
        ("0.0.0.0", &["http 0.0.0.0:80", "http [::]:80", "https 0.0.0.0:443", "https [::]:443"]),
    ] {
        let ProxyGoal::Serve(addresses) = goal(Some(&table), own_ip.parse().unwrap()) else {
            panic!("a table with routes is served");
        };
        assert_eq!(Vec::from_iter(addresses.into_keys()), expected_names);
    }
}

#[test]
fn failure_to_listen_is_a_problem_unless_ipv6_is_missing() {
    for (address, error, is_problem) in [
        ("0.0.0.0:80", ErrorKind::AddrInUse, true),
        ("0.0.0.0:80", ErrorKind::PermissionDenied, true),
        ("[::]:80", ErrorKind::AddrInUse, true),
        // This error stands for a machine without IPv6.
        ("[::]:80", ErrorKind::AddrNotAvailable, false),
    ] {
        let problem = listen_problem(address.parse().unwrap(), ANY_IP, &error.into());
        assert_eq!(problem.is_some(), is_problem, "{address}: {error}");
    }
}

/// `old` and `new` identify the daemon's executable file before and after an upgrade.
#[test]
fn only_a_proxy_of_another_program_is_replaced() {
    let reply = ProxyReply { program: "old".into(), ..Default::default() };

    assert!(needs_replacement(&reply, "new"));
    assert!(!needs_replacement(&reply, "old"));
}

#[test]
fn relay_gets_the_targets_of_routes_but_no_published_ports() {
    // The published port 0 marks the target of an HTTP route.
    let routed = TaskPort {
        published: 0,
        target: 80,
        variable: String::new(),
        own: Some(61_000),
        listener: TaskListener::OwnPort,
    };
    let published = TaskPort { published: 5432, target: 5432, ..routed.clone() };

    let addresses = relayed_addresses(&[routed, published]);

    assert_eq!(addresses, [(80, "127.0.0.1:61000 [::1]:61000".to_owned())].into());
}

/// A relay is open while a node reports no addresses.
#[test]
fn only_an_open_relay_admits_all_callers() {
    let closed = RelayCallers { is_open: false, addresses: ["192.0.2.1".parse().unwrap()].into() };
    assert_eq!(relay_callers(&closed), ["192.0.2.1"]);

    let open = RelayCallers { is_open: true, ..closed };
    assert_eq!(relay_callers(&open), ["192.0.2.1", "all"]);
}

/// Returns a command with two tasks whose IDs are their states: `serving` and `draining`.
fn command_with_two_tasks() -> ProxyCommand {
    let serving = RelayedTask::default();
    let draining = RelayedTask { is_draining: true, ..Default::default() };
    let tasks = [("serving".into(), serving), ("draining".into(), draining)].into();
    ProxyCommand { tasks, ..Default::default() }
}

fn without_connections(command: &ProxyCommand) -> DrainFacts<'_> {
    DrainFacts { command, connected: &[], connected_to_replaced: &[] }
}

#[test]
fn task_without_connections_is_held_only_while_it_serves() {
    let command = command_with_two_tasks();
    let facts = without_connections(&command);

    assert!(facts.needs_hold("serving"));
    assert!(!facts.needs_hold("draining"));
    assert!(!facts.needs_hold("ended"));
}

/// After an upgrade there are two proxies: the present one, and the replaced one that finishes its
/// connections.
#[test]
fn draining_task_is_held_for_the_connections_of_either_proxy() {
    let command = command_with_two_tasks();
    let unconnected = without_connections(&command);
    let tasks = ["draining".to_owned()];

    assert!(DrainFacts { connected: &tasks, ..unconnected }.needs_hold("draining"));
    assert!(DrainFacts { connected_to_replaced: &tasks, ..unconnected }.needs_hold("draining"));
}

/// A draining task can stop only after a poll has found no connections. The argument lists the held
/// tasks.
#[test]
fn polls_are_frequent_while_a_draining_task_is_held() {
    let command = command_with_two_tasks();
    let facts = without_connections(&command);

    assert_eq!(facts.poll_interval(["serving"].into_iter()), POLL_INTERVAL);
    assert_eq!(facts.poll_interval(["serving", "draining"].into_iter()), DRAIN_POLL_INTERVAL);
}

/// The status has room for one problem, and names the one that affects the most clients.
#[test]
fn failed_start_outranks_a_closed_port_which_outranks_the_access_log() {
    let log_fails =
        || RoundProblems { access_log: Some(io::Error::other("full")), ..Default::default() };
    let port_fails_too = || RoundProblems { listen: Some("taken".into()), ..log_fails() };
    let all_fail = RoundProblems { start: Some(io::Error::other("crash")), ..port_fails_too() };

    assert_eq!(log_fails().worst().unwrap(), "cannot write the access log: full");
    assert_eq!(port_fails_too().worst().unwrap(), "taken");
    assert_eq!(all_fail.worst().unwrap(), "cannot start the proxy: crash");
}

#[test]
fn rest_grows_with_the_round_up_to_a_limit() {
    let rest = |milliseconds| rest_after(Duration::from_millis(milliseconds)).as_millis();

    assert_eq!([0, 10, 5_000].map(rest), [0, 90, 150]);
}
