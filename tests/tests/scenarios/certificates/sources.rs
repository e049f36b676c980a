//! An operator changes the source of a host's certificate at random, while leaders change and answers get lost (HTTP-9).

use std::{collections::BTreeMap, sync::Arc};

use actors::{
    environment::testing::BEGINNING,
    store::{Store, Transaction, testing},
    supervision::{ActorRegistry, Tree},
};
use protocol::{
    objects::{Cluster, Secret, Service},
    swarm::HostCertificate,
    wire,
};
use rand::seq::IndexedRandom;
use tests::run::simulate;
use tokio::time::sleep;

use super::{
    DAY, ELECTION_TIME, HOUR, NO_RESTARTS, RUN_TIME, WRITE_TIME, authority::FakeAuthority,
    start_leader, view_with_routes, wait_for_random_step,
};

const HOST: &str = "shop.example.com";
const PRODUCTION: &str = "https://acme-v02.api.letsencrypt.org/directory";
const STAGING: &str = "https://acme-staging-v02.api.letsencrypt.org/directory";
const PRIVATE: &str = "https://acme.invalid";
const SECRET: &str = "secret:own";

/// How long each choice of the operator lasts.
const PHASE: i64 = DAY / 2;

/// The values of `--acme` and of `tls`.
#[derive(Clone, Copy, Debug)]
struct Choice {
    acme: &'static str,
    tls: &'static str,
}

const CHOICES: [Choice; 7] = [
    Choice { acme: PRODUCTION, tls: "" },
    Choice { acme: STAGING, tls: "" },
    Choice { acme: STAGING, tls: "" },
    Choice { acme: PRIVATE, tls: "" },
    Choice { acme: "", tls: "" },
    Choice { acme: PRODUCTION, tls: "local" },
    Choice { acme: PRODUCTION, tls: SECRET },
];

fn apply(choice: Choice, transaction: &mut Transaction) -> Result<(), actors::store::Error> {
    let mut cluster = wire::Cluster::from(&**transaction.cluster(&"c".into()).expect("it exists"));
    cluster.spec.get_or_insert_default().http.get_or_insert_default().acme = choice.acme.to_owned();
    transaction.update(Cluster::from(cluster))?;

    let mut service = wire::Service::from(&**transaction.service(&"s".into()).expect("it exists"));
    service.spec.get_or_insert_default().http[0].tls = choice.tls.to_owned();
    transaction.update(Service::from(service))
}

fn own_certificate() -> Secret {
    // Each block has an empty sequence in DER.
    let pem = "-----BEGIN CERTIFICATE-----\nMAA=\n-----END CERTIFICATE-----\n\
               -----BEGIN PRIVATE KEY-----\nMAA=\n-----END PRIVATE KEY-----\n";
    let spec = wire::SecretSpec {
        annotations: Some(wire::Annotations { name: "own".into(), ..Default::default() }),
        data: pem.into(),
        ..Default::default()
    };
    wire::Secret { id: "own".into(), spec: Some(spec), ..Default::default() }.into()
}

fn is_trusted(issuer: &str) -> bool {
    [PRODUCTION, PRIVATE, SECRET].contains(&issuer)
}

/// A run, and what visitors have seen in it.
struct Run {
    tree: Tree,
    store: Store,
    authority: Arc<FakeAuthority>,
    /// The last certificate of each issuer that was served.
    seen: BTreeMap<String, HostCertificate>,
    /// How often the operator went back to an authority whose certificate was still good.
    returns: usize,
}

impl Run {
    async fn live_with(&mut self, choice: Choice) {
        self.store
            .transact(move |transaction| apply(choice, transaction))
            .await
            .expect("it is valid");
        let end = self.authority.now() + PHASE;
        let orders_before = self.authority.count_orders(choice.acme).await;
        let has_certificate =
            self.seen.get(choice.acme).is_some_and(|seen| seen.renew_at > end + 2 * HOUR);

        while self.authority.now() < end {
            let leader = start_leader(&self.tree, self.store.clone(), self.authority.clone());
            wait_for_random_step(&self.authority).await;
            leader.stop().await;
            sleep(ELECTION_TIME).await;

            self.visit(choice);
        }

        let served = self.served().issuer;
        match choice.tls {
            "local" => assert_eq!(served, ""),
            SECRET => assert_eq!(served, SECRET),
            _ if has_certificate && is_trusted(choice.acme) => {
                assert_eq!(served, choice.acme);
                assert_eq!(
                    self.authority.count_orders(choice.acme).await,
                    orders_before,
                    "going back needs no order"
                );
                self.returns += 1;
            }
            _ => {}
        }
    }

    fn served(&self) -> HostCertificate {
        self.store.view().state(HOST).unwrap_or_default()
    }

    /// Checks that the host serves a trusted certificate for as long as one of those that it had is valid.
    fn visit(&mut self, choice: Choice) {
        let served = self.served();
        let now = self.authority.now();
        let has_trusted =
            self.seen.values().any(|seen| is_trusted(&seen.issuer) && seen.expires_at > now);

        if has_trusted && choice.tls != "local" {
            assert!(is_trusted(&served.issuer), "{choice:?} at {now}: {served:?}");
        }
        self.seen.insert(served.issuer.clone(), served);
    }
}

#[test]
fn trusted_certificate_never_gives_way_to_a_worse_one() {
    // With even seeds, the authority suggests no earlier renewal.
    for seed in (0..12).step_by(2) {
        println!("seed {seed}");
        simulate(async || {
            let tree =
                Tree::root("test", NO_RESTARTS, ActorRegistry::default(), |lost| panic!("{lost}"));
            let store = testing::start_slow(&tree, view_with_routes(&[HOST]), WRITE_TIME);
            testing::wait_for_leader(&store).await;
            store.transact(|transaction| transaction.create(own_certificate())).await.unwrap();
            let authority = Arc::new(FakeAuthority::new(seed));
            let mut run = Run { tree, store, authority, seen: BTreeMap::new(), returns: 0 };

            while run.authority.now() < BEGINNING + RUN_TIME {
                let choice = *CHOICES.choose(&mut *run.authority.random.lock().await).unwrap();
                run.live_with(choice).await;
            }

            assert!(run.returns > 0);
        });
    }
}
