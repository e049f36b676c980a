//! Keeps deployers from the secrets, configs and networks of the services that only admins may change.
//!
//! A deployment gives a service the newest version of each secret and config that it names. A deployer who could add,
//! relabel or remove a version would thus choose the files of a container with access to its node.

use actors_state::{api::Error, store::View};
use protocol::{
    defaults::SHARED_NAME_LABEL,
    objects::Service,
    wire::{Annotations, ServiceSpec, Version},
};

use super::{DeployerLimits, denied, refuse_unless, spec, stable_spec};

/// A version that no object has. Clients send an update of it to compare data, and that update writes nothing.
const COMPARISON_VERSION: u64 = u64::MAX;

/// The kinds of objects that have versions.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum VersionedKind {
    Secret,
    Config,
}

impl VersionedKind {
    /// Checks that a deployer may write an object with this name and these labels.
    pub(super) fn check_write(
        self,
        object: Option<&Annotations>,
        view: &View,
    ) -> Result<(), Error> {
        // The call itself reports an object that is missing.
        let Some(object) = object else { return Ok(()) };

        let is_certificate =
            self == Self::Secret && spec::is_certificate_of_admin(&object.name, view);
        refuse_unless(
            !is_certificate,
            "replace the certificate of a service that only admins may change",
        )?;

        let action = format!("change {} {:.64}", self.noun(), object.name);
        refuse_if_needed(view, &action, |service| {
            let specs = [&*service.spec].into_iter().chain(stable_spec(service));
            specs
                .flat_map(|spec| self.ids_in(spec))
                .filter_map(|id| self.stored(id, view))
                .any(|used| competes_with(object, used))
        })
    }

    /// Checks both the stored and the new labels, because a label makes an object a version of another.
    pub(super) fn check_update(
        self,
        id: &str,
        version: Option<Version>,
        new: Option<&Annotations>,
        view: &View,
    ) -> Result<(), Error> {
        if version.is_some_and(|version| version.index == COMPARISON_VERSION) {
            return Ok(());
        }

        self.check_write(self.stored(id, view), view)?;
        self.check_write(new, view)
    }

    /// Checks that neither the next deployment nor a rollback of an admin's service needs an object.
    pub(super) fn check_removal(self, id: &str, view: &View) -> Result<(), Error> {
        let Some(object) = self.stored(id, view) else { return Ok(()) };
        self.check_write(Some(object), view)?;

        let action = format!("remove {} {}", self.noun(), object.name);
        refuse_if_needed(view, &action, |service| {
            let history = service.history.iter().map(|earlier| &*earlier.spec);
            recent_specs(service).chain(history).any(|spec| self.ids_in(spec).contains(&id))
        })
    }

    fn noun(self) -> &'static str {
        match self {
            Self::Secret => "secret",
            Self::Config => "config",
        }
    }

    fn stored<'v>(self, id: &str, view: &'v View) -> Option<&'v Annotations> {
        match self {
            Self::Secret => view.secret(&id.into())?.body.spec.as_ref()?.annotations.as_ref(),
            Self::Config => view.config(&id.into())?.body.spec.as_ref()?.annotations.as_ref(),
        }
    }

    fn ids_in(self, spec: &ServiceSpec) -> Vec<&str> {
        let Some(container) = spec.container() else { return Vec::new() };
        match self {
            Self::Secret => container.secrets.iter().map(|used| used.secret_id.as_str()).collect(),
            Self::Config => container.configs.iter().map(|used| used.config_id.as_str()).collect(),
        }
    }
}

/// Checks that no admin's service is attached to a network, now or after a rollback.
pub(super) fn check_network_removal(id: &str, name: &str, view: &View) -> Result<(), Error> {
    refuse_if_needed(view, &format!("remove network {name}"), |service| {
        recent_specs(service)
            .filter_map(|spec| spec.task.as_ref())
            .flat_map(|task| &task.networks)
            .any(|attachment| attachment.target == id)
    })
}

/// Returns the current spec of a service, and the specs that a rollback without a version can restore.
fn recent_specs(service: &Service) -> impl Iterator<Item = &ServiceSpec> {
    let previous = service.previous_spec.as_deref();
    [Some(&*service.spec), previous, service.stable_spec_copy()].into_iter().flatten()
}

/// Refuses an action on an object if a service that only admins may change needs the object.
fn refuse_if_needed(
    view: &View,
    action: &str,
    needs_object: impl Fn(&Service) -> bool,
) -> Result<(), Error> {
    let Some(service) = DeployerLimits::new(view).find_admin_service(needs_object) else {
        return Ok(());
    };

    let name = service.name();
    Err(denied(&format!("{action}, because service {name} needs it and is only for admins")))
}

/// Whether a client could select `object` in place of `used`, or `object` takes the name of a later version of `used`.
/// Names are unique without regard to case.
fn competes_with(object: &Annotations, used: &Annotations) -> bool {
    names_of(object)
        .chain(without_number(&object.name))
        .any(|name| names_of(used).any(|used_name| used_name.eq_ignore_ascii_case(name)))
}

/// Returns the names by which clients find an object: its own, and the one that its versions share.
fn names_of(object: &Annotations) -> impl Iterator<Item = &str> {
    let shared = object.labels.get(SHARED_NAME_LABEL);
    [&object.name].into_iter().chain(shared).map(String::as_str)
}

/// Returns `key` for `key.2`, and `None` for `key.pem`.
pub(in crate::access::logic) fn without_number(name: &str) -> Option<&str> {
    let (start, suffix) = name.rsplit_once('.')?;
    suffix.bytes().all(|byte| byte.is_ascii_digit()).then_some(start)
}
