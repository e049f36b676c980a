//! Checks the specs that a client deploys, and prepares their revision. Services that were deployed without a
//! revision first get one of their own, as a target for rollbacks.
//!
//! The *content* of a revision is its specs, which are stored in *parts* that each fit a transaction.

use std::{collections::BTreeSet, mem};

use actors_state::store::View;
use project_plan::revision::Plan;
use prost::Message;
use prost_types::Timestamp;
use protocol::{
    id::Id,
    objects::Kind,
    release::ClientProgram,
    settings,
    swarm::{
        DeployStackRequest, ProjectRecord, RevisionAuthor, RevisionKind, Stack, StackContent,
        StackRevision, StackService, rollout_step::Action, stack_revision::State,
    },
    wire,
};
use rand::Rng;
use rollout::{
    CONTENT_BYTES_MAX, NAMESPACE_LABEL, SERVICES_MAX,
    compare::named_image,
    plan::{ClusterFacts, data::DataSnapshot},
    planner::Running,
};

use super::{Submission, provenance, stored_or_empty};
use crate::{
    control::Error,
    stacks::logic::{
        cluster_snapshot, content, data_snapshot, observe, reruns, revisions, rights,
        rights::AuthorRights,
    },
};

/// The most stacks with revisions in a cluster.
const STACKS_MAX: usize = 10_000;

/// The longest name of a stack. The names of its services have at least two more characters.
const NAME_BYTES_MAX: usize = 61;

/// The largest encoded size of the chores and the checksums that a deployment stores.
const FACTS_BYTES_MAX: usize = 128 << 10;

/// The largest encoded size of the record of restrictions.
const RESTRICTIONS_BYTES_MAX: usize = 128 << 10;

/// The IDs of the secrets and configs that a new revision refers to.
enum RevisionPayloads {
    Sent(Vec<String>),
    /// `swarmctl run` sends only those of a part of the project, so the revision keeps those of the newest one, if there is any.
    OfNewestOr(Vec<String>),
}

impl Submission {
    /// Checks and plans a deployment, and returns it as a submission: a revision with its specs that is not stored
    /// yet. `places` is the new record of where the project's mounts are, such as `./data` in a volume; `None` keeps
    /// the stored record.
    ///
    /// Fails if the request is invalid, needs rights that `author` lacks, is refused by the plan, or exceeds a size
    /// limit.
    pub(super) fn of_specs(
        view: &View,
        mut request: DeployStackRequest,
        places: Option<ProjectRecord>,
        author: RevisionAuthor,
        client: ClientProgram,
        now: Timestamp,
        random: &mut impl Rng,
    ) -> Result<Self, Error> {
        let name = &request.name;
        check_name(name)?;
        check_services(name, &request.services)?;

        let stack = stored_or_empty(view, name);
        let mut submission = Self::new(view, &stack, request.ticket.take(), author, now)?;
        let mut cluster = cluster_snapshot::take(view, &stack.name, now);
        data_snapshot::add_request(&mut cluster.data, view, &request, places.as_ref());
        if let Some(reach) = AuthorRights::new(view, &submission.author()).reach() {
            data_snapshot::narrow(&mut cluster.data, reach);
        }

        submission.places = places;
        submission.restrictions.clone_from(&request.restrictions);
        submission.revision.options = request.options;
        // Payloads are the secrets and configs of the project.
        let payload_ids = existing_payloads(view, mem::take(&mut request.payload_ids));

        resolve_settings(&mut request.services, &cluster.running, client)?;
        admit_facts(view, &submission.author(), &mut request, &mut cluster)?;

        // The plan consumes the request, so the values that are needed afterwards are read first.
        let is_for_run = request.facts.as_ref().is_some_and(|facts| facts.is_for_run);
        let git_commit = request.facts.as_ref().map(provenance::commit).unwrap_or_default();
        submission.plan =
            Plan::of_deployment(request, &cluster).map_err(Error::FailedPrecondition)?;
        check_stored_facts(&submission.plan)?;
        submission.check_data_limits(view)?;

        // `swarmctl run` sends the payloads of only some services, so its revision keeps the list of the newest one.
        let payloads = if is_for_run {
            RevisionPayloads::OfNewestOr(payload_ids)
        } else {
            RevisionPayloads::Sent(payload_ids)
        };
        submission.prepare_revision(view, &stack, &cluster.running, payloads, random)?;
        submission.revision.commit = git_commit;

        submission.check_revision_limits()?;
        check_stack_count(view, &stack)?;
        Ok(submission)
    }

    /// Moves the planned specs into the content of the new revision. If no stored revision describes the `running`
    /// services, they first get one of their own, as a target for rollbacks.
    fn prepare_revision(
        &mut self,
        view: &View,
        stack: &Stack,
        running: &Running,
        payloads: RevisionPayloads,
        random: &mut impl Rng,
    ) -> Result<(), Error> {
        let newest = stack.revisions.first();
        let newest_content =
            newest.and_then(|newest| content::load(view, &stack.name, newest).ok());

        let payload_ids = match (payloads, &newest_content) {
            (RevisionPayloads::OfNewestOr(_), Some(earlier)) => earlier.payload_ids.clone(),
            (RevisionPayloads::OfNewestOr(sent) | RevisionPayloads::Sent(sent), _) => sent,
        };
        let services = take_revision_services(&mut self.plan, running);
        let content = StackContent { services, payload_ids };

        let has_revision_of_running =
            newest_content.as_ref().is_some_and(|old| !is_redeployed(view, stack, old));
        if !running.is_empty() && !has_revision_of_running {
            self.adopt(running, random)?;
        }
        self.set_kind_and_content(newest.zip(newest_content.as_ref()), &content, random)
    }

    /// Fails if the revision has too many services, or too large a record of restrictions.
    fn check_revision_limits(&self) -> Result<(), Error> {
        unsupported_beyond(self.plan.planned_steps.len(), SERVICES_MAX, "services in a revision")?;

        let record_bytes = self.restrictions.as_ref().map_or(0, Message::encoded_len);
        unsupported_beyond(record_bytes, RESTRICTIONS_BYTES_MAX, "bytes about restrictions")
    }

    /// Gives the revision its `content`, and marks it as a rerun of the `newest` stored revision or as a new release.
    /// Content that equals the newest is shared instead of stored again.
    fn set_kind_and_content(
        &mut self,
        newest: Option<(&StackRevision, &StackContent)>,
        content: &StackContent,
        random: &mut impl Rng,
    ) -> Result<(), Error> {
        let can_share = |stored: &StackContent| {
            reruns::is_same_content(stored, content) && reruns::has_planned_places(stored, content)
        };
        let content_id = match newest {
            Some((newest, stored)) if can_share(stored) => {
                self.revision.set_kind(RevisionKind::Rerun);
                revisions::share_content(newest, &mut self.revision);
                return Ok(());
            }
            Some((newest, stored)) if reruns::is_same_release(stored, content) => {
                self.revision.set_kind(RevisionKind::Rerun);
                reruns::content_id(newest, &Id::random(random))
            }
            Some(_) | None => {
                self.revision.set_kind(RevisionKind::Release);
                Id::random(random).to_string()
            }
        };
        self.revision = self.add_content(self.revision.clone(), content, content_id)?;
        Ok(())
    }

    /// Prepares a revision for services that were deployed without one, as by `docker stack deploy`. It has their
    /// present specs, so that a rollback can return to them.
    fn adopt(&mut self, running: &Running, random: &mut impl Rng) -> Result<(), Error> {
        let services = running.values().map(as_deployed).collect();
        let content = StackContent { services, ..Default::default() };

        // A deployer can cause any number of adoptions, which must not displace the revisions of admins.
        let is_deployer = revisions::is_of_deployer(&self.revision);
        let revision = StackRevision {
            author: is_deployer.then(|| RevisionAuthor { is_deployer, ..Default::default() }),
            state: State::Adopted.into(),
            kind: RevisionKind::Release.into(),
            is_written: true,
            created_at: self.revision.created_at,
            ..Default::default()
        };

        self.adopted =
            Some(self.add_content(revision, &content, Id::random(random).to_string())?);
        Ok(())
    }

    /// Splits `content` into parts, and adds the parts to this submission. Returns `revision` with the ID and the size
    /// of the content.
    fn add_content(
        &mut self,
        mut revision: StackRevision,
        content: &StackContent,
        content_id: String,
    ) -> Result<StackRevision, Error> {
        let bytes = content.encoded_len();
        unsupported_beyond(bytes, CONTENT_BYTES_MAX, "bytes of specs in a revision")?;
        revision.content_id = content_id;
        revision.content_bytes = bytes as u64;
        revision.images = provenance::images(content);

        let mut parts = content::split(&self.name, &revision, content).into_iter();
        // Part 0 is stored together with the revision, and the other parts before it.
        self.first_parts.extend(parts.next());
        self.uploads.extend(parts);
        Ok(revision)
    }
}

/// Limits the facts of a request to its own services and to the rights of its author. Adds to the snapshot what the
/// plan needs to judge those services.
fn admit_facts(
    view: &View,
    author: &RevisionAuthor,
    request: &mut DeployStackRequest,
    cluster: &mut ClusterFacts<'_>,
) -> Result<(), Error> {
    let Some(facts) = &mut request.facts else { return Ok(()) };

    let specs = request.services.iter().filter_map(|service| service.spec.as_ref());
    let names = BTreeSet::from_iter(specs.map(wire::ServiceSpec::name));
    facts.services.retain(|name, _| names.contains(name.as_str()));
    rights::restrict_deployer_facts(view, author, &cluster.data.record, facts)?;

    if facts.data.as_ref().is_some_and(|data| data.is_disposable) {
        make_disposable(view, author, &mut cluster.data)?;
    }

    let rights = AuthorRights::new(view, author);
    for name in facts.services.keys().filter(|name| cluster.running.contains_key(*name)) {
        let Some(service) = view.service_named(name) else { continue };

        cluster.tasks.insert(name.clone(), observe::snapshot(view, service).tasks);
        if rights.check_spec(name, None).is_err() {
            cluster.protected_services.insert(name.clone());
        }
    }

    Ok(())
}

/// Records who may delete the volumes of a new project. An existing project never becomes disposable.
fn make_disposable(
    view: &View,
    author: &RevisionAuthor,
    data: &mut DataSnapshot,
) -> Result<(), Error> {
    if data_snapshot::is_new(view, &data.project) {
        data.record.is_preview = true;
        data.record.disposable_by.clone_from(&author.operator_id);
    }

    // A manager may delete any volume, so its command needs no such record.
    if data.record.disposable_by.is_empty() && !author.operator_id.is_empty() {
        return Err(Error::FailedPrecondition(format!(
            "nothing was deployed, because the project {} exists and is not disposable: choose \
             another name with -p, or omit --disposable",
            data.project
        )));
    }
    Ok(())
}

fn check_stored_facts(plan: &Plan) -> Result<(), Error> {
    if plan.chores.encoded_len() + plan.mounted_files.encoded_len() <= FACTS_BYTES_MAX {
        return Ok(());
    }

    Err(Error::invalid(format!(
        "managers keep {} KiB about the mounted files and renewed volumes of a stack: mount \
         folders instead of single files, or name fewer services with -V",
        FACTS_BYTES_MAX / 1024
    )))
}

/// Fails unless a stack can have this name.
pub fn check_name(name: &str) -> Result<(), Error> {
    let is_word = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    if !is_word || !(1..=NAME_BYTES_MAX).contains(&name.len()) {
        return Err(Error::invalid(format!(
            "the name of a stack has 1 to {NAME_BYTES_MAX} letters, digits, - and _"
        )));
    }
    Ok(())
}

/// Checks that each service belongs to the stack `name`, and comes once, after its dependencies.
/// That order also rules out cycles.
fn check_services(name: &str, services: &[StackService]) -> Result<(), Error> {
    let mut earlier = BTreeSet::new();
    for StackService { spec, depends_on } in services {
        let spec = spec.as_ref().ok_or_else(Error::incomplete)?;
        let has_label = spec.label(NAMESPACE_LABEL) == Some(name);
        let follows_dependencies = depends_on.keys().all(|other| earlier.contains(other.as_str()));
        let is_unique = earlier.insert(spec.name());

        if !has_label || !follows_dependencies || !is_unique {
            return Err(Error::invalid(format!(
                "service {:.64} must have the label {NAMESPACE_LABEL}={name}, and come once, after \
                 its dependencies",
                spec.name()
            )));
        }
    }
    Ok(())
}

/// Completes each spec. Settings that are given as labels become fields. Those that the client cannot know are copied
/// from the running service.
fn resolve_settings(
    services: &mut [StackService],
    running: &Running,
    client: ClientProgram,
) -> Result<(), Error> {
    for spec in services.iter_mut().filter_map(|service| service.spec.as_mut()) {
        let before = running.get(spec.name()).and_then(|service| service.spec.as_ref());
        settings::resolve(before, spec, client).map_err(Error::invalid)?;
    }
    Ok(())
}

/// Takes the services to deploy out of `plan`, and adds the running services that the plan leaves alone. A revision
/// has those too, so that a rollback can restore one that is pruned later.
fn take_revision_services(plan: &mut Plan, running: &Running) -> Vec<StackService> {
    let mut services = mem::take(&mut plan.services);

    let left_alone = plan.planned_steps.iter().filter(|step| step.action() == Action::Leave);
    services.extend(left_alone.map(|step| as_deployed(&running[&step.name])));
    services
}

/// Returns a running service as an entry of a revision. Its dependencies are not known.
fn as_deployed(service: &wire::Service) -> StackService {
    StackService { spec: service.spec.clone(), ..Default::default() }
}

/// Returns the IDs that belong to a secret or config. They are sorted and unique, so that equal
/// deployments have equal content.
fn existing_payloads(view: &View, ids: Vec<String>) -> Vec<String> {
    let exists = |id: &String| {
        let id = Id::from(id.as_str());
        view.get(Kind::Secret, &id).is_some() || view.get(Kind::Config, &id).is_some()
    };
    BTreeSet::from_iter(ids).into_iter().filter(exists).collect()
}

/// Whether a client that stores no revisions, such as `docker stack deploy`, has deployed another image since the
/// newest revision. The label `com.docker.stack.image` shows that: deployments set the label, and `service update` does
/// not.
fn is_redeployed(view: &View, stack: &Stack, newest: &StackContent) -> bool {
    let rewritten: BTreeSet<_> = stack
        .steps
        .iter()
        .filter(|step| observe::is_rewritten(view, step))
        .map(|step| step.name.as_str())
        .collect();

    content::specs(newest).filter(|spec| rewritten.contains(spec.name())).any(|spec| {
        let running = view.service_named(spec.name());
        running.is_some_and(|service| named_image(&service.spec) != named_image(spec))
    })
}

/// Refuses the first revision of a stack if the cluster has no room for another stack.
fn check_stack_count(view: &View, stack: &Stack) -> Result<(), Error> {
    if !stack.revisions.is_empty() {
        return Ok(());
    }

    let others = view.states::<Stack>("").count();
    unsupported_beyond(others + 1, STACKS_MAX, "stacks with revisions")
}

/// Fails with `Unimplemented` if `count` exceeds a limit of revisions. The client then writes the services of a plain
/// stack itself.
pub fn unsupported_beyond(count: usize, limit: usize, what: &str) -> Result<(), Error> {
    if count > limit {
        return Err(Error::Unimplemented(format!("managers store at most {limit} {what}")));
    }
    Ok(())
}
