//! An ACME order for one host, from its creation through its challenge to the certificate.

use std::time::Duration;

use actors_manager::http::traits::{AcmeError, IssuedCertificate};
use instant_acme::{
    Account, AuthorizationStatus, CertificateIdentifier, ChallengeStatus, ChallengeType, Error,
    Identifier, NewOrder, Order, OrderStatus,
};
use protocol::{http::wildcard::WildcardDomain, swarm::AcmeOrder};
use tokio::time::sleep;

use crate::{
    keys,
    transport::{order_ended, to_acme_error},
};

/// The first and the longest pause between two polls of an order.
const POLL_DELAY_FIRST: Duration = Duration::from_millis(250);
const POLL_DELAY_MAX: Duration = Duration::from_secs(5);

/// What to do with the pending challenge of an order.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ChallengeAction {
    Read,
    /// Also ask the authority to validate the challenge.
    Submit,
}

/// How the cluster proves control of a host.
#[derive(Clone, Copy)]
pub(crate) enum ChallengeKind {
    Http,
    Alpn,
    Dns,
}

impl ChallengeKind {
    pub(crate) fn of(host: &str, is_alpn: bool) -> Self {
        match WildcardDomain::of(host) {
            Some(_) => Self::Dns,
            None if is_alpn => Self::Alpn,
            None => Self::Http,
        }
    }
}

/// Creates an order for `host`. A renewal names the old certificate in `replaces` (RFC 9773), for
/// which an authority may waive its rate limits. That is optional, so after a refusal a second
/// order names no certificate.
pub(crate) async fn create(
    account: &Account,
    host: &str,
    replaces: Option<CertificateIdentifier<'static>>,
) -> Result<Order, Error> {
    let names = [Identifier::Dns(host.to_owned())];

    if let Some(certificate) = replaces {
        let result = account.new_order(&NewOrder::new(&names).replaces(certificate)).await;
        if !result.as_ref().is_err_and(is_replacement_refused) {
            return result;
        }
    }

    account.new_order(&NewOrder::new(&names)).await
}

/// Whether an order may succeed without naming the old certificate. That certificate may belong to
/// another account, or an order whose answer was lost may have replaced it already.
fn is_replacement_refused(error: &Error) -> bool {
    // `Unsupported`: the authority knows no replacements. `Api`: the authority has refused the
    // order. The text is the library's error for an answer that does not name the old certificate.
    matches!(error, Error::Unsupported(_) | Error::Api(_))
        || error.to_string().starts_with("replaces field mismatch")
}

/// Polls an order and does what its state calls for, until it has a certificate or has failed. The
/// order may be in any state, because an earlier leader may have begun it.
pub(crate) async fn complete(
    account: &Account,
    host: &str,
    stored: &AcmeOrder,
) -> Result<IssuedCertificate, AcmeError> {
    let kind = ChallengeKind::of(host, stored.is_alpn);
    let mut delay = POLL_DELAY_FIRST;
    let mut action = ChallengeAction::Submit;
    loop {
        let mut order = account.order(stored.url.clone()).await.map_err(to_acme_error)?;
        match order.state().status {
            OrderStatus::Pending => {
                fetch_challenge(&mut order, kind, action).await?;
                // The challenge is submitted once. Later polls only look for a failed validation.
                action = ChallengeAction::Read;
            }
            // The challenge is passed, and the authority awaits the signing request.
            OrderStatus::Ready => {
                let request = keys::signing_request(host, &stored.key).map_err(AcmeError::new)?;
                order.finalize_csr(&request).await.map_err(to_acme_error)?;
            }
            // The authority is still issuing the certificate.
            OrderStatus::Processing => {}
            OrderStatus::Valid => {
                let chain = order.certificate().await.map_err(to_acme_error)?.unwrap_or_default();
                return keys::accept_chain(&chain, host, &stored.key);
            }
            OrderStatus::Invalid => return Err(failure_reason(&mut order, kind).await),
        }

        sleep(delay).await;
        delay = POLL_DELAY_MAX.min(delay * 2);
    }
}

/// Returns why an order is invalid. The challenge's error is preferred, because it says more than
/// the order's own error.
async fn failure_reason(order: &mut Order, kind: ChallengeKind) -> AcmeError {
    if let Err(error) = fetch_challenge(order, kind, ChallengeAction::Read).await {
        return error;
    }

    let detail = order.state().error.as_ref().and_then(|problem| problem.detail.as_deref());
    order_ended(detail.unwrap_or("the order has expired"))
}

/// Returns the proof that the nodes must answer with, or `None` if the authority awaits
/// no proof. A failed validation is returned as an error.
pub(crate) async fn fetch_challenge(
    order: &mut Order,
    kind: ChallengeKind,
    action: ChallengeAction,
) -> Result<Option<String>, AcmeError> {
    // An order for one host has at most one authorization.
    let mut authorizations = order.authorizations();
    let Some(authorization) = authorizations.next().await else { return Ok(None) };
    let mut authorization = authorization.map_err(to_acme_error)?;

    if authorization.status == AuthorizationStatus::Valid {
        return Ok(None);
    }
    // The authorization has failed, has expired or was withdrawn. Only a failure has an error.
    if authorization.status != AuthorizationStatus::Pending {
        return match authorization.challenges.iter().find_map(|challenge| challenge.error.clone()) {
            Some(problem) => Err(to_acme_error(problem.into())),
            None => Ok(None),
        };
    }

    let (offered_as, name) = match kind {
        ChallengeKind::Http => (ChallengeType::Http01, "HTTP-01"),
        ChallengeKind::Alpn => (ChallengeType::TlsAlpn01, "TLS-ALPN-01"),
        ChallengeKind::Dns => (ChallengeType::Dns01, "DNS-01"),
    };
    let Some(mut challenge) = authorization.challenge(offered_as) else {
        return Err(order_ended(&format!("the authority does not offer {name}")));
    };

    if action == ChallengeAction::Submit && challenge.status == ChallengeStatus::Pending {
        challenge.set_ready().await.map_err(to_acme_error)?;
    }

    let proof = challenge.key_authorization();
    Ok(Some(match kind {
        ChallengeKind::Http | ChallengeKind::Alpn => proof.as_str().to_owned(),
        ChallengeKind::Dns => proof.dns_value(),
    }))
}
