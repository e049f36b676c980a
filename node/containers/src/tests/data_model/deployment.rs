//! `up` and `create` on the modelled cluster, in the steps that `swarmctl` and the leader take.

use std::{collections::BTreeMap, path::Path};

use project_plan::data::plan_data;
use project_plan::{
    DeployedProject,
    deployment::{NodeQuestions, PreparedDeployment, prepare},
};
use protocol::{
    finding::Finding,
    harm,
    swarm::{CreateVerb, DataFacts, FolderUpload, Preparation},
    wire::{self, TaskState, node_status::State},
};

use super::{
    DisabledRule,
    cluster::{MANAGER, ModelCluster, ModelService, ModelTask, ModelVolume, WORKER},
    project::{Checkout, ComposeFile, PROJECT, Selection},
};

/// What `swarmctl up` is asked for.
pub(super) struct UpCommand<'c> {
    pub(super) file: ComposeFile,
    /// `None` for the checkout of the manager.
    pub(super) remote: Option<Checkout<'c>>,
    pub(super) selection: Selection,
    /// Whether the command is `create`, which starts nothing.
    pub(super) only_creates: bool,
    pub(super) leaves_data: bool,
}

impl ModelCluster {
    /// Deploys the project, and starts the new tasks. Returns the findings, or the refusal.
    pub(super) fn up(&mut self, command: &UpCommand<'_>) -> Result<Vec<Finding>, String> {
        self.time += 1;
        let disk = self.disk.clone();
        let folder = self.project_folder.clone();
        let local = Checkout { disk: &disk, folder: &folder, node_id: MANAGER };
        let checkout = command.remote.as_ref().unwrap_or(&local);

        let PreparedDeployment {
            preparation, record: places, moved_folders, replaced_paths, ..
        } = self.prepare(checkout, command);
        if let Some(refusal) = preparation.refusal {
            return Err(refusal.reason);
        }

        let protects = Some(command.file.is_protected);
        let mut facts = DataFacts { protects, moved_folders, replaced_paths, ..Default::default() };
        let specs =
            Vec::from_iter(preparation.services.iter().filter_map(|service| service.spec.as_ref()));
        if command.leaves_data {
            facts.leaving_services.extend(specs.iter().map(|spec| spec.name().to_owned()));
        }

        let mut staying = preparation.kept_services.clone();
        staying.extend(command.selection.left_out().map(str::to_owned));

        let plan = plan_data(&specs, &staying, &facts, &self.running(), &self.snapshot(&places));
        if self.disabled != Some(DisabledRule::Refusals) {
            harm::check(&plan.findings, &[]).map_err(|refusal| refusal.to_string())?;
        }

        let volumes = self.with_sent_folders(&preparation.folders, checkout)?;
        let findings = [preparation.findings.clone(), plan.findings].concat();

        self.volumes = volumes;
        self.places = places;
        self.record = plan.record;
        self.roll_out(preparation, &staying);
        Ok(findings)
    }

    /// Does what `swarmctl` and the leader do before the plan of the data.
    fn prepare(&mut self, checkout: &Checkout<'_>, command: &UpCommand<'_>) -> PreparedDeployment {
        let mut request = checkout.request(command.file, command.selection, &self.places);
        request.create = command.only_creates.then(CreateVerb::default);
        request.ticket.get_or_insert_default().unix_nanos =
            i64::try_from(self.time * 1_000_000).unwrap();

        let questions = NodeQuestions::of(&request, &self.places);
        request.answers.get_or_insert_default().folder_states = self.folder_states(questions);

        prepare(request, &self.deployed_project())
    }

    fn folder_states(&mut self, questions: NodeQuestions) -> BTreeMap<String, i32> {
        if self.disabled == Some(DisabledRule::ReportsOfNodes) {
            return BTreeMap::new();
        }

        let paths = questions.folders.into_values().flatten();
        paths.map(|path| (path.clone(), self.report_on(Path::new(&path)).into())).collect()
    }

    /// Returns the volumes as they are once they have got the files of a checkout.
    fn with_sent_folders(
        &self,
        uploads: &[FolderUpload],
        checkout: &Checkout<'_>,
    ) -> Result<BTreeMap<String, ModelVolume>, String> {
        let mut volumes = self.volumes.clone();

        for upload in uploads {
            let wanted = checkout.disk.files(Path::new(&upload.source));
            let filled = ModelVolume {
                record: wanted.first_record(),
                files: wanted.clone(),
                ..Default::default()
            };
            let volume = volumes.entry(upload.volume.clone()).or_insert(filled);

            if self.disabled == Some(DisabledRule::Merge) {
                volume.files.0.extend(wanted.0);
            } else {
                volume.files.merge(&mut volume.record, &wanted).ok_or("a file is contested")?;
            }
        }
        Ok(volumes)
    }

    /// Writes the prepared services, and removes all others that are not `staying`.
    fn roll_out(&mut self, preparation: Preparation, staying: &[String]) {
        let mut before = std::mem::take(&mut self.services);
        self.services.extend(before.extract_if(.., |name, _| staying.contains(name)));

        for mut spec in preparation.services.into_iter().filter_map(|service| service.spec) {
            let name = spec.name().to_owned();
            for file in preparation.files.iter().filter(|file| file.service == name) {
                let secret = wire::SecretReference {
                    secret_name: file.secret.clone(),
                    ..Default::default()
                };
                spec.container_mut().expect("a container").secrets.push(secret);
            }

            let is_permitted = spec.fresh_start().is_some();
            let is_kept = |old: &ModelTask| {
                let needs_permission = is_permitted && old.start.is_none();
                old.spec.task == spec.task && !needs_permission && !spec.is_stopped()
            };

            let task = before.remove(&name).and_then(|old| old.task).filter(is_kept);
            self.services.insert(name, ModelService { spec, task });
        }
        self.start_waiting_tasks();
    }

    fn deployed_project(&self) -> DeployedProject {
        let mut tasks = Vec::new();
        for (name, service) in &self.services {
            let Some(task) = &service.task else { continue };

            let state =
                if task.start.is_some() { TaskState::Running } else { TaskState::Preparing };
            tasks.push(wire::Task {
                service_id: name.clone(),
                slot: 1,
                node_id: task.node_id.clone(),
                spec: task.spec.task.clone(),
                desired_state: TaskState::Running.into(),
                status: Some(wire::TaskStatus { state: state.into(), ..Default::default() }),
                ..Default::default()
            });
        }

        let volume_nodes = self.volume_nodes().into_iter();
        let bound_nodes = volume_nodes.map(|(volume, node_id)| (volume, [node_id].into()));

        DeployedProject {
            bound_nodes: bound_nodes.collect(),
            name: PROJECT.to_owned(),
            places: self.places.clone(),
            id_prefix: self.time.to_string(),
            services: self.running().into_values().collect(),
            tasks,
            nodes: vec![node(MANAGER), node(WORKER)],
            ..Default::default()
        }
    }
}

pub(super) fn node(id: &str) -> wire::Node {
    let docker = wire::PluginDescription { r#type: "Runtime".into(), name: "docker".into() };
    let engine = wire::EngineDescription {
        engine_version: "26.0.0".into(),
        plugins: vec![docker],
        ..Default::default()
    };
    let mut description = wire::NodeDescription { engine: Some(engine), ..Default::default() };
    description.set_own_version();

    wire::Node {
        id: id.to_owned(),
        spec: Some(wire::NodeSpec::default()),
        description: Some(description),
        status: Some(wire::NodeStatus { state: State::Ready.into(), ..Default::default() }),
        ..Default::default()
    }
}
