//! An operator of nodes. It lets machines join by token, promotes, demotes and removes them, and rotates
//! tokens and the root. It also makes calls that must be refused.

use std::{sync::Arc, time::Duration};

use actors::{
    ca::traits::{
        RootPair,
        testing::{FakeSigner, root},
    },
    control::{
        self,
        logic::{cluster as settings, node as nodes},
        validate::ValidCluster,
    },
    environment::Clock,
    store::{Store, TransactError, Transaction, View},
};
use protocol::{
    id::NodeId,
    wire::{JoinTokens, KeyRotation, NodeRole, NodeSpec},
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use tokio::time::{Instant, sleep, timeout};

use super::{calls::call, machine_runner};
use crate::{
    checkers::{removed, tokens},
    cluster::{Cluster, MACHINES},
    oracle::{ClientResult, Oracle},
    workload,
};

/// How long a request of an operator may take.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

const CREATE: &str = "/docker.swarmkit.v1.Control/CreateService";
const JOIN: &str = "/docker.swarmkit.v1.RaftMembership/Join";

/// The state of the operator.
struct NodeOperator {
    cluster: Cluster,
    oracle: Oracle,
    random: StdRng,
    /// Tokens that were valid before a rotation.
    tokens: Vec<String>,
    /// Numbers the new roots, and the writes that are attempted with the certificates of others.
    tries: u64,
}

/// Runs the operator until `end`.
pub async fn operate(cluster: Cluster, oracle: Oracle, seed: u64, end: Instant) {
    let random = StdRng::seed_from_u64(seed ^ 0x57e7);
    let mut operator = NodeOperator { cluster, oracle, random, tokens: Vec::new(), tries: 0 };
    while Instant::now() < end {
        let pause = operator.random.random_range(300..2_000);
        sleep(Duration::from_millis(pause)).await;
        let Some((store, _)) = operator.cluster.leader() else { continue };
        operator.act(&store).await;
    }
}

impl NodeOperator {
    async fn act(&mut self, store: &Store) {
        self.renew_other_nodes(store).await;
        match self.random.random_range(0..16) {
            0..=2 => self.let_join(store).await,
            3..=6 => self.change_role(store).await,
            7 => self.remove(store).await,
            8 => self.rotate(store).await,
            9..=10 => self.call_without_permission().await,
            11..=12 => self.rotate_root(store).await,
            _ => self.call_with_revoked_certificate().await,
        }
    }

    /// Lets a machine without a certificate join, as a manager or as a worker.
    async fn let_join(&mut self, store: &Store) {
        let outside = (1..=MACHINES).filter(|id| {
            let machine = self.cluster.member(*id).borrow();
            machine.identity().is_none()
        });
        let outside: Vec<_> = outside.collect();
        let Some(id) = outside.choose(&mut self.random).copied() else { return };
        let Some(JoinTokens { manager, worker }) = tokens_of(&store.view()) else { return };
        let token = if self.random.random_bool(0.7) { manager } else { worker };
        self.join(id, &token).await;
    }

    /// Joins with a token, which may have become invalid.
    async fn join(&mut self, id: u64, token: &str) {
        let (cluster, random) = (self.cluster.clone(), &mut self.random);
        let is_void = tokens::is_void(&cluster, token);
        let asked = machine_runner::asked(&cluster, id, None, token, random).await;
        cluster.trace.note("steward", format_args!("m{id} joins"), effect(&asked));
        tokens::check(is_void, &asked, &cluster.counts);
        let Some(Ok((node_id, key))) = asked else { return };
        if let Some(identity) =
            machine_runner::issued(&cluster, id, None, &node_id, &key, random).await
        {
            cluster.counts.count("seen: node joined by token");
            cluster.show(id, identity);
        }
    }

    /// Promotes a worker, or demotes a manager.
    async fn change_role(&mut self, store: &Store) {
        let Some(node_id) = self.any_node() else { return };
        let Some(status) = self.cluster.leader_status().await else { return };
        let (managers, id) = (nodes::managers(&status), node_id.clone());
        let changed = self.written(store, move |tx| {
            let node = nodes::get(tx, id.as_str())?.clone();
            let role = match node.spec.desired_role() {
                NodeRole::Worker => NodeRole::Manager,
                NodeRole::Manager => NodeRole::Worker,
            };
            let spec = NodeSpec { desired_role: role.into(), ..(*node.spec).clone() };
            nodes::update(tx, id.as_str(), node.meta.version, spec, &managers)?;
            Ok(role)
        });
        let changed = changed.await;
        self.cluster.trace.note("steward", format_args!("{node_id} changes"), effect(&changed));
        if let Some(Ok(role)) = changed {
            self.cluster.counts.count(match role {
                NodeRole::Manager => "seen: node promoted",
                NodeRole::Worker => "seen: node demoted",
            });
        }
    }

    async fn remove(&mut self, store: &Store) {
        let Some(node_id) = self.any_node() else { return };
        let Some(status) = self.cluster.leader_status().await else { return };
        let (managers, id) = (nodes::managers_with(&status, node_id.as_str()), node_id.clone());
        let now = self.cluster.member(1).borrow().clock().now();
        let removed =
            self.written(store, move |tx| nodes::remove(tx, id.as_str(), true, &managers, now));
        let removed = removed.await;
        self.cluster.trace.note("steward", format_args!("{node_id} goes"), effect(&removed));
        if let Some(Ok(())) = removed {
            self.cluster.counts.count("seen: node removed");
        }
    }

    async fn rotate(&mut self, store: &Store) {
        // A leader that has just been elected creates the cluster first.
        let Some(before) = tokens_of(&store.view()) else { return };
        let now = self.cluster.member(1).borrow().clock().now();
        let mut random = StdRng::from_rng(&mut self.random);
        let (worker_join_token, manager_join_token) =
            if random.random_bool(0.5) { (true, false) } else { (false, true) };
        let rotation = KeyRotation { worker_join_token, manager_join_token, ..Default::default() };
        let rotated = self.written(store, move |tx| {
            let cluster = tx.default_cluster().expect("the view has it").clone();
            let valid = ValidCluster::try_from(Some((*cluster.spec).clone()))?;
            let (id, version) = (cluster.id.as_str(), cluster.meta.version);
            settings::update(tx, id, version, valid, rotation, now, &mut random)
        });
        let rotated = rotated.await;
        self.cluster.trace.note("steward", "rotates a token", effect(&rotated));
        if let Some(Ok(())) = rotated {
            self.cluster.counts.count("seen: token rotated");
            self.tokens.extend([before.manager, before.worker]);
        }
    }

    /// Marks the nodes without a machine as renewed: those of agents, which have no simulated certificates, and
    /// those of abandoned joins. A rotation would wait for them for ever.
    async fn renew_other_nodes(&mut self, store: &Store) {
        let view = store.view();
        let Some(next) = view.default_cluster().and_then(|it| it.root_ca.root_rotation.clone())
        else {
            return;
        };
        let machines = self.cluster.machines().filter_map(|machine| machine.borrow().identity());
        let machines = Vec::from_iter(machines.map(|identity| identity.subject.node_id));
        let others = Vec::from_iter(
            view.nodes().map(|it| it.id.clone()).filter(|id| !machines.contains(id)),
        );
        let renewed = self.written(store, move |tx| {
            for id in others {
                let Some(mut node) = tx.node(&id).map(|it| (**it).clone()) else { continue };
                Arc::make_mut(&mut node.certificate).certificate =
                    next.cross_signed_ca_cert.clone();
                let info = Arc::make_mut(node.description.get_or_insert_default())
                    .tls_info
                    .get_or_insert_default();
                (info.cert_issuer_subject, info.cert_issuer_public_key) =
                    ("root".into(), next.ca_cert.clone());
                tx.update(node)?;
            }
            Ok(())
        });
        renewed.await;
    }

    /// Starts a root rotation. Sometimes it replaces the one in progress.
    async fn rotate_root(&mut self, store: &Store) {
        let Some(stored) = store.view().default_cluster().cloned() else { return };
        let is_replaced = stored.root_ca.root_rotation.is_some();
        if is_replaced && self.random.random_bool(0.8) {
            return;
        }
        self.tries += 1;
        let RootPair { certificate, key } = root(&format!("root-{}", self.tries));
        let mut spec = (*stored.spec).clone();
        let config = spec.ca_config.get_or_insert_default();
        (config.signing_ca_cert, config.signing_ca_key) = (certificate, key);
        let now = self.cluster.member(1).borrow().clock().now();
        let valid = ValidCluster::try_from(Some(spec)).expect("it is stored");
        let valid = valid.with_root_of(&stored, &FakeSigner, &now).await.expect("the root is new");
        let mut random = StdRng::from_rng(&mut self.random);
        let started = self.written(store, move |tx| {
            let (id, version) = (stored.id.as_str(), stored.meta.version);
            settings::update(tx, id, version, valid, KeyRotation::default(), now, &mut random)
        });
        let started = started.await;
        self.cluster.trace.note("steward", "rotates the root", effect(&started));
        if let Some(Ok(())) = started {
            self.cluster.counts.count(if is_replaced {
                "seen: root rotation replaced"
            } else {
                "seen: root rotation started"
            });
        }
    }

    /// Attempts to join with a token that is no longer valid, or never was.
    async fn call_without_permission(&mut self) {
        let old = self.tokens.choose(&mut self.random).cloned();
        let token = old.unwrap_or_else(|| "SWMTKN-1-no-token".to_owned());
        if tokens::is_void(&self.cluster, &token) {
            let id = self.random.random_range(1..=MACHINES);
            self.join_with_invalid_token(id, &token).await;
        }
    }

    async fn join_with_invalid_token(&mut self, id: u64, token: &str) {
        let asked = machine_runner::asked(&self.cluster, id, None, token, &mut self.random).await;
        self.cluster.trace.note("steward", format_args!("m{id} intrudes"), effect(&asked));
        tokens::check(true, &asked, &self.cluster.counts);
    }

    /// Attempts to write, or to join the raft group, with a certificate that was presented before.
    async fn call_with_revoked_certificate(&mut self) {
        let shown = self.cluster.shown().choose(&mut self.random).cloned();
        let Some((id, identity)) = shown else { return };
        let cluster = self.cluster.clone();
        let is_void = removed::is_void(&cluster, &identity);
        self.tries += 1;
        let name = format!("haunt-{}", self.tries);
        if self.random.random_bool(0.3) && is_void {
            let leader = cluster.leading().map(|leader| leader.borrow().id);
            let asked = call(&cluster, id, JOIN, Some(&identity), &mut self.random).await;
            // A former leader that is cut off may authorize the call, but cannot change anything.
            let is_asked = asked.is_ok_and(|admitted| Some(admitted.machine) == leader);
            removed::check_call(is_void, is_asked, "asks to be a member", &identity);
            cluster.counts.count("check: a void certificate changes nothing");
            return;
        }
        let written = match call(&cluster, id, CREATE, Some(&identity), &mut self.random).await {
            Ok(admitted) => {
                let store = admitted.store;
                workload::create(&cluster, &self.oracle, &store, name.clone()).await;
                self.oracle.of(&name) == Some(ClientResult::Acknowledged)
            }
            Err(failed) => {
                cluster.trace.note("steward", &name, format_args!("{failed:?}"));
                false
            }
        };
        removed::check_call(is_void, written, "writes", &identity);
        if is_void {
            cluster.counts.count("check: a void certificate changes nothing");
        } else if written {
            cluster.counts.count("seen: write by certificate");
        }
    }

    /// The node ID of a random machine that has one.
    fn any_node(&mut self) -> Option<NodeId> {
        let machines = self.cluster.machines().filter_map(|machine| machine.borrow().identity());
        let nodes: Vec<_> = machines.map(|identity| identity.subject.node_id).collect();
        nodes.choose(&mut self.random).cloned()
    }

    /// Runs a transaction. `None`: the outcome is unknown.
    async fn written<T: Send + 'static>(
        &self,
        store: &Store,
        change: impl FnOnce(&mut Transaction) -> Result<T, control::Error> + Send + 'static,
    ) -> Option<Result<T, control::Error>> {
        match timeout(RESPONSE_TIMEOUT, store.transact(change)).await.ok()? {
            Ok(done) => Some(Ok(done)),
            Err(TransactError::Aborted(error)) => Some(Err(error)),
            Err(TransactError::NotWritten(_) | TransactError::OutcomeUnknown) => None,
            Err(TransactError::TooLarge { .. }) => panic!("tokens: it fits into an entry"),
        }
    }
}

fn tokens_of(view: &View) -> Option<JoinTokens> {
    view.default_cluster()?.root_ca.join_tokens.clone()
}

fn effect<T>(outcome: &Option<Result<T, control::Error>>) -> String {
    match outcome {
        Some(Ok(_)) => "done".to_owned(),
        Some(Err(error)) => error.to_string(),
        None => "no answer".to_owned(),
    }
}
