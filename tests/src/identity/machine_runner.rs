//! Simulates the daemon of a machine. It learns its role from the leader, renews its certificate in time,
//! joins the raft group once the certificate has the manager role, and leaves the group once it has the
//! worker role.

use std::{sync::Arc, time::Duration};

use actors::{
    access::logic::{AccessDenied, Caller, CertificateRejected},
    ca::logic::{calls, has_expired, renewal_backoff, renewal_seconds, valid_seconds},
    control,
    environment::Clock,
    injected_bug,
    roles::{Admission, Candidate},
    store::{Store, TransactError, Transaction},
};
use protocol::{
    id::NodeId,
    objects::Node,
    wire::{
        IssueNodeCertificateRequest, IssueNodeCertificateResponse, NodeCertificateStatusRequest,
        NodeDescription, NodeRole, issuance_status::State,
    },
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::time::{Instant, sleep, timeout};

use super::{
    Identity,
    calls::{AuthorizedCall, CallError, call},
};
use crate::{
    cluster::Cluster,
    machine::{MachineRole, address},
    membership,
};

/// How often a machine checks its role and its certificate, in milliseconds.
const POLL_INTERVAL: std::ops::Range<u64> = 400..600;

/// How long a call may take.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// How many managers are tried, one after the other, before a request has failed.
const MANAGERS_TRIED: u32 = 4;

/// How long to wait for a certificate, and how often to ask for it.
const ISSUANCE_TIMEOUT: Duration = Duration::from_secs(10);
const REQUEST_INTERVAL: Duration = Duration::from_millis(200);

/// How long a removed member waits for a certificate with its new role before it requests one.
const DEMOTION_TIMEOUT: Duration = Duration::from_secs(16);

/// How long it may take until a renewer notices that its certificate has expired.
pub const REVIEW_INTERVAL: Duration = Duration::from_secs(60);

const SESSION: &str = "/docker.swarmkit.v1.Dispatcher/Session";
const ISSUE: &str = "/docker.swarmkit.v1.NodeCA/IssueNodeCertificate";
const STATUS: &str = "/docker.swarmkit.v1.NodeCA/NodeCertificateStatus";
const JOIN: &str = "/docker.swarmkit.v1.RaftMembership/Join";

/// The simulated daemon of one machine.
struct MachineRunner {
    cluster: Cluster,
    id: u64,
    random: StdRng,
    /// The certificate that `due_seconds` refers to.
    about: Option<Identity>,
    /// When the certificate must be renewed, by the clock of the machine.
    due_seconds: i64,
    /// When to start a renewal that has failed before, or that the leader requests.
    try_at: Option<Instant>,
    failures: u32,
    /// The role that the next certificate must have, as last received from the leader. Receiving it again
    /// changes nothing.
    expected: Option<i32>,
}

/// Runs until its task is aborted.
pub async fn run(cluster: Cluster, id: u64, seed: u64) {
    let random = StdRng::seed_from_u64(seed ^ 0x11fe ^ (id << 40));
    let mut runner = MachineRunner {
        cluster,
        id,
        random,
        about: None,
        due_seconds: 0,
        try_at: None,
        failures: 0,
        expected: None,
    };
    loop {
        let pause = runner.random.random_range(POLL_INTERVAL);
        sleep(Duration::from_millis(pause)).await;
        runner.look().await;
    }
}

impl MachineRunner {
    async fn look(&mut self) {
        self.leave_if_removed();
        let Some(identity) = self.identity().filter(|_| self.is_on()) else { return };
        if self.about.as_ref() != Some(&identity) {
            // A machine that has joined as another node runs a new process.
            (self.failures, self.expected) = (0, None);
            self.begin(identity.clone());
        }
        self.ask_for_role(&identity).await;
        self.renew_if_due().await;
        self.follow_role().await;
    }

    /// Determines when a new certificate must be renewed.
    fn begin(&mut self, identity: Identity) {
        self.due_seconds = renewal_seconds(identity.window, &mut self.random);
        (self.about, self.try_at) = (Some(identity), None);
    }

    fn identity(&self) -> Option<Identity> {
        self.cluster.member(self.id).borrow().identity()
    }

    /// Whether the machine runs. One that is not a member has no process that could have ended.
    fn is_on(&self) -> bool {
        let machine = self.cluster.member(self.id).borrow();
        machine.role != MachineRole::Member || machine.is_alive() && machine.end().is_none()
    }

    /// Ends the membership of a machine that knows of its removal. If it gets no certificate with its new
    /// role within `DEMOTION_TIMEOUT`, it requests one.
    fn leave_if_removed(&mut self) {
        let machine = &mut *self.cluster.member(self.id).borrow_mut();
        if machine.knows_removal() {
            machine.leave_group();
            let at = Instant::now() + DEMOTION_TIMEOUT;
            self.try_at = Some(self.try_at.map_or(at, |waits| waits.min(at)));
        }
    }

    /// Opens a session with the leader, which reports the role of this node.
    async fn ask_for_role(&mut self, identity: &Identity) {
        match self.call(SESSION, Some(identity)).await {
            Ok(admitted) => {
                let view = admitted.store.view();
                let Some(node) = view.node(&identity.subject.node_id) else { return };
                // The renewer does the same when it receives a role.
                let is_other = node.role != i32::from(identity.subject.role);
                let expected = is_other.then_some(node.role);
                let is_news = is_other && expected != self.expected;
                self.expected = expected;
                if is_news {
                    self.cluster.counts.count("seen: new role received");
                    self.try_at = Some(Instant::now() + Duration::from_millis(500));
                }
                self.follow_root(identity, &admitted.store).await;
            }
            Err(CallError::Denied(AccessDenied::Peer(CertificateRejected::Removed(removed))))
                if removed == identity.subject.node_id =>
            {
                self.cluster.counts.count("seen: removed node told so");
                let machine = &mut *self.cluster.member(self.id).borrow_mut();
                machine.leave_group();
                machine.show(None);
            }
            // A leader can also reject the manager that forwards the call.
            Err(CallError::Denied(AccessDenied::Forwarder(CertificateRejected::Removed(_)))) => {
                self.cluster.counts.count("seen: removed manager forwarded a call");
            }
            Err(CallError::Unreachable | CallError::NoLeader | CallError::Denied(_)) => {}
        }
    }

    /// Takes the root of the leader, renews when that asks for it, and reports the certificate.
    async fn follow_root(&mut self, identity: &Identity, store: &Store) {
        let (view, id, roots) =
            (store.view(), identity.subject.node_id.clone(), &self.cluster.roots);
        let Some((cluster, node)) = view.default_cluster().zip(view.node(&id)) else { return };
        let before = roots.trusted(self.id);
        roots.offer(self.id, identity, &cluster.root_ca.ca_cert);
        self.cluster
            .counts
            .add("seen: new root trusted", u64::from(before != roots.trusted(self.id)));
        if node.certificate.status.as_ref().is_some_and(|it| it.state() == State::Rotate) {
            self.try_at.get_or_insert(Instant::now() + Duration::from_millis(500));
        }
        let tls_info = Some(roots.tls_info(self.id, identity));
        let description = Some(Arc::new(NodeDescription { tls_info, ..Default::default() }));
        if cluster.root_ca.root_rotation.is_none() || node.description == description {
            return;
        }
        let reported = store.transact(move |tx| match tx.node(&id).cloned() {
            Some(node) => tx.update(Node { description, ..(*node).clone() }),
            None => Ok(()),
        });
        timeout(RESPONSE_TIMEOUT, reported).await.ok();
    }

    async fn renew_if_due(&mut self) {
        let Some(identity) = self.identity() else { return };
        let now = self.cluster.member(self.id).borrow().clock().now();
        let left_seconds = valid_seconds(identity.window, &now);
        let has_ended = has_expired(identity.window, &now);
        if left_seconds < 0 {
            let soon = Instant::now() + REVIEW_INTERVAL;
            self.try_at = self.try_at.map(|at| at.min(soon));
        }
        let is_due = match self.try_at {
            Some(at) => at <= Instant::now(),
            None => left_seconds < 0 || self.due_seconds <= now.seconds,
        };
        if !is_due {
            return;
        }
        let (cluster, id) = (self.cluster.clone(), self.id);
        let renewed = renewed(&cluster, id, &identity, &mut self.random).await;
        let role = renewed.as_ref().map(|renewed| i32::from(renewed.subject.role));
        if let Some(renewed) = renewed {
            cluster.counts.count("seen: certificate renewed");
            cluster.counts.add("seen: ended certificate renewed", u64::from(has_ended));
            cluster.show(id, renewed.clone());
            self.begin(renewed);
        }
        let is_right =
            role.is_some_and(|role| self.expected.is_none_or(|expected| expected == role));
        if is_right {
            (self.failures, self.expected) = (0, None);
        } else {
            self.failures += 1;
            let is_awaited = self.expected.is_some();
            let pause = renewal_backoff(self.failures, left_seconds, is_awaited, &mut self.random);
            self.try_at = Some(Instant::now() + pause);
        }
    }

    /// Joins the raft group as a manager, and leaves it as a worker.
    async fn follow_role(&mut self) {
        let Some(identity) = self.identity() else { return };
        let machine = self.cluster.member(self.id);
        let is_member = machine.borrow().role == MachineRole::Member;
        match identity.subject.role {
            NodeRole::Manager if is_member => {}
            NodeRole::Manager => self.join(&identity).await,
            // This does not wait until raft reports the removal: the other members already ignore this one.
            NodeRole::Worker => {
                let takes_part = is_member || machine.borrow().is_alive();
                if takes_part {
                    machine.borrow_mut().leave_group();
                }
            }
        }
    }

    /// Joins the raft group with an empty log.
    async fn join(&mut self, identity: &Identity) {
        let Ok(admitted) = self.call(JOIN, Some(identity)).await else { return };
        let AuthorizedCall { caller, machine, store, peer, .. } = admitted;
        let Some(group) = self.cluster.member(machine).borrow().raft_group() else { return };
        let admission = Admission { store, group, add: peer.recipient(), remove: peer.recipient() };
        let candidate = Candidate {
            node_id: caller.node().expect("anonymous clients cannot join").clone(),
            address: address(self.id),
            source: None,
            has_empty_log: true,
        };
        let admitted = admission.admit(candidate, |_| async { Ok(()) }, || true);
        if let Ok(Ok(joined)) = timeout(2 * RESPONSE_TIMEOUT, admitted).await {
            membership::enroll(&self.cluster, self.id, joined.raft_id).await;
        }
    }

    async fn call(
        &mut self,
        path: &str,
        shown: Option<&Identity>,
    ) -> Result<AuthorizedCall, CallError> {
        call(&self.cluster, self.id, path, shown, &mut self.random).await
    }
}

/// Requests a certificate for a new key, with an existing certificate or with a token. Returns the node ID
/// and the key, or the error if the request was refused. `None`: the outcome is unknown.
pub async fn asked(
    cluster: &Cluster,
    id: u64,
    shown: Option<&Identity>,
    token: &str,
    random: &mut StdRng,
) -> Option<Result<(NodeId, String), control::Error>> {
    let mut admitted = call(cluster, id, ISSUE, shown, random).await;
    for _ in 1..MANAGERS_TRIED {
        if admitted.is_err() {
            admitted = call(cluster, id, ISSUE, shown, random).await;
        }
    }
    let admitted = admitted.ok()?;
    let key = format!("k{:08x}", random.random::<u32>());
    let request = IssueNodeCertificateRequest {
        csr: key.clone().into_bytes().into(),
        token: token.to_owned(),
        ..Default::default()
    };
    let (caller, mut drawn) = (admitted.caller, StdRng::from_rng(random));
    let issued = admitted.store.transact(move |tx| issue(tx, &caller, request, &mut drawn));
    match timeout(RESPONSE_TIMEOUT, issued).await.ok()? {
        Ok(issued) => Some(Ok((issued.node_id.into(), key))),
        Err(TransactError::Aborted(error)) => Some(Err(error)),
        Err(TransactError::NotWritten(_) | TransactError::OutcomeUnknown) => None,
        Err(TransactError::TooLarge { .. }) => panic!("tokens: a request fits into an entry"),
    }
}

/// Records a certificate request. With the injected bug, `ca` gets a valid token in place of an
/// invalid one.
fn issue(
    tx: &mut Transaction,
    caller: &Caller,
    mut request: IssueNodeCertificateRequest,
    random: &mut StdRng,
) -> Result<IssueNodeCertificateResponse, control::Error> {
    if injected_bug!(AnyTokenLetsIn)
        && let Some(cluster) = tx.default_cluster()
        && let Some(tokens) = &cluster.root_ca.join_tokens
        && tokens.manager != request.token
    {
        request.token.clone_from(&tokens.worker);
    }
    calls::issue(tx, caller, &request, random)
}

/// Waits for the certificate that belongs to a key.
pub async fn issued(
    cluster: &Cluster,
    id: u64,
    shown: Option<&Identity>,
    node_id: &NodeId,
    key: &str,
    random: &mut StdRng,
) -> Option<Identity> {
    let until = Instant::now() + ISSUANCE_TIMEOUT;
    let request = NodeCertificateStatusRequest { node_id: node_id.to_string() };
    while Instant::now() < until {
        sleep(REQUEST_INTERVAL).await;
        let Ok(admitted) = call(cluster, id, STATUS, shown, random).await else { continue };
        let Ok(Some(answer)) = calls::status(&admitted.store.view(), &request) else { continue };
        let state = answer.status.unwrap_or_default().state();
        let certificate = answer.certificate.unwrap_or_default().certificate;
        if let Some(identity) = Identity::read(&certificate).filter(|issued| issued.key == key)
            && [State::Issued, State::Rotate].contains(&state)
        {
            cluster.roots.record(&identity, &certificate);
            if let (None, Some(settings)) = (shown, admitted.store.view().default_cluster()) {
                cluster.roots.offer(id, &identity, &settings.root_ca.ca_cert);
            }
            return Some(identity);
        }
    }
    None
}

async fn renewed(
    cluster: &Cluster,
    id: u64,
    identity: &Identity,
    random: &mut StdRng,
) -> Option<Identity> {
    let (node_id, key) = asked(cluster, id, Some(identity), "", random).await?.ok()?;
    issued(cluster, id, Some(identity), &node_id, &key, random).await
}
