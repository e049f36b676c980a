//! What an update of the cluster does to its root: see `docs/internals/design/ca.md`.

use actors_state::api::Error;
use bytes::Bytes;
use prost_types::Timestamp;
use protocol::{
    objects::Cluster,
    wire::{CaConfig, ExternalCa, RootCa, RootRotation},
};

use super::issuer::{is_same, urls_of};
use crate::ca::traits::{RootMaker, RootPair};

/// How long a root that an operator provides must still be valid: a year of 365 days.
const VALID_SECONDS_MIN: i64 = 365 * 24 * 60 * 60;

const EXTERNAL_CAS_MAX: usize = 16;

/// The result of an update, and the calls that it depends on.
#[derive(Debug)]
pub(crate) struct RootPlan {
    /// A rotation that begins has no cross-signed certificate yet.
    pub(crate) root: RootCa,
    pub(crate) external_cas: Vec<ExternalCa>,
    pub(crate) begins_rotation: bool,
    /// The roots of which an external authority must be reachable.
    pub(crate) probes: Vec<Probe>,
}

/// A root without a key.
#[derive(Debug)]
pub(crate) struct Probe {
    /// How errors name it.
    which: &'static str,
    pub(crate) root: Bytes,
    pub(crate) urls: Vec<String>,
}

impl Probe {
    /// The error if none of its authorities can be used.
    pub(crate) fn error(&self, reason: &str) -> Error {
        Error::invalid(format!(
            "there must be at least one valid, reachable external CA corresponding to the {} CA \
             certificate: {reason}",
            self.which
        ))
    }
}

/// Decides what `config` does to the root of a cluster.
pub(crate) fn plan(
    cluster: &Cluster,
    config: &CaConfig,
    maker: &dyn RootMaker,
    now: &Timestamp,
) -> Result<RootPlan, Error> {
    let before = &*cluster.root_ca;
    let stored_cas = cluster.spec.ca_config.as_ref().map_or(&[][..], |it| &it.external_cas);
    let has_other_cas = config.external_cas != stored_cas;
    if has_other_cas {
        check_external_cas(&config.external_cas, maker)?;
    }
    let mut root = RootCa { last_forced_rotation: config.force_rotate, ..before.clone() };
    let desired = desired_root(before, config, maker, now)?;
    let is_desired = desired.is_some();
    let begins_rotation = desired.map_or(Ok(false), |it| move_to(&mut root, it, maker))?;
    match &mut root.root_rotation {
        Some(rotation) => rotation.exclude_down |= config.exclude_down,
        None if config.exclude_down => {
            let text = "no root rotation is in progress, so it cannot exclude nodes";
            return Err(Error::FailedPrecondition(text.to_owned()));
        }
        None => {}
    }
    let mut external_cas = config.external_cas.clone();
    if root.root_rotation.is_some() {
        // Otherwise they would count as authorities of the new root when the rotation ends.
        for one in external_cas.iter_mut().filter(|one| one.ca_cert.is_empty()) {
            one.ca_cert.clone_from(&root.ca_cert);
        }
    }
    let mut probes = Vec::new();
    // An authority that is down must not block other changes, such as that of a leaked token.
    if has_other_cas || is_desired {
        let next = root.root_rotation.iter();
        let which = if is_desired { "desired" } else { "next" };
        let roots = next.map(|next| (which, &next.ca_cert, &next.ca_key));
        for (which, certificate, _) in [("current", &root.ca_cert, &root.ca_key)]
            .into_iter()
            .chain(roots)
            .filter(|(_, _, key)| key.is_empty())
        {
            let urls = urls_of(&external_cas, certificate, &root.ca_cert, maker);
            probes.push(Probe { which, root: certificate.clone(), urls });
        }
    }
    if let Some(probe) = probes.iter().find(|probe| probe.urls.is_empty()) {
        return Err(probe.error("the cluster has no key for it; name one with --external-ca"));
    }
    Ok(RootPlan { root, external_cas, begins_rotation, probes })
}

fn check_external_cas(external: &[ExternalCa], maker: &dyn RootMaker) -> Result<(), Error> {
    if external.len() > EXTERNAL_CAS_MAX {
        return Err(Error::invalid(format!(
            "at most {EXTERNAL_CAS_MAX} external CAs are possible"
        )));
    }
    for ExternalCa { protocol, url, ca_cert, .. } in external {
        let flaw = match url.strip_prefix("https://") {
            None | Some("") => "its URL must begin with https:// and a host",
            Some(_) if *protocol != 0 => "its protocol must be cfssl",
            Some(_) if !ca_cert.is_empty() && maker.describe(ca_cert).is_none() => {
                "its CA certificate is not valid PEM"
            }
            Some(_) => continue,
        };
        return Err(Error::invalid(format!("invalid external CA {url:?}: {flaw}")));
    }
    Ok(())
}

/// Returns the root that an update names or asks for, if any.
fn desired_root(
    root: &RootCa,
    config: &CaConfig,
    maker: &dyn RootMaker,
    now: &Timestamp,
) -> Result<Option<RootPair>, Error> {
    if config.signing_ca_cert.trim_ascii().is_empty() {
        let is_forced = config.force_rotate != root.last_forced_rotation;
        return is_forced.then(|| maker.generate(now)).transpose().map_err(Error::Internal);
    }
    let (certificate, key) = (config.signing_ca_cert.clone(), config.signing_ca_key.clone());
    let desired = maker.check(&RootPair { certificate, key }, now).map_err(Error::invalid)?;
    let end = maker.describe(&desired.certificate).map_or(0, |it| it.window.not_after_seconds);
    if end < now.seconds.saturating_add(VALID_SECONDS_MIN) {
        return Err(Error::invalid("CA certificate expires too soon: it must last another year"));
    }
    Ok(Some(desired))
}

/// Makes `desired` the root that signs. Returns whether that begins a rotation.
fn move_to(root: &mut RootCa, desired: RootPair, maker: &dyn RootMaker) -> Result<bool, Error> {
    let RootPair { certificate, key } = desired;
    if is_same(&certificate, &root.ca_cert, maker) {
        (root.ca_key, root.root_rotation) = (key, None);
        return Ok(false);
    }
    let public_key = |pem: &[u8]| maker.describe(pem).map(|it| it.public_key);
    if public_key(&certificate) == public_key(&root.ca_cert) {
        return Err(Error::invalid("Cannot update to a cert with an identical key"));
    }
    if let Some(pending) = &mut root.root_rotation
        && is_same(&certificate, &pending.ca_cert, maker)
    {
        pending.ca_key = key;
        return Ok(false);
    }
    if key.is_empty() && root.ca_key.is_empty() {
        let text = "rotating from one external CA to a different external CA is not supported";
        return Err(Error::invalid(text));
    }
    let rotation = RootRotation { ca_cert: certificate, ca_key: key, ..RootRotation::default() };
    root.root_rotation = Some(rotation);
    Ok(true)
}
