//! Single decisions about certificates. The scenario `certificates` runs the whole loop.

use std::{sync::Arc, time::Duration};

use actors_state::store::{Transaction, View};
use protocol::{
    objects::{Cluster, Service},
    swarm::{AcmeOrder, HostCertificate, HttpIssuer, HttpSettings, KeptCertificate},
    wire,
};

use super::{
    can_affect_plan,
    logic::{
        DAY, HOUR, MINUTE,
        account::{CurrentAccount, account_key},
        choice::{self, CertificateSource},
        plan::{
            CALLS_MAX,
            CertificateStep::{self, AskForWindow, Order, Remove, SignLocally},
            LOCAL_STEPS_MAX, RunningSteps, WAIT_MAX, plan,
        },
        records::{self, SignedBy},
        wildcards::DnsObstacle,
    },
    overview::renew,
    traits::{AcmeError, IssuedCertificate},
};

const NOW: i64 = 1_000 * DAY;
const DIRECTORY: &str = "https://acme.test/directory";

fn acme_settings() -> HttpSettings {
    HttpSettings { acme: DIRECTORY.into(), ..Default::default() }
}

/// Returns a certificate of the local authority that needs no renewal yet.
fn local() -> HostCertificate {
    HostCertificate {
        renew_at: NOW + 60 * DAY,
        expires_at: NOW + 90 * DAY,
        account_key: account_key(&acme_settings()),
        ..Default::default()
    }
}

/// Returns a certificate of the ACME authority that needs no renewal yet.
fn trusted() -> HostCertificate {
    HostCertificate { issuer: DIRECTORY.into(), ..local() }
}

/// The inputs of a plan.
struct PlanInputs {
    store: Transaction,
    running: RunningSteps,
}

impl PlanInputs {
    /// Creates a cluster that has an ACME authority and no routes.
    fn new() -> Self {
        let annotations = Some(wire::Annotations { name: "default".into(), ..Default::default() });
        let spec =
            wire::ClusterSpec { annotations, http: Some(acme_settings()), ..Default::default() };
        let cluster = wire::Cluster { id: "c".into(), spec: Some(spec), ..Default::default() };

        let mut store = Transaction::begin(&View::default());
        store.create(Cluster::from(cluster)).unwrap();
        Self { store, running: RunningSteps::new() }
    }

    /// Adds a service with a route for `host`, and the stored certificate of that host.
    fn with_route(mut self, host: &str, stored: HostCertificate) -> Self {
        let annotations = Some(wire::Annotations { name: host.into(), ..Default::default() });
        let mut spec = wire::ServiceSpec { annotations, ..Default::default() };
        spec.set_http(vec![host.parse().unwrap()]);
        let service = wire::Service { id: host.into(), spec: Some(spec), ..Default::default() };

        self.store.create(Service::from(service)).unwrap();
        self.store.put_state(host, &stored).unwrap();
        self
    }

    fn started_steps(&self) -> Vec<CertificateStep> {
        plan(&self.store, &self.running, NOW).starts.iter().map(|due| due.step).collect()
    }

    fn started_hosts(&self) -> Vec<&str> {
        plan(&self.store, &self.running, NOW).starts.iter().map(|due| due.host).collect()
    }
}

#[test]
fn routed_host_gets_the_first_step_that_is_due() {
    let backing_off = HostCertificate { next_attempt_at: NOW + 1, ..local() };
    // A back-off binds only the account that caused it, and a certificate of a former authority is replaced at once.
    let other_account = HostCertificate { account_key: "other".into(), ..backing_off.clone() };
    let other_authority = HostCertificate { issuer: "https://other.test".into(), ..trusted() };
    let expired = HostCertificate { renew_at: NOW - DAY, expires_at: NOW, ..trusted() };

    for (case, stored, expected) in [
        ("no certificate", HostCertificate::default(), Some(SignLocally)),
        ("local certificate", local(), Some(Order)),
        ("back-off", backing_off, None),
        ("back-off of another account", other_account, Some(Order)),
        ("trusted certificate", trusted(), None),
        ("another authority", other_authority, Some(Order)),
        ("time to ask", HostCertificate { ask_at: NOW, ..trusted() }, Some(AskForWindow)),
        ("time to renew", HostCertificate { renew_at: NOW, ask_at: NOW, ..trusted() }, Some(Order)),
        ("expired", expired, Some(SignLocally)),
    ] {
        let inputs = PlanInputs::new().with_route("a.test", stored);
        assert_eq!(inputs.started_steps(), expected.as_slice(), "{case}");
    }
}

#[test]
fn update_of_a_service_needs_a_plan_only_if_it_changes_the_routes() {
    let store = PlanInputs::new().with_route("shop.test", local()).store;
    let view = store.seal(1, Default::default()).view;
    let needs_plan = |route: &str| {
        let mut service = Service::clone(view.service(&"shop.test".into()).unwrap());
        let spec = Arc::make_mut(&mut service.spec);
        spec.task.get_or_insert_default().force_update += 1;
        spec.set_http(vec![route.parse().unwrap()]);

        let mut tx = Transaction::begin(&view);
        tx.update(service).unwrap();
        can_affect_plan(&tx.seal(2, Default::default()).changes)
    };

    assert!(!needs_plan("shop.test"));
    assert!(needs_plan("other.test"));
}

/// ACME cannot validate these names. Any other host with only a `local()` certificate would get the step `Order`.
#[test]
fn names_under_localhost_are_never_ordered() {
    for host in ["*.localhost", "localhost", "a.localhost"] {
        assert_eq!(PlanInputs::new().with_route(host, local()).started_steps(), [], "{host}");
    }
}

#[test]
fn host_under_a_wildcard_orders_only_if_that_is_not_renewed() {
    let overdue = HostCertificate {
        renew_at: NOW - 24 * DAY,
        expires_at: NOW + 6 * DAY,
        next_attempt_at: NOW + 1,
        ..trusted()
    };
    let short_lived =
        HostCertificate { renew_at: NOW + HOUR, expires_at: NOW + 9 * HOUR, ..trusted() };

    for (case, of_wildcard, expected) in [
        ("trusted wildcard", trusted(), vec![]),
        ("wildcard for a day", short_lived, vec![]),
        ("wildcard without a certificate", local(), vec!["*.a.test", "b.a.test"]),
        ("overdue wildcard", overdue, vec!["b.a.test"]),
    ] {
        let mut inputs =
            PlanInputs::new().with_route("*.a.test", of_wildcard).with_route("b.a.test", local());
        assert_eq!(inputs.started_hosts(), expected, "{case}");
        assert_eq!(
            renew(&mut inputs.store, "b.a.test", NOW).is_err(),
            expected.is_empty(),
            "{case}"
        );
    }

    let mut without_route = PlanInputs::new().with_route("b.a.test", local());
    without_route.store.put_state("*.a.test", &trusted()).unwrap();
    assert_eq!(without_route.started_hosts(), ["b.a.test"]);
}

#[test]
fn failed_validation_of_a_wildcard_is_not_followed_by_alpn() {
    let mut stored = HostCertificate::default();
    records::begin_attempt(&mut stored, String::new(), NOW);

    let error = AcmeError { ends_order: true, ..AcmeError::new("no TXT record") };
    records::record_failure(&mut stored, "*.a.test", &error, NOW);

    assert!(!stored.continues_with_alpn && stored.next_attempt_at > NOW);
}

#[test]
fn missing_delegation_is_checked_every_five_minutes() {
    let mut stored = HostCertificate { account_key: "former".into(), ..local() };
    let inputs = PlanInputs::new();
    let account = CurrentAccount::of(&inputs.store, &acme_settings());

    for now in [NOW, NOW + DAY, NOW + 2 * DAY] {
        records::begin_delegation_check(&mut stored, account_key(&acme_settings()));
        records::record_obstacle(&mut stored, "missing".into(), now);
        assert_eq!(account.attempt_at(&stored, DIRECTORY), now + 5 * MINUTE);
    }
}

#[test]
fn authority_gets_one_try_a_day_if_the_leader_finds_no_delegation() {
    let mut stored = local();
    records::record_obstacle(&mut stored, "missing".into(), NOW);
    records::record_obstacle(&mut stored, "missing".into(), NOW + HOUR);

    assert!(DnsObstacle::NotDelegated.prevents_order(&stored, NOW + DAY - 1));
    assert!(!DnsObstacle::NotDelegated.prevents_order(&stored, NOW + DAY));
    assert!(DnsObstacle::PortOfService("dns".into()).prevents_order(&stored, NOW + DAY));

    records::begin_attempt(&mut stored, String::new(), NOW + DAY);
    assert!(DnsObstacle::NotDelegated.prevents_order(&stored, NOW + DAY + HOUR));
}

/// An ACME certificate stays until it expires, and a local certificate until an hour after its back-off has ended.
#[test]
fn certificate_without_a_route_stays_while_it_could_save_an_order() {
    for (case, stored, expected) in [
        ("valid", HostCertificate { renew_at: NOW, ..trusted() }, None),
        ("expired", HostCertificate { expires_at: NOW, ..trusted() }, Some(Remove)),
        ("recent attempt", HostCertificate { next_attempt_at: NOW - MINUTE, ..local() }, None),
        ("old attempt", HostCertificate { next_attempt_at: NOW - HOUR, ..local() }, Some(Remove)),
    ] {
        let mut inputs = PlanInputs::new();
        inputs.store.put_state("a.test", &stored).unwrap();
        assert_eq!(inputs.started_steps(), expected.as_slice(), "{case}");
    }
}

/// All three hosts need an order. The renewal comes first even though it has the most failed `attempts`.
#[test]
fn renewals_start_first_and_hosts_that_keep_failing_last() {
    let inputs = PlanInputs::new()
        .with_route("failing", HostCertificate { attempts: 3, ..local() })
        .with_route("new", local())
        .with_route("renewed", HostCertificate { renew_at: NOW, attempts: 9, ..trusted() });

    assert_eq!(inputs.started_hosts(), ["renewed", "new", "failing"]);
}

#[test]
fn host_with_a_running_step_gets_no_second_one() {
    let mut inputs = PlanInputs::new().with_route("busy", local()).with_route("idle", local());
    inputs.running.insert("busy".into(), SignLocally);

    assert_eq!(inputs.started_hosts(), ["idle"]);
}

/// Host `a` has no certificate and needs `SignLocally`. Hosts `b` and `c` each need an `Order`, which calls the
/// authority.
#[test]
fn calls_and_local_steps_have_separate_limits() {
    let mut inputs = PlanInputs::new()
        .with_route("a", HostCertificate::default())
        .with_route("b", local())
        .with_route("c", local());

    for (running_step, count, expected) in [
        (Order, CALLS_MAX - 1, vec![SignLocally, Order]),
        (AskForWindow, CALLS_MAX, vec![SignLocally]),
        (Remove, LOCAL_STEPS_MAX - 1, vec![SignLocally, Order, Order]),
        (SignLocally, LOCAL_STEPS_MAX, vec![Order, Order]),
    ] {
        inputs.running = (0..count).map(|index| (format!("other{index}"), running_step)).collect();
        assert_eq!(inputs.started_steps(), expected, "beside {count} of {running_step:?}");
    }
}

#[test]
fn account_at_its_rate_limit_only_resumes_orders() {
    let open = HostCertificate { order: Some(AcmeOrder::default()), ..local() };
    let mut inputs = PlanInputs::new().with_route("new", local()).with_route("open", open);
    // 300 orders within three hours are the limit of Let's Encrypt. The cluster already stops at 280.
    let account = HttpIssuer { orders: vec![NOW - HOUR; 300], ..Default::default() };
    inputs.store.put_state(&account_key(&acme_settings()), &account).unwrap();

    assert_eq!(inputs.started_hosts(), ["open"]);
}

#[test]
fn loop_waits_for_the_next_step_up_to_a_limit() {
    for (renewal_in, expected) in [(MINUTE, MINUTE), (DAY, WAIT_MAX)] {
        let stored = HostCertificate { renew_at: NOW + renewal_in, ..trusted() };
        let inputs = PlanInputs::new().with_route("a.test", stored);

        let wait = plan(&inputs.store, &inputs.running, NOW).wait;
        assert_eq!(wait, Some(Duration::from_secs(expected as u64)));
    }
}

#[test]
fn loop_without_hosts_sets_no_timer() {
    assert_eq!(plan(&View::default(), &RunningSteps::new(), NOW).wait, None);
}

/// `attempts` counts the failures of the host before this order. They must not shorten the life of the order.
#[test]
fn stuck_order_gets_its_attempts_whatever_came_before() {
    for attempts in 0..20 {
        let mut stored =
            HostCertificate { attempts, order: Some(AcmeOrder::default()), ..Default::default() };

        // An order is dropped after eight failures, so that the host can get a new order.
        for _ in 0..8 {
            assert!(stored.order.is_some(), "after {attempts} earlier attempts");
            records::begin_attempt(&mut stored, String::new(), NOW);
            records::record_failure(&mut stored, "a", &AcmeError::new("lost"), NOW);
        }

        assert!(stored.order.is_none(), "after {attempts} earlier attempts");
    }
}

#[test]
fn new_certificate_delays_the_next_order_even_if_it_arrives_expired() {
    // Renewal is due after two thirds of the lifetime. A certificate that arrives expired causes a pause of a day.
    for (expires_in, next_order_in) in [(90 * DAY, 60 * DAY), (3 * HOUR, 2 * HOUR), (-HOUR, DAY)] {
        let mut stored = HostCertificate::default();
        let issued =
            IssuedCertificate { pem: String::new(), validity: NOW - DAY..=NOW + expires_in };
        let signed_by = SignedBy::Acme { directory: DIRECTORY.into() };

        records::record_issued(&mut stored, issued, signed_by, NOW);

        assert_eq!(CurrentAccount::default().attempt_at(&stored, DIRECTORY), NOW + next_order_in);
    }
}

#[test]
fn request_during_an_attempt_gives_exactly_one_further_attempt() {
    let refusal = AcmeError { ends_order: true, ..AcmeError::new("refused") };
    let order = AcmeOrder { challenge: "a.b".into(), is_alpn: true, ..Default::default() };
    let mut inputs =
        PlanInputs::new().with_route("a", HostCertificate { order: Some(order), ..local() });

    renew(&mut inputs.store, "a", NOW).unwrap();
    let mut stored: HostCertificate = inputs.store.state("a").unwrap();
    records::record_failure(&mut stored, "a", &refusal, NOW);
    assert_eq!(stored.next_attempt_at, NOW);

    records::begin_attempt(&mut stored, String::new(), NOW);
    records::record_failure(&mut stored, "a", &AcmeError::new("lost"), NOW);
    assert!(stored.next_attempt_at > NOW);
}

/// Returns the minute and the challenge of each order of a host whose validations all fail, in the first two hours.
fn orders_of_an_unreachable_host() -> Vec<String> {
    let mut stored = HostCertificate::default();
    let mut orders = Vec::new();
    let mut now = NOW;
    while now < NOW + 2 * HOUR {
        records::begin_attempt(&mut stored, String::new(), now);
        let is_alpn = stored.continues_with_alpn;
        records::record_open_order(
            &mut stored,
            AcmeOrder { challenge: "a.b".into(), is_alpn, ..Default::default() },
        );
        orders.push(format!("{} {}", (now - NOW) / MINUTE, if is_alpn { "alpn" } else { "http" }));

        let error = AcmeError { ends_order: true, ..AcmeError::new("refused") };
        records::record_failure(&mut stored, "a", &error, now);
        now = stored.next_attempt_at;
    }
    orders
}

#[test]
fn each_attempt_begins_with_http_and_an_hour_has_at_most_five_failures() {
    assert_eq!(
        orders_of_an_unreachable_host(),
        ["0 http", "0 alpn", "5 http", "5 alpn", "60 http", "60 alpn", "75 http", "75 alpn"]
    );
}

#[test]
fn authority_without_http_challenges_gets_an_order_with_alpn() {
    let mut stored = HostCertificate::default();
    records::begin_attempt(&mut stored, String::new(), NOW);

    let error = AcmeError { ends_order: true, ..AcmeError::new("it does not offer HTTP-01") };
    records::record_failure(&mut stored, "a", &error, NOW);

    assert!(stored.continues_with_alpn);
}

/// Serves a chain of a number of certificates from an issuer, and returns whether the host has lost its chain.
fn serve_chain(stored: &mut HostCertificate, issuer: &str, length: usize) -> bool {
    let pem = "-----BEGIN CERTIFICATE-----\nMAA=\n-----END CERTIFICATE-----\n".repeat(length);
    let expires_at = NOW + DAY;
    let source = match choice::secret_of(issuer) {
        Some(_) => CertificateSource::Secret { issuer: issuer.into() },
        None => CertificateSource::Acme { directory: issuer.into() },
    };

    choice::keep(stored, KeptCertificate { pem, issuer: issuer.into(), expires_at, renew_at: NOW });
    choice::serve_best(stored, &source, NOW);
    choice::has_lost_chain(stored, &stored.pem)
}

#[test]
fn chain_stays_lost_until_it_is_back_or_another_authority_signs() {
    let mut stored = local();

    for (step, issuer, length, is_lost) in [
        ("never had a chain", DIRECTORY, 1, false),
        ("with a chain", DIRECTORY, 2, false),
        ("renewal without", DIRECTORY, 1, true),
        ("own file without", "secret:own", 1, true),
        ("own file with", "secret:own", 2, false),
        ("other authority", "https://other.test", 1, false),
    ] {
        assert_eq!(serve_chain(&mut stored, issuer, length), is_lost, "{step}");
    }
}
