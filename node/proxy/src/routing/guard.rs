//! The restrictions of the routes of a service, in the form that requests use.

use std::{net::IpAddr, sync::Arc};

use ipnet::IpNet;
use protocol::swarm::HttpRoute;

use crate::{
    logic::{
        answers::{NOT_ALLOWED, ProxyAnswer},
        restrictions::{MatchedRequest, RestrictedRoute},
    },
    passwords::PasswordFile,
};

/// A route that only some clients may use.
pub(crate) struct RouteGuard {
    route: RestrictedRoute,
    allowed: Vec<IpNet>,
    password_file: Option<Arc<PasswordFile>>,
}

impl RouteGuard {
    pub(super) fn new(spec: &HttpRoute, password_file: Option<Arc<PasswordFile>>) -> Self {
        let allowed = spec.allow.iter().flat_map(|subnet| subnet.parse()).collect();
        Self { route: RestrictedRoute::new(spec), allowed, password_file }
    }

    fn allows(&self, client: Option<IpAddr>) -> bool {
        let is_listed = |client: IpAddr| self.allowed.iter().any(|subnet| subnet.contains(&client));
        self.route.spec.allow.is_empty() || client.is_some_and(is_listed)
    }
}

/// What follows from the guards under which a request falls, if they allow its address.
#[derive(Default)]
pub(crate) struct Admission {
    pub(crate) is_restricted: bool,
    /// The files that must still accept the password.
    pub(crate) password_files: Vec<Arc<PasswordFile>>,
}

/// Checks the address of a client with each guard under which its request falls.
pub(crate) fn check_address(
    guards: &[RouteGuard],
    request: &MatchedRequest<'_>,
    client: Option<IpAddr>,
) -> Result<Admission, ProxyAnswer> {
    let mut admission = Admission::default();
    for guard in guards {
        if !request.falls_under(&guard.route) {
            continue;
        }

        if !guard.allows(client) {
            return Err(NOT_ALLOWED);
        }
        admission.is_restricted = true;
        if let Some(file) = &guard.password_file {
            admission.password_files.push(file.clone());
        }
    }
    Ok(admission)
}
