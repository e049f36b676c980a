//! A revision has the rights of its author, and no more than that author has now. Also checks who may end a rollout
//! in progress, and limits the places that a deployment stores.
//!
//! A *step* is what a rollout does to one service. The *places* of a stack record where `swarmctl up` has put each
//! mounted path: on a node, or in a volume.

use actors_security::access::logic::{
    deployer::{DeployerLimits, check_sent_folder},
    projects::{Reach, RequestCheck},
};
use actors_state::{api::Caller, store::View};
use prost::Message;
use protocol::{
    objects::Kind,
    operator::{Operator, OperatorRole, resource_name},
    swarm::{
        MountPlace, ProjectData, ProjectFacts, ProjectRecord, RevisionAuthor, RolloutStep, Stack,
    },
    wire::ServiceSpec,
};
use rollout::planner::{Planner, is_change};

use super::{content, revisions};
use crate::control::Error;

/// The largest encoded size of the places of one stack.
const PLACES_BYTES_MAX: usize = 128 << 10;

/// How many stacks can have stored places.
const STACKS_MAX: usize = 10_000;

/// How much of a hostname the name of an author contains.
const HOSTNAME_CHARS_MAX: usize = 64;

/// Returns the author that a revision records for a caller, which is an operator or a manager. An operator is recorded
/// with its ID, so that the rollout can check its role again later. A manager has all rights, and needs only a name to
/// show.
pub fn author(view: &View, caller: &Caller) -> Result<RevisionAuthor, Error> {
    if let Caller::Operator { name, role } = caller {
        let id = view.named(Kind::Resource, &resource_name(name)).ok_or_else(|| revoked(name))?;
        let is_deployer = *role < OperatorRole::Admin;
        return Ok(RevisionAuthor { name: name.clone(), operator_id: id.to_string(), is_deployer });
    }

    let id = caller.node().ok_or_else(Error::incomplete)?;
    let description = view.node(id).and_then(|node| node.description.as_ref());
    let hostname = description.map_or(id.as_str(), |description| &description.hostname);
    let name = format!("node {hostname:.HOSTNAME_CHARS_MAX$}");
    Ok(RevisionAuthor { name, ..Default::default() })
}

pub fn revoked(name: &str) -> Error {
    Error::PermissionDenied(format!("Permission denied: operator {name} may no longer deploy"))
}

/// What an author may do in one state of the store.
pub enum AuthorRights<'v> {
    /// The author is an admin or a manager.
    Unlimited,
    Deployer {
        view: &'v View,
        limits: DeployerLimits<'v>,
        /// `None` if it may use all projects.
        reach: Option<Box<Reach>>,
    },
    /// The operator with this name was removed, or has become a viewer.
    Revoked(String),
}

impl<'v> AuthorRights<'v> {
    /// Returns the rights of the lower of two roles: the one that the revision has recorded, and
    /// the one that its author has now.
    pub fn new(view: &'v View, author: &RevisionAuthor) -> Self {
        let is_manager = author.operator_id.is_empty();
        if is_manager {
            return Self::Unlimited;
        }

        let resource = view.resource(&author.operator_id.as_str().into());
        let operator = resource.and_then(|resource| Operator::of(&resource.body));
        let Some(operator) = operator else { return Self::Revoked(author.name.clone()) };

        match operator.role {
            OperatorRole::Viewer => Self::Revoked(author.name.clone()),
            OperatorRole::Admin if !author.is_deployer => Self::Unlimited,
            OperatorRole::Admin | OperatorRole::Deployer => Self::Deployer {
                view,
                limits: DeployerLimits::new(view),
                reach: Reach::of(view, operator).map(Box::new),
            },
        }
    }

    /// Returns what the author reaches, if it is limited to some projects.
    pub fn reach(&self) -> Option<&Reach> {
        match self {
            Self::Deployer { reach, .. } => reach.as_deref(),
            Self::Unlimited | Self::Revoked(_) => None,
        }
    }

    /// Checks that the author may change the service of a step, and give it the planned spec.
    pub(super) fn check(&self, planner: &Planner, step: &RolloutStep) -> Result<(), Error> {
        self.check_spec(&step.name, planner.spec(&step.name))
    }

    /// Whether the author may remove the secret or config with an ID.
    pub(super) fn may_remove_payload(&self, id: &str) -> bool {
        match self {
            Self::Unlimited => true,
            Self::Revoked(_) => false,
            Self::Deployer { limits, .. } => limits.check_payload_removal(id).is_ok(),
        }
    }

    /// Checks that the author may give the service with a name this spec or, without a spec, remove it.
    pub fn check_spec(&self, service: &str, spec: Option<&ServiceSpec>) -> Result<(), Error> {
        match self {
            Self::Unlimited => Ok(()),
            Self::Revoked(name) => Err(revoked(name)),
            Self::Deployer { view, limits, reach } => {
                if let Some(reach) = reach {
                    RequestCheck::of_write(reach, service, spec)?;
                }

                // A service to create has no ID yet, and a service to remove has no planned spec. `check_planned`
                // accepts empty values for both.
                let id = view.service_named(service).map(|service| service.id.as_str());

                limits.check_planned(id.unwrap_or_default(), spec.cloned().unwrap_or_default())
            }
        }
    }
}

/// Limits `facts`, which a client sends along with its specs, to what a deployer may send. A deployer is an operator
/// who may deploy but has no access to the files of nodes. The facts of any other author stay as they are.
///
/// Removes the reports of moved project folders and of mounted files. Fails if the deployer asks to lift the
/// protection that the stored `record` gives the project's data, to empty a volume, or to overwrite files in a volume
/// of a service that only admins may change.
pub(super) fn restrict_deployer_facts(
    view: &View,
    author: &RevisionAuthor,
    record: &ProjectData,
    facts: &mut ProjectFacts,
) -> Result<(), Error> {
    if !author.is_deployer {
        return Ok(());
    }

    if let Some(data) = &mut facts.data {
        // A rollback redirects bind mounts to the new path of a moved folder. By reporting a false move, a deployer
        // could choose which path of a node an admin's rollback mounts.
        data.moved_folders.clear();

        let lifts_protection = record.is_protected && data.protects == Some(false);
        if lifts_protection {
            let text = "Permission denied: a deployer cannot lift the protection: ask an admin";
            return Err(Error::PermissionDenied(text.to_owned()));
        }
    }

    for service in facts.services.values_mut() {
        // The plan says whether a reported checksum differs from the recorded one. A deployer could use that to test
        // guesses about the content of a file that an admin has mounted.
        service.files.clear();

        if !service.renewed_volumes.is_empty() {
            let text = "Permission denied: a deployer cannot empty a volume: ask an admin";
            return Err(Error::PermissionDenied(text.to_owned()));
        }
    }

    facts.overwrites.iter().try_for_each(|folder| check_sent_folder(&folder.volume, view))
}

/// Checks that an author may end the rollout in progress. A deployer may do so only with the rights
/// for every write that the rollout, or its automatic rollback, can still make.
pub fn check_takeover(view: &View, author: &RevisionAuthor, stack: &Stack) -> Result<(), Error> {
    if !author.is_deployer {
        return Ok(());
    }
    let Some(revision) = revisions::in_progress(stack) else { return Ok(()) };

    let planner = Planner::new(content::load(view, &stack.name, revision)?.services);
    let rights = AuthorRights::new(view, author);
    let may_roll_back = revision.options.unwrap_or_default().rollback_on_failure;

    for step in stack.steps.iter().filter(|step| is_change(step)) {
        let may_be_written = !step.is_done || may_roll_back;
        if may_be_written && let Err(error) = rights.check(&planner, step) {
            return Err(Error::PermissionDenied(format!(
                "{error}, or wait until revision {} is rolled out",
                revision.number
            )));
        }
    }
    Ok(())
}

/// Checks that `author` may store `new` as the record of a stack. The record has the "place" of each mounted source
/// such as `./data`, which is a path on a node or a volume, and the node of each pinned service.
///
/// Fails if the record exceeds the limits. For a deployer, it also fails if the record changes a path on a node, or
/// the volume or node of a service that only admins may change. Later deployments follow the record, so an admin
/// would otherwise mount what the deployer has chosen.
pub(crate) fn check_places(
    view: &View,
    author: &RevisionAuthor,
    stack: &str,
    new: &ProjectRecord,
) -> Result<(), Error> {
    check_record_limits(view, stack, new)?;
    if !author.is_deployer {
        return Ok(());
    }

    let stored = view.project(stack).unwrap_or_default();
    if changes_bind_mounts(&stored, new) || drops_admin_volume(view, &stored, new) {
        let text = "Permission denied: a deployer cannot use bind mounts, or replace them: ask an \
                    admin";
        return Err(Error::PermissionDenied(text.to_owned()));
    }

    if let Some(name) = moved_admin_service(view, &stored, new) {
        return Err(Error::PermissionDenied(format!(
            "Permission denied: a deployer cannot choose the node of service {name}: ask an admin"
        )));
    }
    Ok(())
}

/// Fails if `new` is too large to store, or if `stack` has no record yet and the cluster has no room for another.
fn check_record_limits(view: &View, stack: &str, new: &ProjectRecord) -> Result<(), Error> {
    // IDs do not count towards the limit, so that the places that an earlier release has stored without IDs still fit.
    let mut without_ids = new.clone();
    without_ids.places.values_mut().for_each(|place| place.id.clear());

    let is_new_stack = view.project(stack).is_none();
    let is_too_large = without_ids.encoded_len() > PLACES_BYTES_MAX;
    let is_one_too_many = is_new_stack && view.projects().count() >= STACKS_MAX;
    if is_too_large || is_one_too_many {
        return Err(Error::invalid(format!(
            "managers remember {} KiB of mounted paths for each of {STACKS_MAX} stacks: use named \
             volumes",
            PLACES_BYTES_MAX / 1024
        )));
    }
    Ok(())
}

/// Whether `new` says anything else about the paths of nodes.
fn changes_bind_mounts(stored: &ProjectRecord, new: &ProjectRecord) -> bool {
    let is_kept = |(key, place): (&String, &MountPlace)| new.places.get(key) == Some(place);

    let keeps_folder = new.folder.is_empty() || new.folder == stored.folder;
    let adds_none = places_on_nodes(new).count() == places_on_nodes(stored).count();
    !(keeps_folder && adds_none && places_on_nodes(stored).all(is_kept))
}

/// Whether `new` lacks or changes a path that a service of admins may mount. The next deployment could then replace the volume
/// that stands for the path with a bind mount.
fn drops_admin_volume(view: &View, stored: &ProjectRecord, new: &ProjectRecord) -> bool {
    let mut volumes = stored.places.iter().filter(|(_, place)| place.is_volume());
    if volumes.all(|(key, place)| new.places.get(key) == Some(place)) {
        return false;
    }

    let limits = DeployerLimits::new(view);
    limits.find_admin_service(|service| stored.homes.contains_key(service.name())).is_some()
}

/// Returns the name of a service of admins that the next deployment would put on another node because of `new`.
fn moved_admin_service<'a>(
    view: &'a View,
    stored: &'a ProjectRecord,
    new: &ProjectRecord,
) -> Option<&'a str> {
    let node_in_new = |name: &str| new.homes.get(name).map(String::as_str);
    let is_changed = |name: &str| stored.homes.get(name).map(String::as_str) != node_in_new(name);

    let running = DeployerLimits::new(view).find_admin_service(|service| {
        let present_node = service.spec.required_node().unwrap_or_default();
        is_changed(service.name()) && node_in_new(service.name()) != Some(present_node)
    });
    if let Some(service) = running {
        return Some(service.name());
    }

    // Places outlast their services. In a stack with bind mounts, any removed service may be an admin's.
    let has_bind_mounts = places_on_nodes(stored).next().is_some();
    let mut names = stored.homes.keys().map(String::as_str);
    names.find(|name| has_bind_mounts && is_changed(name) && view.service_named(name).is_none())
}

/// Returns the places that name a node or a path on a node.
fn places_on_nodes(record: &ProjectRecord) -> impl Iterator<Item = (&String, &MountPlace)> {
    record.places.iter().filter(|(_, place)| !place.is_volume())
}
