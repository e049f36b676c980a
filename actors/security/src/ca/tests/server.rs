//! The actor with a store, which commits at once or after a delay.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use actors_runtime::{
    environment::testing::environment,
    supervision::{ActorRegistry, RestartBudget, Tree},
};
use actors_state::reconciler::ControlLoop;
use actors_state::store::{Store, Transaction, testing};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use protocol::{
    objects::{Cluster, Node},
    wire::{self, Certificate, IssuanceStatus, NodeRole, issuance_status::State, node_spec},
};
use tokio::{task::LocalSet, time::sleep};

use super::calls::view;
use crate::ca::{
    Server, Signer,
    traits::{Error, SigningRequest, testing::signer},
};

/// A test signer that can be made unavailable.
#[derive(Default)]
struct Hand {
    is_gone: AtomicBool,
    asked: AtomicUsize,
    /// The requested validity of the last certificate.
    expiry_seconds: AtomicU64,
}

impl Signer for Hand {
    fn sign(&self, request: &SigningRequest<'_>) -> Result<Bytes, Error> {
        self.asked.fetch_add(1, Ordering::Relaxed);
        self.expiry_seconds.store(request.expiry.as_secs(), Ordering::Relaxed);
        if self.is_gone.load(Ordering::Relaxed) {
            return Err(Error::Unavailable("no key".to_owned()));
        }
        signer().sign(request)
    }

    fn sign_externally(
        &self,
        request: &SigningRequest<'_>,
        urls: &[String],
    ) -> BoxFuture<'static, Result<Bytes, Error>> {
        self.asked.fetch_add(1, Ordering::Relaxed);
        signer().sign_externally(request, urls)
    }
}

fn run(commits_after: Duration, test: impl AsyncFnOnce(&Store, &Hand)) {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    LocalSet::new().block_on(&runtime.expect("a runtime"), async {
        let budget = RestartBudget { restarts: 0, window: Duration::from_secs(60) };
        let tree = Tree::root("test", budget, ActorRegistry::default(), |lost| panic!("{lost}"));
        let store = testing::start_slow(&tree, view(), commits_after);
        let hand = Arc::new(Hand::default());
        let signs = hand.clone();
        ControlLoop::start(&tree, &store, &environment(), move |it| Server::new(signs.clone(), it));
        sleep(Duration::from_millis(10)).await;
        test(&store, &hand).await;
        tree.stop().await;
    });
}

async fn write(store: &Store, write: impl FnOnce(&mut Transaction) + Send + 'static) {
    let written = store.transact(|tx| {
        write(tx);
        Ok::<_, ()>(())
    });
    written.await.expect("written");
}

/// Records a certificate request of a node.
async fn ask(store: &Store, id: &str, csr: &'static str, state: State) {
    let id = id.to_owned();
    write(store, move |tx| {
        let node = tx.node(&id.as_str().into()).expect("there").as_ref().clone();
        let status = IssuanceStatus { state: state.into(), ..Default::default() };
        let certificate = Certificate {
            role: node.role,
            csr: csr.into(),
            status: Some(status),
            cn: id,
            ..Default::default()
        };
        tx.update(Node { certificate: certificate.into(), ..node }).expect("updated");
    })
    .await;
}

fn certificate(store: &Store, id: &str) -> (State, String, String) {
    let view = store.view();
    let certificate = &view.node(&id.into()).expect("there").certificate;
    let status = certificate.status.clone().unwrap_or_default();
    let text = String::from_utf8_lossy(&certificate.certificate).into_owned();
    (status.state(), text, status.err)
}

#[test]
fn requests_are_signed_for_their_nodes() {
    run(Duration::ZERO, async |store, _| {
        ask(store, "w", "one", State::Renew).await;
        ask(store, "m", "two", State::Pending).await;
        sleep(Duration::from_secs(1)).await;
        let issued = |text: &str| (State::Issued, text.to_owned(), String::new());
        assert_eq!(certificate(store, "w"), issued("w Worker one"));
        assert_eq!(certificate(store, "m"), issued("m Manager two"));
    });
}

#[test]
fn pending_node_waits_until_it_is_accepted() {
    run(Duration::ZERO, async |store, hand| {
        let membership = |membership: node_spec::Membership| {
            move |tx: &mut Transaction| {
                let node = tx.node(&"w".into()).expect("there").as_ref().clone();
                let membership = membership.into();
                let spec = wire::NodeSpec { membership, ..Default::default() };
                tx.update(Node { spec: spec.into(), ..node }).expect("updated");
            }
        };
        write(store, membership(node_spec::Membership::Pending)).await;
        ask(store, "w", "one", State::Pending).await;
        sleep(Duration::from_secs(1)).await;
        assert_eq!(certificate(store, "w").0, State::Pending);
        assert_eq!(hand.asked.load(Ordering::Relaxed), 0);
        write(store, membership(node_spec::Membership::Accepted)).await;
        sleep(Duration::from_secs(1)).await;
        assert_eq!(certificate(store, "w").0, State::Issued);
    });
}

#[test]
fn rejected_request_fails_with_its_reason() {
    run(Duration::ZERO, async |store, hand| {
        ask(store, "w", "bad", State::Renew).await;
        sleep(Duration::from_secs(60)).await;
        assert_eq!(certificate(store, "w"), (State::Failed, String::new(), "no good".to_owned()));
        assert_eq!(hand.asked.load(Ordering::Relaxed), 1, "once");
    });
}

#[test]
fn unavailable_signer_is_called_once_per_retry_interval() {
    run(Duration::ZERO, async |store, hand| {
        hand.is_gone.store(true, Ordering::Relaxed);
        ask(store, "w", "one", State::Renew).await;
        ask(store, "m", "two", State::Renew).await;
        sleep(Duration::from_secs(95)).await;
        let asked = hand.asked.load(Ordering::Relaxed);
        assert!((9..=11).contains(&asked), "once in ten seconds: {asked}");
        for id in ["m", "w"] {
            assert_eq!(certificate(store, id), (State::Renew, String::new(), "no key".to_owned()));
        }
        hand.is_gone.store(false, Ordering::Relaxed);
        sleep(Duration::from_secs(10)).await;
        assert_eq!(certificate(store, "w").0, State::Issued);
        assert_eq!(certificate(store, "m").0, State::Issued);
    });
}

#[test]
fn the_newest_request_is_answered() {
    run(Duration::from_millis(500), async |store, _| {
        // The second request is proposed and not yet committed when the first is signed.
        tokio::join!(ask(store, "w", "one", State::Renew), async {
            sleep(Duration::from_millis(300)).await;
            ask(store, "w", "two", State::Renew).await;
        });
        sleep(Duration::from_secs(5)).await;
        let issued = (State::Issued, "w Worker two".to_owned(), String::new());
        assert_eq!(certificate(store, "w"), issued);
    });
}

/// Changes the role as the role manager does: the request keeps the earlier one.
async fn becomes(store: &Store, role: NodeRole) {
    write(store, move |tx| {
        let node = tx.node(&"w".into()).expect("there").as_ref().clone();
        tx.update(Node { role: role.into(), ..node }).expect("updated");
    })
    .await;
}

#[test]
fn certificate_has_the_current_role_of_its_node() {
    for (was, is, text) in [
        (NodeRole::Worker, NodeRole::Manager, "w Manager one"),
        (NodeRole::Manager, NodeRole::Worker, "w Worker one"),
    ] {
        // The role changes before the signature, or between the signature and its transaction.
        for changed_after in [0, 300] {
            run(Duration::from_millis(500), async |store, hand| {
                becomes(store, was).await;
                hand.is_gone.store(changed_after == 0, Ordering::Relaxed);
                tokio::join!(ask(store, "w", "one", State::Renew), async {
                    sleep(Duration::from_millis(changed_after)).await;
                    becomes(store, is).await;
                });
                hand.is_gone.store(false, Ordering::Relaxed);
                sleep(Duration::from_secs(15)).await;
                let issued = (State::Issued, text.to_owned(), String::new());
                assert_eq!(certificate(store, "w"), issued, "{was:?} {changed_after}");
                let view = store.view();
                let written = view.node(&"w".into()).expect("there").certificate.role();
                assert_eq!(written, is, "{changed_after}");
            });
        }
    }
}

#[test]
fn changed_validity_applies_from_the_next_signature() {
    run(Duration::ZERO, async |store, hand| {
        let day = 24 * 3600;
        let default = 90 * day;
        for (stored, expected) in [
            (None, default),
            (Some(2 * day), 2 * day),
            (Some(30 * 60), 30 * 60),
            (Some(30 * 60 - 1), default),
            (Some(3 * day), 3 * day),
        ] {
            let seconds = stored.map(u64::cast_signed);
            write(store, move |tx| {
                let cluster = tx.default_cluster().expect("there").as_ref().clone();
                let node_cert_expiry =
                    seconds.map(|seconds| prost_types::Duration { seconds, nanos: 0 });
                let ca_config = Some(wire::CaConfig { node_cert_expiry, ..Default::default() });
                let spec = wire::ClusterSpec { ca_config, ..(*cluster.spec).clone() };
                tx.update(Cluster { spec: spec.into(), ..cluster }).expect("updated");
            })
            .await;
            // The running actor applies the new value at once. SwarmKit keeps the first one.
            ask(store, "w", "one", State::Renew).await;
            sleep(Duration::from_secs(1)).await;
            assert_eq!(certificate(store, "w").0, State::Issued);
            assert_eq!(hand.expiry_seconds.load(Ordering::Relaxed), expected, "{stored:?}");
        }
    });
}

#[test]
fn thousand_simultaneous_joins_are_all_signed() {
    run(Duration::ZERO, async |store, hand| {
        write(store, |tx| {
            for number in 0..1_000 {
                let status = IssuanceStatus { state: State::Pending.into(), ..Default::default() };
                let certificate = Certificate {
                    role: NodeRole::Worker.into(),
                    csr: "csr".into(),
                    status: Some(status),
                    ..Default::default()
                };
                let spec = wire::NodeSpec {
                    membership: node_spec::Membership::Accepted.into(),
                    ..Default::default()
                };
                let node = wire::Node {
                    id: format!("n{number:04}"),
                    spec: Some(spec),
                    certificate: Some(certificate),
                    ..Default::default()
                };
                tx.create(Node::from(node)).expect("created");
            }
        })
        .await;
        sleep(Duration::from_secs(5)).await;
        let view = store.view();
        let states = view.nodes().filter(|node| node.id.as_str().starts_with('n'));
        let all_issued = states
            .map(|node| node.certificate.status.as_ref().map(IssuanceStatus::state))
            .all(|state| state == Some(State::Issued));
        assert!(all_issued);
        assert_eq!(hand.asked.load(Ordering::Relaxed), 1_000, "once each");
    });
}

async fn change_cluster(store: &Store, change: impl FnOnce(&mut wire::Cluster) + Send + 'static) {
    write(store, move |tx| {
        let mut cluster = wire::Cluster::from(&**tx.default_cluster().expect("there"));
        change(&mut cluster);
        tx.update(Cluster::from(cluster)).expect("updated");
    })
    .await;
}

async fn use_external(store: &Store, url: &'static str) {
    change_cluster(store, move |cluster| {
        let external = wire::ExternalCa { url: url.to_owned(), ..Default::default() };
        cluster.spec.get_or_insert_default().ca_config.get_or_insert_default().external_cas =
            vec![external];
    })
    .await;
}

#[test]
fn external_authority_signs_in_place_of_the_key_with_a_limited_number_of_calls() {
    run(Duration::ZERO, async |store, hand| {
        use_external(store, "down").await;
        write(store, |tx| {
            (0..100).for_each(|number| {
                tx.create(Node::from(wire::Node {
                    id: format!("n{number}"),
                    ..Default::default()
                }))
                .expect("created");
            });
        })
        .await;
        for number in 0..100 {
            ask(store, &format!("n{number}"), "csr", State::Renew).await;
        }
        sleep(Duration::from_secs(5)).await;
        assert_eq!(hand.asked.load(Ordering::Relaxed), 16);
        assert_eq!(
            certificate(store, "n99"),
            (State::Renew, String::new(), "all are down".to_owned())
        );
        use_external(store, "up").await;
        sleep(Duration::from_secs(8)).await;
        assert_eq!(hand.asked.load(Ordering::Relaxed), 116);
        for number in 0..100 {
            assert_eq!(
                certificate(store, &format!("n{number}")).1,
                format!("n{number} Worker csr by up")
            );
        }
    });
}

#[test]
fn signature_from_before_a_rotation_is_replaced_by_one_with_the_cross_signed_root() {
    run(Duration::ZERO, async |store, _| {
        use_external(store, "up").await;
        ask(store, "w", "one", State::Renew).await;
        sleep(Duration::from_millis(500)).await;
        change_cluster(store, |cluster| {
            let (ca_cert, cross_signed_ca_cert) = ("next".into(), ", next by root".into());
            let rotation =
                wire::RootRotation { ca_cert, cross_signed_ca_cert, ..Default::default() };
            cluster.root_ca.get_or_insert_default().root_rotation = Some(rotation);
        })
        .await;
        sleep(Duration::from_secs(2)).await;
        assert_eq!(certificate(store, "w").1, "w Worker one, next by root");
    });
}
