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

/// Checks the address of a client with each guard under which its request falls. Returns the files that must still accept
/// its password.
pub(crate) fn check_address(
    guards: &[RouteGuard],
    request: &MatchedRequest<'_>,
    client: Option<IpAddr>,
) -> Result<Vec<Arc<PasswordFile>>, ProxyAnswer> {
    let mut password_files = Vec::new();
    for guard in guards {
        if !request.falls_under(&guard.route) {
            continue;
        }

        if !guard.allows(client) {
            return Err(NOT_ALLOWED);
        }
        if let Some(file) = &guard.password_file {
            password_files.push(file.clone());
        }
    }
    Ok(password_files)
}
