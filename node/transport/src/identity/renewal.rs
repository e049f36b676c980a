//! Renews this node's certificate before it expires. `docs/internals/design/identity.md#renewal` lists the times and
//! delays.

use std::{path::PathBuf, sync::Arc, time::Duration};

use actix::{
    Actor, ActorFutureExt, AsyncContext, Context, Handler, Message, SpawnHandle, WrapFuture,
};
use actors_runtime::{environment::Environment, supervised, supervision::Incarnation};
use actors_security::ca::logic::{Validity, renewal_backoff, renewal_seconds, valid_seconds};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use node_os::blocking::spawn_blocking;
use protocol::wire::NodeRole;
use rand::rngs::StdRng;
use rcgen::PublicKeyData;
use rustls::CertificateError;
use tokio::sync::watch;

use super::{
    CertificateChain, Credentials, Error, Identity, InvalidCertificate, KeyFileAccess, authority,
    certificates, csr, files::Files, load,
};

/// How often the clock is checked, because it can be changed and the machine can be suspended.
const POLL_INTERVAL: Duration = Duration::from_secs(60);

/// The delay before a renewal that the cluster requests, so that the change behind the request is complete.
const FORCED_RENEWAL_DELAY: Duration = Duration::from_millis(500);

/// The delay before reading the certificate again after its file was unreadable.
const RELOAD_DELAY: Duration = Duration::from_secs(5 * 60);

/// Requests certificates from the cluster's certificate authority.
pub trait Issuer: Send + Sync + 'static {
    /// Returns the certificate for a signing request of this node, both in PEM, or the reason why none was
    /// issued.
    fn issue(&self, csr: String) -> BoxFuture<'static, Result<Bytes, String>>;
}

/// The dependencies of the renewer.
#[derive(Clone)]
pub struct RenewerDependencies {
    /// The folder with the identity's files.
    pub folder: PathBuf,
    /// Gives access to them.
    pub key_access: KeyFileAccess,
    /// Presents the new certificate.
    pub credentials: Arc<Credentials>,
    /// Issues the new certificate.
    pub issuer: Arc<dyn Issuer>,
    /// Receives the role in the certificate.
    pub role: watch::Sender<NodeRole>,
    /// The clock and the source of randomness.
    pub environment: Environment,
}

/// Renews the certificate now, whenever it expires.
#[derive(Clone, Copy, Debug, Message)]
#[rtype(result = "()")]
pub struct Renew;

/// What the cluster reports about this node. The certificate is renewed until it has the role of the node.
#[derive(Clone, Copy, Debug, Message)]
#[rtype(result = "()")]
pub struct NodeUpdated {
    /// The role of the node.
    pub role: NodeRole,
    /// Whether the node must renew its certificate, whatever its role.
    pub rotates: bool,
}

/// Trusts the roots of a bundle if this node's certificate verifies against them. A bundle that a manager
/// sends may be outdated.
#[derive(Clone, Debug, Message)]
#[rtype(result = "()")]
pub struct UpdateRoots {
    /// The bundle, in PEM.
    pub root_pem: Bytes,
}

/// Renews the certificate. It runs as long as the node.
pub struct Renewer {
    dependencies: RenewerDependencies,
    random: StdRng,
    /// When to renew the current certificate, in seconds since 1970.
    due_seconds: i64,
    /// The validity period of the current certificate.
    window: Validity,
    /// Consecutive failed attempts.
    failures: u32,
    /// The role that the next certificate must have.
    expected: Option<NodeRole>,
    /// The role that the cluster has reported during the present renewal, which may bring the opposite role.
    reported_meanwhile: Option<NodeRole>,
    /// Whether a root rotation waits for the next certificate.
    is_rotating: bool,
    /// Whether a renewal is in progress.
    trying: bool,
    /// Whether another renewal must follow it.
    again: bool,
    /// The timer of the next step. There is at most one.
    next: Option<SpawnHandle>,
    /// The last roots from a manager that could not be trusted yet.
    not_trusted: Option<Bytes>,
}

/// Why a certificate was not renewed.
#[derive(Debug, thiserror::Error)]
pub(super) enum RenewalError {
    #[error(transparent)]
    Identity(#[from] Error),
    #[error("no certificate issued: {0}")]
    NotIssued(String),
    #[error("issued certificate does not match this node and its new key")]
    Foreign,
    #[error(
        "the authority has another root than this node trusts: the node learns it from a manager's \
         session, or has to join again"
    )]
    AnotherRoot,
    #[error("what the authority issued is not valid here")]
    Unfit(#[source] InvalidCertificate),
    #[error("the new root certificates have not signed this node's certificate")]
    UnrelatedRoots,
    #[error("issued certificate has role {role:?}, expected {expected:?}")]
    AnotherRole { expected: NodeRole, role: NodeRole },
    #[error(transparent)]
    Shown(#[from] rustls::Error),
    #[error("the new certificate could not be put in its place")]
    Interrupted(#[from] tokio::task::JoinError),
}

impl Renewer {
    /// Returns the constructor for supervision. Each incarnation starts with the certificate on disk.
    pub fn factory(dependencies: RenewerDependencies) -> impl FnMut(Incarnation) -> Self {
        move |incarnation| {
            let random = dependencies.environment.entropy.fork("renewer", incarnation.0);
            Self {
                dependencies: dependencies.clone(),
                random,
                due_seconds: 0,
                window: Validity { not_before_seconds: 0, not_after_seconds: 0 },
                failures: 0,
                expected: None,
                reported_meanwhile: None,
                is_rotating: false,
                trying: false,
                again: false,
                next: None,
                not_trusted: None,
            }
        }
    }

    /// Loads the certificate on disk, which may be newer than the one in use.
    fn load(&mut self, ctx: &mut Context<Self>) {
        let RenewerDependencies { folder, key_access, credentials, environment, .. } =
            &self.dependencies;
        let loaded = key_access.with_files(folder, |files| load(files, &environment.clock.now()));
        let loaded = loaded.map_err(RenewalError::from).and_then(|identity| {
            credentials.replace(&identity.chain.certificates, &identity.key_file.key)?;
            Ok(identity.chain)
        });
        match loaded {
            Ok(CertificateChain { window, subject, .. }) => {
                self.publish_role(subject.role);
                self.adopt(window);
                self.schedule_renewal(ctx);
            }
            Err(failure) => {
                tracing::error!(
                    error = &failure as &dyn std::error::Error,
                    "node certificate unreadable, retrying"
                );
                self.schedule(ctx, RELOAD_DELAY, Self::load);
            }
        }
    }

    /// Returns the remaining validity of the certificate; negative if it is not valid.
    fn valid_seconds(&self) -> i64 {
        valid_seconds(self.window, &self.dependencies.environment.clock.now())
    }

    /// Returns the time until the certificate is due for renewal.
    fn until_due(&self) -> Duration {
        let now = self.dependencies.environment.clock.now();
        let seconds = match valid_seconds(self.window, &now) {
            0.. => self.due_seconds.saturating_sub(now.seconds),
            _ => 0,
        };
        Duration::from_secs(u64::try_from(seconds).unwrap_or(0))
    }

    /// Runs `then` after a delay. Replaces the previous timer.
    fn schedule(
        &mut self,
        ctx: &mut Context<Self>,
        after: Duration,
        then: impl FnOnce(&mut Self, &mut Context<Self>) + 'static,
    ) {
        let next = ctx.run_later(after, then);
        if let Some(before) = self.next.replace(next) {
            ctx.cancel_future(before);
        }
    }

    /// Renews after a short delay. If a renewal is in progress, another one follows it if `again` is set.
    fn renew_soon(&mut self, ctx: &mut Context<Self>, again: bool) {
        if self.trying {
            self.again |= again;
        } else {
            self.schedule(ctx, FORCED_RENEWAL_DELAY, Self::renew);
        }
    }

    /// Publishes the role of this node.
    fn publish_role(&self, role: NodeRole) {
        self.dependencies.role.send_if_modified(|current| std::mem::replace(current, role) != role);
    }

    /// Waits until the certificate is due for renewal, and renews it.
    fn schedule_renewal(&mut self, ctx: &mut Context<Self>) {
        match self.until_due() {
            Duration::ZERO => self.renew(ctx),
            left => self.schedule(ctx, left.min(POLL_INTERVAL), Self::schedule_renewal),
        }
    }

    fn renew(&mut self, ctx: &mut Context<Self>) {
        if std::mem::replace(&mut self.trying, true) {
            return;
        }
        let renewed = renew_certificate(self.dependencies.clone()).into_actor(self);
        ctx.spawn(renewed.map(|renewed, renewer, ctx| renewer.renewal_finished(ctx, renewed)));
    }

    fn renewal_finished(
        &mut self,
        ctx: &mut Context<Self>,
        renewed: Result<(Validity, NodeRole), RenewalError>,
    ) {
        self.trying = false;
        let reported_meanwhile = self.reported_meanwhile.take();

        let renewed = renewed.and_then(|(window, role)| {
            tracing::info!(until = window.not_after_seconds, ?role, "certificate renewed");
            self.publish_role(role);
            self.adopt(window);
            self.is_rotating = false;
            // A node that a rotation has excluded learns of the new root before it has a certificate of it.
            if let Some(root_pem) = self.not_trusted.clone() {
                self.trust(ctx, root_pem);
            }

            self.expected =
                reported_meanwhile.filter(|reported| *reported != role).or(self.expected);
            match self.expected.filter(|expected| *expected != role) {
                Some(expected) => Err(RenewalError::AnotherRole { expected, role }),
                None => Ok(()),
            }
        });
        match renewed {
            Ok(()) if self.again => {
                self.again = false;
                self.schedule(ctx, FORCED_RENEWAL_DELAY, Self::renew);
            }
            Ok(()) if self.until_due().is_zero() => {
                // Without a delay, a clock that differs from the leader's would cause continuous renewals.
                self.expected = None;
                let pause = self.pause();
                if self.valid_seconds() < 0 {
                    tracing::warn!(
                        ?pause,
                        "the new certificate is not valid now: a clock is wrong, here or on the leader; \
                         tries again"
                    );
                }
                self.try_again(ctx, pause);
            }
            Ok(()) => {
                (self.failures, self.expected) = (0, None);
                self.schedule_renewal(ctx);
            }
            Err(failure) => {
                let pause = self.pause();
                tracing::warn!(
                    error = &failure as &dyn std::error::Error,
                    ?pause,
                    "node certificate renewal failed, retrying"
                );
                self.try_again(ctx, pause);
            }
        }
    }

    /// Counts a failure and returns the delay after it.
    fn pause(&mut self) -> Duration {
        self.failures = self.failures.saturating_add(1);
        let (left_seconds, is_awaited) =
            (self.valid_seconds(), self.expected.is_some() || self.is_rotating);
        renewal_backoff(self.failures, left_seconds, is_awaited, &mut self.random)
    }

    /// Renews after a delay, or as soon as the certificate is no longer valid.
    fn try_again(&mut self, ctx: &mut Context<Self>, pause: Duration) {
        let step = pause.min(POLL_INTERVAL);
        self.schedule(ctx, step, move |renewer, ctx| {
            let left = pause - step;
            if left.is_zero() || renewer.valid_seconds() < 0 {
                renewer.renew(ctx);
            } else {
                renewer.try_again(ctx, left);
            }
        });
    }

    /// Trusts the roots, or tries again later. A manager sends them only once, but a full disk may have space
    /// again, or a new certificate may verify against them.
    fn trust(&mut self, ctx: &mut Context<Self>, root_pem: Bytes) {
        let trusted = install_roots(self.dependencies.clone(), root_pem.clone()).into_actor(self);
        // Concurrent updates could finish in any order.
        ctx.wait(trusted.map(|trusted, renewer, ctx| match trusted {
            Ok(true) => {
                renewer.not_trusted = None;
                tracing::info!("trusted root certificates updated");
            }
            Ok(false) => renewer.not_trusted = None,
            Err(failure) => {
                let is_known = renewer.not_trusted.replace(root_pem.clone()).is_some();
                if !is_known {
                    tracing::warn!(
                        error = &failure as &dyn std::error::Error,
                        "root certificate update failed, retrying"
                    );
                }
                ctx.run_later(POLL_INTERVAL, move |renewer, ctx| {
                    // A manager may have sent other roots since.
                    if renewer.not_trusted.as_ref() == Some(&root_pem) {
                        renewer.trust(ctx, root_pem);
                    }
                });
            }
        }));
    }

    /// Selects a random time for the renewal of a certificate.
    fn adopt(&mut self, window: Validity) {
        self.due_seconds = renewal_seconds(window, &mut self.random);
        self.window = window;
    }
}

impl Actor for Renewer {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.load(ctx);
    }
}

supervised!(Renewer, mailbox = 16);

impl Handler<UpdateRoots> for Renewer {
    type Result = ();

    fn handle(&mut self, UpdateRoots { root_pem }: UpdateRoots, ctx: &mut Context<Self>) {
        self.not_trusted = None;
        self.trust(ctx, root_pem);
    }
}

impl Handler<Renew> for Renewer {
    type Result = ();

    fn handle(&mut self, _: Renew, ctx: &mut Context<Self>) {
        self.renew_soon(ctx, true);
    }
}

impl Handler<NodeUpdated> for Renewer {
    type Result = ();

    fn handle(&mut self, NodeUpdated { role, rotates }: NodeUpdated, ctx: &mut Context<Self>) {
        let expected = Some(role).filter(|role| *role != *self.dependencies.role.borrow());
        // A role that is already expected has a scheduled attempt.
        let is_news = expected.is_some() && expected != self.expected;
        self.expected = expected;
        self.reported_meanwhile = self.trying.then_some(role);
        self.is_rotating |= rotates;
        if is_news || rotates {
            // A renewal in progress may already bring the role. It does not count as a rotation, because its
            // certificate was requested before.
            self.renew_soon(ctx, rotates);
        }
    }
}

/// Requests a certificate for a new key, writes both to disk, and uses them for new connections.
pub(super) async fn renew_certificate(
    dependencies: RenewerDependencies,
) -> Result<(Validity, NodeRole), RenewalError> {
    let RenewerDependencies { folder, key_access, credentials, issuer, environment, .. } =
        dependencies;
    let key = authority::generate_key().map_err(Error::from)?;
    let csr = csr::signing_request(&key).map_err(Error::from)?;
    let issued = issuer.issue(csr).await.map_err(RenewalError::NotIssued)?;
    let chain = CertificateChain::parse(&issued).map_err(|_| RenewalError::Foreign)?;
    let now = environment.clock.now();
    let install = move |files: Files| {
        let before = load(files.clone(), &now)?;
        let is_ours = chain.public_key == key.subject_public_key_info()
            && chain.subject.node_id == before.chain.subject.node_id;
        if !is_ours {
            return Err(RenewalError::Foreign);
        }
        let is_valid = valid_seconds(before.chain.window, &now) >= 0;
        let verify =
            if is_valid { CertificateChain::verify_issued } else { CertificateChain::verify };
        verify(&chain, before.root_pem.as_bytes(), &now).map_err(untrusted)?;
        // Only managers have a log.
        let is_manager = chain.subject.role == NodeRole::Manager;
        let key_file = before.key_file.with_data_key(is_manager).with_private_key(key.into());
        let path = files.key_path();
        files
            .write_pair(&issued, key_file.encode().as_bytes())
            .map_err(|source| Error::File { path, source })?;
        credentials.replace(&chain.certificates, &key_file.key)?;
        Ok((chain.window, chain.subject.role))
    };
    // Syncing files must not block the other actors on this thread.
    spawn_blocking(move || key_access.with_files(&folder, install)).await?
}

/// Returns why an issued certificate of this node was rejected.
fn untrusted(invalid: InvalidCertificate) -> RenewalError {
    // Successive roots have the same name. In that case only the signature does not match.
    let is_another_root = matches!(
        invalid,
        InvalidCertificate::Untrusted(rustls::Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature
        ))
    );
    if is_another_root { RenewalError::AnotherRoot } else { RenewalError::Unfit(invalid) }
}

/// Writes new roots to disk and trusts them for new connections. Returns whether they differ from the old
/// ones.
async fn install_roots(
    dependencies: RenewerDependencies,
    root_pem: Bytes,
) -> Result<bool, RenewalError> {
    let RenewerDependencies { folder, key_access, credentials, environment, .. } = dependencies;
    let now = environment.clock.now();
    let install = move |files: Files| {
        let Identity { chain, root_pem: before, .. } = load(files.clone(), &now)?;
        if before.as_bytes() == root_pem {
            return Ok(false);
        }
        let roots = certificates(&root_pem).map_err(|_| RenewalError::UnrelatedRoots)?;
        chain.verify(&root_pem, &now).map_err(|_| RenewalError::UnrelatedRoots)?;
        let path = files.root_path();
        files.write_root(&root_pem).map_err(|source| Error::File { path, source })?;
        credentials.trust(&roots)?;
        Ok(true)
    };
    spawn_blocking(move || key_access.with_files(&folder, install)).await?
}
