//! Signs, orders and removes the certificates of hosts, and asks when to renew them; each such action is a *step*.
//! Steps create the local authority and the ACME account on first use. Before a step orders from the ACME
//! authority, it commits what a new leader would need to continue.
//!
//! The *local authority* is the cluster's own signer for hosts, which browsers do not trust.

use std::{rc::Rc, sync::Arc, time::Duration};

use actors_runtime::environment::Clock;
use actors_sessions::{
    ingress::logic::http::{
        cluster_text, newest_secrets, secret_pem, service_on_dns_port, settings,
    },
    node_calls::NodeCalls,
};
use actors_state::store::Store;
use protocol::{
    http::wildcard::WildcardDomain,
    state::State,
    swarm::{AcmeOrder, HostCertificate, HttpIssuer, KeptCertificate, ProxyStatus},
};
use tokio::{
    sync::Mutex,
    time::{sleep, timeout},
};

use super::{
    logic::{
        LOCAL_ISSUER_KEY,
        account::{account_key, record_order},
        choice::{self, CertificateSource},
        listening_nodes,
        plan::{CertificateStep, secret_fingerprint},
        records::{self, SignedBy},
        wildcards::DnsObstacle,
    },
    traits::{AcmeAccount, AcmeError, IssuedCertificate, SharedAuthorities},
};

/// How long an order waits until all proxies have its challenge, and how often it asks them.
const CHALLENGE_TIMEOUT: Duration = Duration::from_secs(10);
const CHALLENGE_INTERVAL: Duration = Duration::from_millis(250);

/// How long an attempt may take.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(180);

/// The pause after a step whose result could not be stored.
const FAILURE_DELAY: Duration = Duration::from_secs(5);

/// An account with the ACME authority, and the key under which the store has its credentials.
struct KeyedAccount {
    key: String,
    acme: AcmeAccount,
}

/// What the running steps share.
pub(super) struct StepRunner {
    pub(super) store: Store,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) authorities: SharedAuthorities,
    pub(super) node_calls: NodeCalls,
    /// Held while a step logs in, so that concurrent steps register only one account.
    pub(super) registration: Mutex<()>,
}

impl StepRunner {
    pub(super) fn now(&self) -> i64 {
        self.clock.now().seconds
    }

    /// Runs a step, and pauses if the step fails. A failed step has stored no result and is still due, so without the
    /// pause it would repeat in a busy loop.
    pub(super) async fn run(self: Rc<Self>, host: String, step: CertificateStep) {
        let result = match step {
            CertificateStep::ServeBest => self.change_certificates(&host, |_, _| {}).await,
            CertificateStep::CopySecret => self.copy_secret(&host).await,
            CertificateStep::SignLocally => self.sign_locally(&host).await,
            CertificateStep::Order => self.attempt_order(&host).await,
            CertificateStep::AskForWindow => self.ask_for_window(&host).await,
            CertificateStep::Remove => self.remove_certificate(host.clone()).await,
        };

        if let Err(error) = result {
            tracing::warn!(host, error = error.text, "certificate of a host not stored, retrying");
            sleep(FAILURE_DELAY).await;
        }
    }

    async fn remove_certificate(&self, host: String) -> Result<(), AcmeError> {
        let removed = self.store.transact(move |tx| tx.remove_state::<HostCertificate>(&host));
        removed.await.map_err(AcmeError::new)
    }

    /// Commits a change of the value under `key`, and returns the new value. `change` gets the
    /// stored value or its default, and the current time.
    async fn change<T: State + 'static>(
        &self,
        key: &str,
        change: impl FnOnce(&mut T, i64) + Send + 'static,
    ) -> Result<T, AcmeError> {
        let key = key.to_owned();
        let now = self.now();

        let written = self.store.transact(move |tx| {
            let mut value = tx.state(&key).unwrap_or_default();
            change(&mut value, now);
            tx.put_state(&key, &value).map(|()| value)
        });
        written.await.map_err(AcmeError::new)
    }

    /// Commits a change of a host's certificates, and serves the best one for the source that the host has by then.
    async fn change_certificates(
        &self,
        host: &str,
        change: impl FnOnce(&mut HostCertificate, i64) + Send + 'static,
    ) -> Result<(), AcmeError> {
        let host = host.to_owned();
        let now = self.now();

        let written = self.store.transact(move |tx| {
            let mut stored = tx.state(&host).unwrap_or_default();
            change(&mut stored, now);
            let source = choice::source_of(tx, &host).unwrap_or(CertificateSource::Fallback);
            choice::serve_best(&mut stored, &source, now);
            tx.put_state(&host, &stored)
        });
        written.await.map_err(AcmeError::new)
    }

    /// Stores a certificate of the local authority for a host.
    async fn sign_locally(&self, host: &str) -> Result<(), AcmeError> {
        let authority = self.local_authority().await?;
        let issued = self.authorities.sign(&authority, host, self.now())?;

        self.change_certificates(host, |stored, now| {
            records::record_issued(stored, issued, SignedBy::Local, now)
        })
        .await
    }

    /// Copies the certificate in the secret of a host's route, if proxies can use it.
    async fn copy_secret(&self, host: &str) -> Result<(), AcmeError> {
        let view = self.store.view();
        let Some(source) = choice::source_of(&view, host) else { return Ok(()) };
        let issuer = source.issuer().unwrap_or_default().to_owned();
        let Some(name) = choice::secret_of(&issuer) else { return Ok(()) };

        let secret = newest_secrets(&view).get(name).copied();
        let pem = secret.and_then(|secret| secret_pem(secret).ok()).unwrap_or_default();
        let validity = self.authorities.validity(host, &pem);
        self.change_certificates(host, move |stored, now| {
            stored.examined_secret = secret_fingerprint(&source, &pem);
            if let Some(expires_at) =
                validity.map(|validity| *validity.end()).filter(|end| *end > now)
            {
                choice::keep(
                    stored,
                    KeptCertificate { pem, issuer, expires_at, renew_at: expires_at },
                );
            }
        })
        .await
    }

    /// Returns the local authority, and creates it on its first use.
    async fn local_authority(&self) -> Result<HttpIssuer, AcmeError> {
        if let Some(authority) = self.store.view().state(LOCAL_ISSUER_KEY) {
            return Ok(authority);
        }

        // Concurrent steps may each create a root. All of them use the first one that is stored.
        let created = self.authorities.create_root(self.now())?;
        let keep_first = |stored: &mut HttpIssuer, _| {
            if stored.root.is_empty() {
                *stored = created;
            }
        };
        self.change(LOCAL_ISSUER_KEY, keep_first).await
    }

    /// Returns the account that orders for a host, still without credentials. Returns `None` if the
    /// settings no longer name an ACME authority for the host.
    fn account_for(&self, host: &str) -> Option<KeyedAccount> {
        let settings = settings(&self.store.view());
        let key = account_key(&settings);
        let acme = AcmeAccount {
            directory: settings.directory_for(host)?.to_owned(),
            email: settings.acme_email,
            roots: settings.acme_ca,
            credentials: String::new(),
        };
        Some(KeyedAccount { key, acme })
    }

    /// Fills in the credentials of an account. If the store has none, it registers the account
    /// first.
    async fn log_in(&self, account: &mut KeyedAccount) -> Result<(), AcmeError> {
        let _registration = self.registration.lock().await;

        let mut issuer: HttpIssuer = self.store.view().state(&account.key).unwrap_or_default();
        if issuer.credentials.is_empty() {
            let credentials = self.authorities.register(&account.acme).await?;
            let set_credentials = |stored: &mut HttpIssuer, _| stored.credentials = credentials;
            issuer = self.change(&account.key, set_credentials).await?;
        }

        account.acme.credentials = issuer.credentials;
        Ok(())
    }

    /// Deletes credentials that no longer work, so that the next attempt registers again.
    async fn forget_credentials(&self, account: KeyedAccount) -> Result<(), AcmeError> {
        let refused = account.acme.credentials;
        let forget = move |stored: &mut HttpIssuer, _| {
            // Another step may have registered again already.
            if stored.credentials == refused {
                stored.credentials.clear();
            }
        };
        self.change(&account.key, forget).await?;
        Ok(())
    }

    /// Tries once to get a certificate from the ACME authority, and stores the certificate or the
    /// failure. Only a failed write is returned as an error.
    async fn attempt_order(&self, host: &str) -> Result<(), AcmeError> {
        let Some(mut account) = self.account_for(host) else { return Ok(()) };
        if let Some(domain) = WildcardDomain::of(host)
            && let Some(obstacle) = self.find_obstacle(host, domain, &account).await?
        {
            let explanation = obstacle.explain(domain);
            return self
                .change(host, |stored, now| records::record_obstacle(stored, explanation, now))
                .await
                .map(drop);
        }

        let key = account.key.clone();
        let stored =
            self.change(host, |stored, now| records::begin_attempt(stored, key, now)).await?;

        let ordering = Box::pin(self.obtain_certificate(&mut account, host, stored));
        let result = match timeout(ATTEMPT_TIMEOUT, ordering).await {
            Ok(result) => result,
            Err(_) => Err(AcmeError::new("the authority did not finish within three minutes")),
        };

        match result {
            Ok(issued) => {
                let signer = SignedBy::Acme { directory: account.acme.directory };
                self.change_certificates(host, |stored, now| {
                    records::record_issued(stored, issued, signer, now)
                })
                .await?;
                tracing::info!(host, "certificate of a host issued");
            }
            Err(error) => {
                tracing::warn!(host, error = error.text, "certificate of a host not issued");
                if error.ends_account {
                    self.forget_credentials(account).await?;
                }
                let failed_host = host.to_owned();
                self.change(host, move |stored, now| {
                    records::record_failure(stored, &failed_host, &error, now)
                })
                .await?;
            }
        }
        Ok(())
    }

    /// Returns why the authority must not be asked for a wildcard yet.
    async fn find_obstacle(
        &self,
        host: &str,
        domain: WildcardDomain<'_>,
        account: &KeyedAccount,
    ) -> Result<Option<DnsObstacle>, AcmeError> {
        let key = account.key.clone();
        let stored =
            self.change(host, |stored, _| records::begin_delegation_check(stored, key)).await?;

        let obstacle = self.check_delegation(domain).await.err();
        Ok(obstacle.filter(|obstacle| obstacle.prevents_order(&stored, self.now())))
    }

    /// Looks for the cluster's own TXT record, in the way in which the authority will look for the proof.
    async fn check_delegation(&self, domain: WildcardDomain<'_>) -> Result<(), DnsObstacle> {
        let view = self.store.view();
        if let Some(service) = service_on_dns_port(&view) {
            return Err(DnsObstacle::PortOfService(service.name().to_owned()));
        }
        let expected = cluster_text(&view);
        let answers =
            timeout(CHALLENGE_TIMEOUT, self.await_proxies(&expected)).await.unwrap_or_default();
        let error_of_node = answers
            .into_iter()
            .filter_map(|status| status.dns)
            .map(|dns| dns.error)
            .find(|error| !error.is_empty());

        match self.authorities.text_records(&domain.challenge_name()).await {
            Some(texts) if texts.contains(&expected) => Ok(()),
            Some(_) => Err(DnsObstacle::NotDelegated),
            // A resolver that cannot look up the domain itself says nothing about the delegation.
            None if self.authorities.text_records(domain.name()).await.is_none() => Ok(()),
            None => Err(DnsObstacle::NoAnswer(error_of_node)),
        }
    }

    /// Completes the open order of a host, or a new order if there is none, and returns the certificate.
    async fn obtain_certificate(
        &self,
        account: &mut KeyedAccount,
        host: &str,
        stored: HostCertificate,
    ) -> Result<IssuedCertificate, AcmeError> {
        self.log_in(account).await?;
        let order = match stored.order {
            Some(order) => order,
            None => self.create_order(account, host, &stored).await?,
        };

        // The authority may validate the host through any proxy, so all proxies should have the challenge first. The
        // timeout keeps one silent node from blocking the order. An empty challenge means that no proof is needed.
        if !order.challenge.is_empty() {
            timeout(CHALLENGE_TIMEOUT, self.await_proxies(&order.challenge)).await.ok();
        }

        self.authorities.complete(&account.acme, host, &order).await
    }

    /// Creates an order and stores it. The order is counted against the rate limit before the call, because the
    /// authority counts it even if the answer is lost.
    async fn create_order(
        &self,
        account: &KeyedAccount,
        host: &str,
        stored: &HostCertificate,
    ) -> Result<AcmeOrder, AcmeError> {
        self.change(&account.key, record_order).await?;

        // Each attempt begins with HTTP-01 (port 80), which also works behind a CDN. TLS-ALPN-01 (port 443) follows, so
        // that one reachable port is enough.
        let is_alpn = stored.continues_with_alpn;
        let is_renewal = stored.issuer == account.acme.directory;
        let replaces = is_renewal.then_some(stored.pem.as_str());
        let order = self.authorities.order(&account.acme, host, is_alpn, replaces).await?;

        let copy = order.clone();
        self.change(host, |stored, _| records::record_open_order(stored, copy)).await?;
        Ok(order)
    }

    /// Polls until every listening proxy has received the ACME challenge, because the authority may validate the host
    /// through any of them. Returns their last answers. The caller limits the wait.
    async fn await_proxies(&self, challenge: &String) -> Vec<ProxyStatus> {
        let has_challenge = |status: &ProxyStatus| {
            status.challenges.contains(challenge)
                || status.dns.as_ref().is_some_and(|dns| dns.texts.contains(challenge))
        };

        loop {
            sleep(CHALLENGE_INTERVAL).await;

            let view = self.store.view();
            let nodes = listening_nodes(&view, &settings(&view));
            let answers = self.node_calls.proxies(&view, nodes).await;
            if answers.iter().all(|(_, status)| has_challenge(status)) {
                return answers.into_iter().map(|(_, status)| status).collect();
            }
        }
    }

    /// Asks the authority when to renew a host's certificate, and stores the answer or the failure.
    async fn ask_for_window(&self, host: &str) -> Result<(), AcmeError> {
        let Some(mut account) = self.account_for(host) else { return Ok(()) };
        let stored: HostCertificate = self.store.view().state(host).unwrap_or_default();

        let asking = async {
            self.log_in(&mut account).await?;
            self.authorities.renewal_window(&account.acme, &stored.pem).await
        };
        let answer = match timeout(ATTEMPT_TIMEOUT, asking).await {
            Ok(answer) => answer,
            Err(elapsed) => Err(AcmeError::new(elapsed)),
        };

        self.change(host, |stored, now| records::record_window(stored, answer, now)).await?;
        Ok(())
    }
}
