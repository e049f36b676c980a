//! A certificate authority that records its orders, loses calls and answers, and is down for a day.
//!
//! An order's URL is its index in the list of orders. The PEM text of an ordered certificate is
//! just the time at which the certificate was issued.

use std::{
    mem,
    ops::{Range, RangeInclusive},
    sync::Arc,
    time::Duration,
};

use actors::{
    environment::{
        Clock,
        testing::{BEGINNING, environment},
    },
    http::traits::{
        AcmeAccount, AcmeError, AcmeFuture, HostAuthorities, IssuedCertificate, RenewalWindow,
    },
};
use futures_util::future::LocalBoxFuture;
use protocol::swarm::{AcmeOrder, HttpIssuer};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::{
    sync::{Mutex, Notify},
    time::sleep,
};

use super::DAY;

/// A host whose validation always fails.
pub(super) const DEAD_HOST: &str = "dead";

/// A host whose orders always hit a rate limit, and the seconds that the authority then asks to
/// wait.
pub(super) const LIMITED_HOST: &str = "limited";
pub(super) const RETRY_AFTER: i64 = 3 * DAY;

/// For how many seconds a certificate is valid.
const LIFETIME: i64 = 15 * DAY;

/// When the authority is down, in seconds from the beginning: just when the first certificates have
/// used two thirds of their lifetime.
const OUTAGE: Range<i64> = 10 * DAY..11 * DAY;

/// How long a call or an answer travels, and how likely it gets lost.
const TRAVEL_TIME: Duration = Duration::from_millis(200);
const LOSS_PROBABILITY: f64 = 0.1;

/// An order that has reached the authority, even if the answer got lost.
pub(super) struct FakeOrder {
    pub(super) host: String,
    pub(super) directory: String,
    pub(super) created_at: i64,
    /// When the host was validated, with or without success.
    pub(super) validated_at: Option<i64>,
}

/// Stands in for both an ACME authority and the cluster's own local authority.
pub(super) struct FakeAuthority {
    pub(super) clock: Arc<dyn Clock>,
    pub(super) random: Mutex<StdRng>,
    /// Notified whenever a call or an answer begins to travel.
    pub(super) was_called: Notify,
    orders: Mutex<Vec<FakeOrder>>,
    suggests_windows: bool,
}

/// Whether the authority suggests when to renew certificates in the run of a seed. Only every
/// second seed has suggestions, because some real authorities make none.
pub(super) fn suggests_windows(seed: u64) -> bool {
    seed % 2 == 1
}

impl FakeAuthority {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            clock: environment().clock,
            random: StdRng::seed_from_u64(seed).into(),
            was_called: Notify::new(),
            orders: Mutex::default(),
            suggests_windows: suggests_windows(seed),
        }
    }

    /// Returns the virtual time in Unix seconds.
    pub(super) fn now(&self) -> i64 {
        self.clock.now().seconds
    }

    /// Returns all orders, oldest first, at the end of a run.
    pub(super) async fn take_orders(&self) -> Vec<FakeOrder> {
        mem::take(&mut *self.orders.lock().await)
    }

    /// Returns how many orders an authority has got.
    pub(super) async fn count_orders(&self, directory: &str) -> usize {
        self.orders.lock().await.iter().filter(|order| order.directory == directory).count()
    }

    /// Simulates one trip over the network, of a call or of an answer. The trip takes time, and
    /// fails at random or while the authority is down. The test is notified first, so that it can
    /// stop the leader in the middle of an order.
    async fn travel(&self) -> Result<(), AcmeError> {
        self.was_called.notify_waiters();
        sleep(TRAVEL_TIME).await;

        let is_down = OUTAGE.contains(&(self.now() - BEGINNING));
        let is_lost = is_down || self.random.lock().await.random_bool(LOSS_PROBABILITY);
        if is_lost { Err(AcmeError::new("lost")) } else { Ok(()) }
    }

    /// Records a new order, and returns its URL.
    async fn record_order(&self, account: &AcmeAccount, host: &str) -> String {
        let mut orders = self.orders.lock().await;
        let url = orders.len().to_string();
        orders.push(FakeOrder {
            host: host.into(),
            directory: account.directory.clone(),
            created_at: self.now(),
            validated_at: None,
        });
        url
    }

    /// Validates an order once, however often the call is repeated. Returns the time of that
    /// validation.
    async fn validate(&self, order: &AcmeOrder) -> i64 {
        let index: usize = order.url.parse().expect("it is from this authority");
        let mut orders = self.orders.lock().await;
        *orders[index].validated_at.get_or_insert(self.now())
    }
}

impl HostAuthorities for FakeAuthority {
    /// Returns a placeholder for the root of the cluster's local authority.
    fn create_root(&self, _: i64) -> Result<HttpIssuer, AcmeError> {
        Ok(HttpIssuer { root: "root".into(), ..Default::default() })
    }

    /// Signs as the cluster's local authority, which needs no network and so never fails.
    fn sign(&self, _: &HttpIssuer, _: &str, now: i64) -> Result<IssuedCertificate, AcmeError> {
        Ok(IssuedCertificate { pem: "local".into(), validity: now..=now + LIFETIME })
    }

    /// Takes every secret as valid for the whole run.
    fn validity(&self, _: &str, _: &str) -> Option<RangeInclusive<i64>> {
        Some(BEGINNING..=BEGINNING + 365 * DAY)
    }

    /// The leader has no resolver here, and so leaves the check of a wildcard to the authority.
    fn text_records<'a>(&'a self, _: &'a str) -> LocalBoxFuture<'a, Option<Vec<String>>> {
        Box::pin(async { None })
    }

    /// Accepts any account and records nothing, because the tests count only orders. The call can still get lost.
    fn register<'a>(&'a self, _: &'a AcmeAccount) -> AcmeFuture<'a, String> {
        Box::pin(async {
            self.travel().await?;
            Ok("account".into())
        })
    }

    /// Creates an order. The order is recorded before the answer travels back, so it counts towards
    /// the rate limits even if the leader never gets the answer.
    fn order<'a>(
        &'a self,
        account: &'a AcmeAccount,
        host: &'a str,
        is_alpn: bool,
        _: Option<&'a str>,
    ) -> AcmeFuture<'a, AcmeOrder> {
        Box::pin(async move {
            self.travel().await?;
            let url = self.record_order(account, host).await;
            self.travel().await?;

            Ok(AcmeOrder { url, is_alpn, challenge: "a.b".into(), ..Default::default() })
        })
    }

    /// Validates an order, and issues its certificate unless the host is meant to fail.
    fn complete<'a>(
        &'a self,
        _: &'a AcmeAccount,
        host: &'a str,
        order: &'a AcmeOrder,
    ) -> AcmeFuture<'a, IssuedCertificate> {
        Box::pin(async move {
            self.travel().await?;
            let issued_at = self.validate(order).await;
            self.travel().await?;

            match host {
                DEAD_HOST => Err(AcmeError { ends_order: true, ..AcmeError::new("no such name") }),
                LIMITED_HOST => Err(AcmeError {
                    ends_order: true,
                    retry_after: RETRY_AFTER,
                    ..AcmeError::new("too many")
                }),
                _ => Ok(IssuedCertificate {
                    pem: issued_at.to_string(),
                    validity: issued_at..=issued_at + LIFETIME,
                }),
            }
        })
    }

    /// Suggests renewing a certificate on its sixth day. Without a suggestion the leader renews
    /// after ten days, so a test can tell whether the leader has followed the suggestion.
    fn renewal_window<'a>(
        &'a self,
        _: &'a AcmeAccount,
        pem: &'a str,
    ) -> AcmeFuture<'a, Option<RenewalWindow>> {
        let issued_at: i64 = pem.parse().expect("it is from this authority");
        Box::pin(async move {
            self.travel().await?;
            if !self.suggests_windows {
                return Ok(None);
            }

            let window = issued_at + 5 * DAY..=issued_at + 6 * DAY;
            Ok(Some(RenewalWindow { window, retry_after: DAY }))
        })
    }
}
