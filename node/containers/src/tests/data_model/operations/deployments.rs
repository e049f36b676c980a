//! `up`, rollbacks, `stop`, `start`, `down` and repairs, in the steps that `swarmctl` and the leader take.

use std::{collections::BTreeSet, mem, path::Path};

use project_plan::{
    data::{
        plan_data, record_after_removal,
        renewal::{record_first_images, renewal_of},
        review_data,
    },
    deployment::{NodeQuestions, PreparedDeployment, prepare},
    facts::compile,
    found_data::StoredProject,
};
use protocol::{
    harm,
    id::ID_CHARS,
    swarm::{
        DataFacts, FolderState, FolderUpload, FoundData, LocalVolume, Preparation, PrepareRequest,
        ProjectData, ProjectFacts, ServiceFacts, StackService,
    },
    wire::{FileTarget, SecretReference, ServiceSpec, secret_reference::Target},
};
use rollout::plan::{
    data::anonymous::{KnownVolumes, assign},
    profiles::services_of_inactive_profiles,
};

use super::{
    super::{cluster::ModelVolume, project::PROJECT},
    checkout::{Origin, ShopCheckout},
    files::{EXTERNAL_VOLUME, LIBRARY, ShopFile, TOOL, WEB},
    world::{StoredService, World, declared_paths},
};
use crate::sent_folder::testing::Tokens;

/// What `swarmctl up` is asked for.
#[derive(Clone, Copy)]
pub(super) struct UpCommand {
    pub(super) file: ShopFile,
    pub(super) origin: Origin,
    /// Whether the profile of the tool is active.
    pub(super) with_tool: bool,
}

impl World {
    /// Deploys the project, and starts the new tasks. Fails with the refusal.
    pub(super) fn up(&mut self, command: UpCommand) -> Result<(), String> {
        let checkout = self.check_out(command.origin);
        let mut prepared = self.prepare(self.request(command, &checkout))?;
        let specs = self.specs_with_secrets(&prepared.preparation, &checkout);
        let wanted = Vec::from_iter(&specs);

        let facts = DataFacts {
            images: declared_paths(),
            external_volumes: vec![EXTERNAL_VOLUME.to_owned()],
            moved_folders: prepared.moved_folders,
            replaced_paths: prepared.replaced_paths,
            found: prepared.preparation.answers.take().and_then(|answers| answers.found),
            ..Default::default()
        };
        let running = self.store.running();
        let snapshot = self.snapshot(&prepared.record);
        let mut plan = plan_data(&wanted, &[TOOL.to_owned()], &facts, &running, &snapshot);
        harm::check(&plan.findings, &[]).map_err(|refusal| refusal.to_string())?;

        let image_facts = facts_of_images();
        let renewals = Vec::from_iter(
            specs
                .iter()
                .filter_map(|spec| renewal_of(spec, &image_facts, &running, &snapshot, |_| false)),
        );
        record_first_images(&mut plan.record, &wanted, &renewals, &facts, &snapshot);

        for upload in &prepared.preparation.folders {
            self.send_folder(upload, &checkout)?;
        }
        for renewed in renewals.iter().flat_map(|renewal| &renewal.volumes) {
            if let Some(volume) = self.volumes.get_mut(&renewed.name) {
                volume.files = Tokens::default();
            }
        }

        self.store.places = prepared.record;
        self.store.data = plan.record;
        self.roll_out(specs);
        Ok(())
    }

    /// Describes the services and their sources, as `swarmctl` does.
    pub(super) fn request(&self, command: UpCommand, checkout: &ShopCheckout) -> PrepareRequest {
        let mut written = command.file.services(command.origin.folder());
        written.retain(|service| command.with_tool || service.spec.name() != TOOL);

        let running = self.store.running();
        let images = declared_paths();
        let record = &self.store.data;
        assign(
            &mut written,
            KnownVolumes { project: PROJECT, record, running: &running, images: &images },
        );

        let specs = Vec::from_iter(written.into_iter().map(|service| service.spec));
        let deployed = Vec::from_iter(self.store.services.values().map(|service| &service.spec));
        let described = checkout.describe(&specs, &deployed, &self.store.places);

        let service = |spec| StackService { spec: Some(spec), ..Default::default() };
        PrepareRequest {
            project: PROJECT.to_owned(),
            checkout: Some(described),
            services: specs.into_iter().map(service).collect(),
            ..Default::default()
        }
    }

    /// Asks the nodes, and plans the mounts.
    pub(super) fn prepare(
        &mut self,
        mut request: PrepareRequest,
    ) -> Result<PreparedDeployment, String> {
        self.time += 1;
        request.ticket.get_or_insert_default().unix_nanos = self.time * 1_000_000;

        let questions = NodeQuestions::of(&request, &self.store.places);
        let found = self.unrecorded_data(&request);
        let answers = request.answers.get_or_insert_default();
        answers.found = found;
        for path in questions.folders.into_values().flatten() {
            let state = self.state_of(Path::new(&path));
            answers.folder_states.insert(path, state.into());
        }

        let mut prepared = prepare(request, &self.deployed_project());
        match prepared.preparation.refusal.take() {
            Some(refusal) => Err(refusal.reason),
            None => Ok(prepared),
        }
    }

    fn unrecorded_data(&self, request: &PrepareRequest) -> Option<FoundData> {
        let stored = StoredProject {
            name: PROJECT.to_owned(),
            data: self.store.data.clone(),
            deployed: self.store.services.keys().cloned().collect(),
            known_volumes: self.store.bound_volumes.clone(),
            ..Default::default()
        };
        if !stored.may_lack_data_of(request) {
            return None;
        }

        let mut found = stored.unrecorded_data(&self.listing(), str::to_owned);
        found.is_complete = request.unselected_services.is_empty();
        Some(found)
    }

    /// Returns the volumes and the notes of all nodes.
    fn listing(&self) -> Vec<LocalVolume> {
        let mut listed = Vec::new();

        for (name, volume) in self.volumes.iter().filter(|(_, one)| !one.node_id.is_empty()) {
            listed.push(LocalVolume {
                name: name.clone(),
                node_id: volume.node_id.clone(),
                driver: "local".to_owned(),
                ..Default::default()
            });
        }

        for (node_id, notes) in &self.notes {
            let mut used_places = notes.places.clone();
            for place in used_places.iter_mut().filter(|place| place.is_path()) {
                let path = Path::new(&place.location);
                place.is_missing =
                    self.disk.lacks_files(path) || self.state_of(path) == FolderState::Superseded;
            }
            listed.push(LocalVolume {
                node_id: node_id.clone(),
                used_places,
                ..Default::default()
            });
        }
        listed
    }

    /// Uploads the read-only sources, and returns the prepared specs with those secrets.
    pub(super) fn specs_with_secrets(
        &mut self,
        preparation: &Preparation,
        checkout: &ShopCheckout,
    ) -> Vec<ServiceSpec> {
        let mut specs =
            Vec::from_iter(preparation.services.iter().filter_map(|service| service.spec.clone()));

        for upload in &preparation.files {
            let secret_name = if let Some(kept) = &upload.kept {
                kept.name.clone()
            } else {
                let files = checkout.files(&upload.source);
                let version = format!("{}-{}", upload.secret, files.0.len());
                self.secrets.insert(version.clone(), files);
                version
            };

            let file = FileTarget { name: upload.target.clone(), ..Default::default() };
            let target = Some(Target::File(file));
            let secret = SecretReference { secret_name, target, ..Default::default() };
            if let Some(spec) = specs.iter_mut().find(|spec| spec.name() == upload.service) {
                spec.container_mut().expect("a container").secrets.push(secret);
            }
        }
        specs
    }

    fn send_folder(
        &mut self,
        upload: &FolderUpload,
        checkout: &ShopCheckout,
    ) -> Result<(), String> {
        let wanted = checkout.files(&upload.source);

        if let Some(volume) = self.volumes.get_mut(&upload.volume) {
            volume.files.merge(&mut volume.record, &wanted).ok_or("a file is contested")?;
        } else if !self.store.bound_volumes.contains(&upload.volume) {
            let record = wanted.first_record();
            let filled = ModelVolume { record, files: wanted, ..Default::default() };
            self.volumes.insert(upload.volume.clone(), filled);
        }
        Ok(())
    }

    pub(super) fn roll_back(&mut self) -> Result<(), String> {
        let mut specs = self.store.previous_revision.clone();
        if specs.is_empty() {
            return Err("there is no earlier revision".to_owned());
        }

        let record = self.store.record();
        for spec in &mut specs {
            compile(spec, PROJECT, &record);
        }

        let wanted = Vec::from_iter(&specs);
        let snapshot = self.snapshot(&self.store.places);
        let facts = DataFacts::default();
        let plan = plan_data(&wanted, &[TOOL.to_owned()], &facts, &self.store.running(), &snapshot);
        harm::check(&plan.findings, &[]).map_err(|refusal| refusal.to_string())?;

        self.store.data = plan.record;
        let mut staying = BTreeSet::from_iter(specs.iter().map(|spec| spec.name().to_owned()));
        staying.insert(TOOL.to_owned());
        self.remove_services_except(&staying);
        self.roll_out(specs);
        Ok(())
    }

    fn roll_out(&mut self, specs: Vec<ServiceSpec>) {
        if specs != self.store.revision {
            self.store.previous_revision = mem::replace(&mut self.store.revision, specs.clone());
        }
        self.survive_power_cut();

        for spec in specs {
            self.write_service(spec);
            self.survive_power_cut();
        }
        self.start_waiting_tasks();

        let snapshot = self.snapshot(&self.store.places);
        self.store.data = review_data(&self.store.running(), &snapshot).record;
    }

    fn write_service(&mut self, spec: ServiceSpec) {
        let name = spec.name().to_owned();
        if self.containers.get(&name).is_some_and(|container| container.spec.task != spec.task) {
            self.end_container(&name);
        }

        let deployed_id = self.store.services.get(&name).map(|service| service.id.clone());
        let id = deployed_id.unwrap_or_else(|| self.take_service_id(&name));
        self.store.services.insert(name, StoredService { id, spec });
    }

    fn take_service_id(&mut self, service: &str) -> String {
        let reserved = self.store.data.next_service_id(service).map(str::to_owned);
        self.store.data.reserved_service_ids.remove(service);

        self.time += 1;
        reserved.unwrap_or_else(|| format!("{:0ID_CHARS$}", self.time))
    }

    /// Applies `stop` or `start` to each service.
    pub(super) fn edit_services(&mut self, edit: fn(&mut ServiceSpec)) {
        for name in Vec::from_iter(self.store.services.keys().cloned()) {
            let spec = &mut self.store.services.get_mut(&name).expect("it is deployed").spec;
            edit(spec);

            if spec.is_stopped() {
                self.end_container(&name);
            }
            self.survive_power_cut();
        }
        self.start_waiting_tasks();
    }

    /// A plain `down`, for which the profile of the tool is not active.
    pub(super) fn down(&mut self) {
        let deployed = Vec::from_iter(self.store.running().into_values());
        self.remove_project_except(&services_of_inactive_profiles(&deployed, &[TOOL.to_owned()]));
    }

    /// `down --volumes` with all profiles.
    pub(super) fn down_with_volumes(&mut self) {
        self.remove_project_except(&BTreeSet::new());

        self.volumes.retain(|name, _| name == EXTERNAL_VOLUME);
        self.store.bound_volumes.retain(|name| name == EXTERNAL_VOLUME);
        self.store.data.reserved_service_ids.clear();
        self.store.originals.clear();
        self.superseded = Default::default();
        self.store_remains();
    }

    fn remove_project_except(&mut self, staying: &BTreeSet<String>) {
        if staying.is_empty() {
            self.store_remains();
        }

        self.store.revision.clear();
        self.store.previous_revision.clear();
        self.remove_services_except(staying);
    }

    fn store_remains(&mut self) {
        let snapshot = self.snapshot(&self.store.places);
        self.store.data =
            record_after_removal(&self.store.running(), &snapshot).unwrap_or_default();
    }

    fn remove_services_except(&mut self, staying: &BTreeSet<String>) {
        let names = self.store.services.keys().filter(|name| !staying.contains(*name));

        for name in Vec::from_iter(names.cloned()) {
            self.store.services.remove(&name);
            self.containers.remove(&name);
            self.survive_power_cut();
        }
    }

    /// Saves the store with the mark that a restore gives its record.
    pub(super) fn back_up_store(&mut self) {
        let mut saved = self.store.clone();

        if saved.data != ProjectData::default() {
            saved.data.complete_until_unix_nanos.get_or_insert(self.time);
        }
        self.backup_of_store = saved;
    }

    /// Takes the store back in time. The leader then starts the tasks that this store names.
    pub(super) fn repair(&mut self) {
        self.store = self.backup_of_store.clone();
        self.containers.clear();
        self.start_waiting_tasks();
    }
}

/// Says where the new images have files.
fn facts_of_images() -> ProjectFacts {
    let of_web =
        ServiceFacts { filled_paths: vec![LIBRARY.target.to_owned()], ..Default::default() };
    ProjectFacts { services: [(WEB.to_owned(), of_web)].into(), ..Default::default() }
}
