//! The certificate loop in virtual time, against an authority with the limits of Let's Encrypt.
//! Answers get lost, and leaders change at any step. The tests check that no change of leader
//! exceeds a rate limit (HTTP-5), and that no certificate expires (HTTP-6).

mod authority;
mod sources;

use std::{sync::Arc, time::Duration};

use actors::{
    environment::testing::BEGINNING,
    http::CertificateKeeper,
    store::{Store, Transaction, View, testing},
    supervision::{ActorRegistry, RestartBudget, Tree},
};
use protocol::{
    objects::{Cluster, Service},
    swarm::{HostCertificate, HttpSettings},
    wire,
};
use rand::RngExt;
use tests::run::simulate;
use tokio::time::{sleep, timeout};

use self::authority::{
    DEAD_HOST, FakeAuthority, FakeOrder, LIMITED_HOST, RETRY_AFTER, suggests_windows,
};

const HOUR: i64 = 3600;
const DAY: i64 = 24 * HOUR;

/// For how many seconds renewals are watched: long enough for at least two of each certificate.
const RUN_TIME: i64 = 35 * DAY;

/// How many validations of a host may fail in an hour.
const FAILURES_MAX: usize = 5;

/// How many orders an account may create in three hours.
const ORDERS_MAX: usize = 300;

const WORKING_HOSTS: [&str; 2] = ["a", "*.b"];
const FAILING_HOSTS: [&str; 2] = [DEAD_HOST, LIMITED_HOST];

/// An election takes longer than a write, so the writes of a leader end before the next leader
/// begins.
const WRITE_TIME: Duration = Duration::from_millis(50);
const ELECTION_TIME: Duration = Duration::from_secs(1);

const NO_RESTARTS: RestartBudget = RestartBudget { restarts: 0, window: Duration::from_secs(60) };

/// Returns the state of a cluster that uses an ACME authority, and has a route for each host.
fn view_with_routes(hosts: &[impl AsRef<str>]) -> View {
    let mut tx = Transaction::begin(&View::default());

    let annotations = Some(wire::Annotations { name: "default".into(), ..Default::default() });
    let http = Some(HttpSettings { acme: "https://acme.invalid".into(), ..Default::default() });
    let spec = Some(wire::ClusterSpec { annotations, http, ..Default::default() });
    let cluster = wire::Cluster { id: "c".into(), spec, ..Default::default() };
    tx.create(Cluster::from(cluster)).expect("it is new");

    let routes = hosts.iter().map(|host| host.as_ref().parse().expect("a host is a route"));
    let spec = Some(wire::ServiceSpec { http: routes.collect(), ..Default::default() });
    let service = wire::Service { id: "s".into(), spec, ..Default::default() };
    tx.create(Service::from(service)).expect("it is new");

    let log_index = 1;
    let now = Default::default();
    tx.seal(log_index, now).view
}

/// Starts and stops one leader after another until `seconds` have passed. After each leader, calls
/// `check` with the state and the time. Returns all orders that have reached the authority.
fn run_leaders(seed: u64, view: View, seconds: i64, check: impl Fn(&View, i64)) -> Vec<FakeOrder> {
    simulate(async || {
        let tree =
            Tree::root("test", NO_RESTARTS, ActorRegistry::default(), |lost| panic!("{lost}"));
        let store = testing::start_slow(&tree, view, WRITE_TIME);
        testing::wait_for_leader(&store).await;
        let authority = Arc::new(FakeAuthority::new(seed));

        while authority.now() < BEGINNING + seconds {
            let leader = start_leader(&tree, store.clone(), authority.clone());
            wait_for_random_step(&authority).await;
            leader.stop().await;

            sleep(ELECTION_TIME).await;
            check(&store.view(), authority.now());
        }

        authority.take_orders().await
    })
}

/// Starts the certificate loop of a new leader, which knows only what is in the store.
fn start_leader(tree: &Tree, store: Store, authority: Arc<FakeAuthority>) -> Tree {
    let leader = tree.subtree("leader", NO_RESTARTS);
    leader.child_with_address("certificates", move |_, address| {
        let clock = authority.clock.clone();
        let exec_broker = Default::default();
        CertificateKeeper::new(store.clone(), clock, authority.clone(), exec_broker, address)
    });
    leader
}

/// Waits until a random time shortly after the next call to the authority, or after an hour without
/// calls. The caller then stops the leader, so orders get interrupted at every step.
async fn wait_for_random_step(authority: &FakeAuthority) {
    timeout(Duration::from_secs(HOUR as u64), authority.was_called.notified()).await.ok();

    let millis = authority.random.lock().await.random_range(0..3000);
    sleep(Duration::from_millis(millis)).await;
}

/// Returns the seconds from each validation of a host to the validation `distance` places later.
/// For validations at 0, 10 and 30, a distance of 1 gives 10 and 20, and a distance of 2 gives 30.
fn validation_gaps(orders: &[FakeOrder], host: &str, distance: usize) -> Vec<i64> {
    let of_host = orders.iter().filter(|order| order.host == host);
    let times = Vec::from_iter(of_host.filter_map(|order| order.validated_at));

    times.iter().zip(times.iter().skip(distance)).map(|(earlier, later)| later - earlier).collect()
}

/// One test checks expiry, renewals and rate limits, because each run simulates five weeks.
#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow: --features slow-tests")]
fn no_certificate_expires_and_no_leader_exceeds_a_limit() {
    let hosts = [WORKING_HOSTS, FAILING_HOSTS].concat();
    for seed in 0..8 {
        println!("seed {seed}");
        let orders =
            run_leaders(seed, view_with_routes(&hosts), RUN_TIME, assert_no_certificate_expires);

        assert_renewals_are_on_time(&orders, seed);
        assert_failing_hosts_are_retried_slowly(&orders);
    }
}

/// Checks that each host has a certificate that is valid for at least another day. A host whose
/// orders fail must have a certificate from the cluster's local authority. The first day is exempt,
/// to leave time for the first orders.
fn assert_no_certificate_expires(view: &View, now: i64) {
    if now <= BEGINNING + DAY {
        return;
    }

    for host in WORKING_HOSTS.into_iter().chain(FAILING_HOSTS) {
        let stored: HostCertificate = view.state(host).expect("each host has a certificate");
        assert!(stored.expires_at > now + DAY, "{host} at {now}: {stored:?}");

        let is_local = stored.issuer.is_empty();
        assert_eq!(is_local, FAILING_HOSTS.contains(&host), "{host} at {now}: {stored:?}");
    }
}

/// Checks the age at which certificates are renewed: 5 days if the fake authority suggests a
/// window, and otherwise 10 days, two thirds of their lifetime. Faults may add up to four days.
fn assert_renewals_are_on_time(orders: &[FakeOrder], seed: u64) {
    let expected_age = if suggests_windows(seed) { 5 * DAY..9 * DAY } else { 10 * DAY..14 * DAY };
    let renewals_min = (RUN_TIME / expected_age.end) as usize;

    for host in WORKING_HOSTS {
        let ages = validation_gaps(orders, host, 1);
        assert!(ages.len() >= renewals_min, "{host} has too few renewals: {ages:?}");
        assert!(ages.iter().all(|age| expected_age.contains(age)), "{host}: {ages:?}");
    }
}

/// Checks that leaders keep trying the failing hosts, but within the limit on failures, and no
/// sooner than the authority asks.
fn assert_failing_hosts_are_retried_slowly(orders: &[FakeOrder]) {
    let shortest_gap = |host, distance| {
        validation_gaps(orders, host, distance).into_iter().min().expect("the host is retried")
    };

    // The first failure and the failure that would exceed the limit are over an hour apart.
    assert!(shortest_gap(DEAD_HOST, FAILURES_MAX) > HOUR);
    assert!(shortest_gap(LIMITED_HOST, 1) >= RETRY_AFTER);
}

#[test]
fn many_hosts_stay_within_the_limit_of_an_account() {
    let hosts = Vec::from_iter((0..ORDERS_MAX + 20).map(|number| format!("h{number}")));

    let orders = run_leaders(0, view_with_routes(&hosts), 12 * HOUR, |_, _| {});

    // No period of three hours has more than `ORDERS_MAX` orders.
    for (earlier, later) in orders.iter().zip(orders.iter().skip(ORDERS_MAX)) {
        assert!(later.created_at - earlier.created_at >= 3 * HOUR);
    }
    let validated = orders.iter().filter(|order| order.validated_at.is_some());
    assert_eq!(validated.count(), hosts.len());
}
