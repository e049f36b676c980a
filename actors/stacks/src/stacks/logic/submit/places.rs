//! Gives the deployment of a project what only the leader decides: its record, and the facts of its pins and mounts.
//!
//! The client has *finished* the specs of a first plan with its images and secrets. The leader has planned the mounts again.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
};

use actors_state::store::View;
use project_plan::deployment::PreparedDeployment;
use prost_types::Timestamp;
use protocol::{
    release::ClientProgram,
    swarm::{
        ComposeService, DeployStackRequest, PreparationRefusal, ProjectRecord, Relocation,
        RevisionAuthor, StackService,
    },
    wire::ServiceSpec,
};
use rand::Rng;

use super::{Submission, check_name, check_not_overtaken, is_stored, stored_or_empty};
use crate::{
    control::Error,
    stacks::logic::{data_record, rights},
};

/// The parts of a record from which pins and mounts are planned.
#[derive(PartialEq)]
pub(super) struct Layout {
    places: ProjectRecord,
    relocations: Vec<Relocation>,
    moved_folders: BTreeMap<String, String>,
}

impl Layout {
    pub(super) fn of(view: &View, project: &str) -> Self {
        let data = view.project_data(project).unwrap_or_default();

        Self {
            places: stored_places(view, project),
            relocations: data.relocations,
            moved_folders: data.moved_folders,
        }
    }
}

/// Returns the record of a project without its `data`.
pub fn stored_places(view: &View, project: &str) -> ProjectRecord {
    ProjectRecord { data: None, ..view.project(project).unwrap_or_default() }
}

fn outdated_plan() -> Error {
    let text = "nothing was deployed, because the data of the project or its nodes have just changed: try again";
    Error::FailedPrecondition(text.to_owned())
}

/// Passes on why a later plan has refused what the first one had accepted.
fn refused_plan(refusal: &PreparationRefusal) -> Error {
    let PreparationRefusal { service, reason } = refusal;
    let concerns_project = service.is_empty();

    let text = if concerns_project { reason.clone() } else { format!("{service}: {reason}") };
    Error::FailedPrecondition(text)
}

impl Submission {
    /// Checks the deployment of a stack whose mounts stay as they are, and prepares a revision with its specs.
    pub fn deployment(
        view: &View,
        mut request: DeployStackRequest,
        author: RevisionAuthor,
        client: ClientProgram,
        now: Timestamp,
        random: &mut impl Rng,
    ) -> Result<Self, Error> {
        let specs = request.services.iter().filter_map(|service| service.spec.as_ref());
        data_record::check_upgraded(view, &request.name, specs)?;

        for spec in request.services.iter_mut().filter_map(|service| service.spec.as_mut()) {
            forget_places(spec);
        }
        set_path_facts(&mut request, PreparedDeployment::default());

        Self::of_specs(view, request, None, author, client, now, random)
    }

    /// Checks the deployment of a Compose project, and prepares its revision. `prepared` is the leader's plan of
    /// where each mounted source goes, such as `./data` into a volume, and must come from the same `view`.
    ///
    /// For a request that is stored already, returns a submission that has only warnings and stores nothing. Fails if
    /// a deployment that began later is stored, if `prepared` is a refusal or no longer matches the client's specs,
    /// or if the author may not make the change.
    pub fn project_deployment(
        view: &View,
        mut request: DeployStackRequest,
        prepared: PreparedDeployment,
        author: RevisionAuthor,
        client: ClientProgram,
        now: Timestamp,
        random: &mut impl Rng,
    ) -> Result<Self, Error> {
        check_name(&request.name)?;
        let stack = stored_or_empty(view, &request.name);
        let ticket = request.ticket.clone().unwrap_or_default();

        // The client has repeated a stored request after a lost answer, and `commit` will ignore it. It is planned again
        // only for the warnings that the client has missed. That plan may fail, because the first attempt has changed the
        // stored places, so its error is ignored.
        if is_stored(&stack, &ticket) {
            let mut repeated = Self::new(view, &stack, Some(ticket), author.clone(), now)?;
            if let Ok(planned) = Self::deployment(view, request, author, client, now, random) {
                repeated.plan.findings = planned.plan.findings;
            }
            return Ok(repeated);
        }

        check_not_overtaken(view, &stack, &ticket)?;
        if let Some(refusal) = &prepared.preparation.refusal {
            return Err(refused_plan(refusal));
        }
        // The client has built its specs from an earlier plan. They must have the same nodes and mounts as this one.
        adopt_places(&mut request.services, &prepared.preparation.services)?;

        let mut changed_record = None;
        if prepared.record != stored_places(view, &request.name) {
            rights::check_places(view, &author, &request.name, &prepared.record)?;
            changed_record = Some(prepared.record.clone());
        }

        // The nodes have reported which of them have a copy of each volume that a service begins to mount.
        let answers = prepared.preparation.answers.as_ref();
        let found_copies = answers.map(|answers| answers.volume_copies.clone()).unwrap_or_default();
        set_path_facts(&mut request, prepared);

        let keys_of_run = mem::take(&mut request.keys_of_run);
        let origin = request.facts.as_ref().and_then(|facts| facts.data.as_ref()?.origin.as_ref());
        let folder_of_run = origin.map(|origin| origin.folder.clone()).unwrap_or_default();
        let mut submission =
            Self::of_specs(view, request, changed_record, author, client, now, random)?;
        if !keys_of_run.is_empty() {
            submission.reduce_to_new_places(view, &keys_of_run, folder_of_run)?;
        }
        Ok(Self { found_copies, ..submission })
    }

    /// Makes this a submission that only adds the planned places of some `keys` to the record. The deployed services stay as
    /// they are, so all that is recorded for them must stay too.
    ///
    /// A key without a planned place is a folder that only `--volume` mounts. A later deployment finds it in the `folder_of_run`.
    fn reduce_to_new_places(
        &mut self,
        view: &View,
        keys: &[String],
        folder_of_run: String,
    ) -> Result<(), Error> {
        self.stores_only_places = true;
        self.uploads.clear();

        let mut record = stored_places(view, &self.name);
        let planned = self.places.take().unwrap_or_else(|| record.clone());
        let known_ids = BTreeSet::from_iter(record.places.values().map(|place| place.id.clone()));
        let own_places = keys.iter().filter_map(|key| planned.places.get(key));
        let outer_keys = own_places.map(|place| &place.part_of);

        for key in keys.iter().chain(outer_keys) {
            // A renamed folder keeps its ID. Only a deployment may take it from its earlier key.
            if let Some(place) = planned.places.get(key)
                && !known_ids.contains(&place.id)
            {
                record.places.entry(key.clone()).or_insert_with(|| place.clone());
            }
        }
        if record.folder.is_empty() {
            let has_folder_of_flag = keys.iter().any(|key| !planned.places.contains_key(key));
            record.folder = if has_folder_of_flag { folder_of_run } else { planned.folder };
        }

        rights::check_places(view, &self.author(), &self.name, &record)?;
        self.places = Some(record);
        Ok(())
    }
}

/// Gives the finished specs the facts of the planned ones. Fails if the client has uploaded for other pins or mounts.
fn adopt_places(finished: &mut [StackService], planned: &[StackService]) -> Result<(), Error> {
    if finished.len() != planned.len() {
        return Err(outdated_plan());
    }

    let planned = planned.iter().filter_map(|service| service.spec.as_ref());
    let planned = BTreeMap::from_iter(planned.map(|spec| (spec.name(), spec)));

    for spec in finished.iter_mut().filter_map(|service| service.spec.as_mut()) {
        let planned = *planned.get(spec.name()).ok_or_else(outdated_plan)?;
        if planned.constraints() != spec.constraints() || locations(planned) != locations(spec) {
            return Err(outdated_plan());
        }

        match planned.places() {
            Some(places) => spec.set_places(places.clone()),
            None => forget_places(spec),
        }
    }
    Ok(())
}

/// What a container has at a path.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Location<'s> {
    target: &'s str,
    source: &'s str,
    subpath: &'s str,
}

/// Returns the mounts of a spec without their order and options. An unchanged service keeps these as it runs.
fn locations(spec: &ServiceSpec) -> BTreeSet<Location<'_>> {
    let mut locations = BTreeSet::new();

    for mount in spec.container().into_iter().flat_map(|container| &container.mounts) {
        let subpath = mount.volume_options.as_ref().map_or("", |options| &options.subpath);
        locations.insert(Location { target: &mount.target, source: &mount.source, subpath });
    }
    locations
}

fn forget_places(spec: &mut ServiceSpec) {
    let Some(facts) = &mut spec.compose else { return };

    if facts.places.take().is_some() && **facts == ComposeService::default() {
        spec.compose = None;
    }
}

/// Replaces what the client says has happened to the recorded paths by what the leader has concluded.
fn set_path_facts(request: &mut DeployStackRequest, prepared: PreparedDeployment) {
    let Some(data) = request.facts.as_mut().and_then(|facts| facts.data.as_mut()) else { return };

    data.moved_folders = prepared.moved_folders;
    data.replaced_paths = prepared.replaced_paths;
    data.empty_paths = prepared.empty_paths;

    let answers = prepared.preparation.answers.unwrap_or_default();
    data.found = answers.found;
    for (path, has_files) in answers.volume_paths {
        let paths = if has_files { &mut data.filled_paths } else { &mut data.empty_paths };
        paths.push(path);
    }
}
