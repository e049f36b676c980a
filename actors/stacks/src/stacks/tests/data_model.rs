//! Runs random sequences of edits, deployments, rollbacks and removals through the real plan and store, over a disk that
//! is a map. The model judges by what a database finds at its path, and never reads the record.
//! `SWARM_MODEL_SEQUENCES` sets the number of sequences.

use std::{collections::BTreeMap, env, path::Path};

use proptest::{
    sample::select,
    test_runner::{Config, RngSeed, TestCaseResult, TestRunner},
};
use protocol::{
    compose_project::keep_image_volumes,
    facts::labels::COMPOSE_LABEL,
    finding::{Finding, FindingCode},
    image_volume::VolumeOwner,
    swarm::{DataFacts, ImagePaths, ProjectFacts, ReportedImage, ServiceImages, VolumeBinding},
    wire::mount::Type,
};

use super::*;
use crate::{control::logic::service, stacks::logic::submit::forget};

/// The path at which the compose file mounts the storage.
const MOUNTED_PATH: &str = "/db/data";

/// The images, each with the volume that it declares and keeps its data in.
const IMAGES: [(&str, &str); 3] =
    [("db:17", MOUNTED_PATH), ("db:18", "/db"), ("db:19", "/db/data/19")];

const SERVICES: [&str; 2] = ["a_db", "a_postgres"];

#[derive(Clone, Copy, Debug, PartialEq)]
enum ModelStorage {
    Volume(&'static str),
    ProjectFolder,
    OfImage,
}

/// What the compose file says.
#[derive(Clone, Copy, Debug, PartialEq)]
struct ModelFile {
    service: &'static str,
    image: &'static str,
    storage: ModelStorage,
}

#[derive(Clone, Copy, Debug)]
enum DataStep {
    Rename(&'static str),
    UseImage(&'static str),
    Store(ModelStorage),
    Up,
    /// Only the node knows what the image declares.
    UpFromLaptop,
    MoveFolderAndUp,
    RollBack,
    Down,
}

/// A part of the mechanism that a test turns off.
#[derive(Clone, Copy, Debug, PartialEq)]
enum DisabledPart {
    RecordAfterDown,
    Moves,
    Refusals,
    ReportsOfImages,
}

fn any_step() -> impl Strategy<Value = DataStep> {
    use ModelStorage::{OfImage, ProjectFolder, Volume};
    let storages = vec![Volume("a_one"), Volume("a_two"), ProjectFolder, OfImage];

    prop_oneof![
        1 => select(SERVICES.to_vec()).prop_map(DataStep::Rename),
        2 => select(IMAGES.to_vec()).prop_map(|(image, _)| DataStep::UseImage(image)),
        3 => select(storages).prop_map(DataStep::Store),
        3 => Just(DataStep::Up),
        2 => Just(DataStep::UpFromLaptop),
        1 => Just(DataStep::MoveFolderAndUp),
        2 => Just(DataStep::RollBack),
        2 => Just(DataStep::Down),
    ]
}

fn data_path(image: &str) -> &'static str {
    BTreeMap::from(IMAGES)[image]
}

struct DataModel {
    rig: StackRig,
    disabled: Option<DisabledPart>,
    is_protected: bool,
    file: ModelFile,
    /// The file of the last command, if that was `up`.
    deployed: Option<ModelFile>,
    folder_number: u32,
    /// The volume or folder that has the newest rows.
    rows: Option<String>,
}

impl DataModel {
    fn folder(&self) -> String {
        format!("/srv/{}", self.folder_number)
    }

    fn run(&mut self, step: DataStep) -> TestCaseResult {
        let paths = vec![data_path(self.file.image).to_owned()];
        let images = [(self.file.service.to_owned(), ImagePaths { paths })].into();

        match step {
            DataStep::Rename(service) => self.file.service = service,
            DataStep::UseImage(image) => self.file.image = image,
            DataStep::Store(storage) => self.file.storage = storage,
            DataStep::Up => self.up(DataFacts { images, ..Default::default() })?,
            DataStep::UpFromLaptop => self.up(DataFacts::default())?,
            DataStep::MoveFolderAndUp => {
                let moved_folders = self.move_folder();
                self.up(DataFacts { images, moved_folders, ..Default::default() })?;
            }
            DataStep::RollBack => self.roll_back()?,
            DataStep::Down => self.down(),
        }
        Ok(())
    }

    fn move_folder(&mut self) -> BTreeMap<String, String> {
        let old = self.folder();
        self.folder_number += 1;
        self.rows = self.rows.take().map(|place| place.replace(&old, &self.folder()));

        let is_reported = self.disabled != Some(DisabledPart::Moves);
        is_reported.then(|| (old, self.folder())).into_iter().collect()
    }

    fn spec(&self) -> wire::ServiceSpec {
        let mut spec = web_spec(self.file.image);
        let annotations = spec.annotations.as_mut().unwrap();
        annotations.name = self.file.service.into();
        annotations.labels.insert(COMPOSE_LABEL.into(), "true".into());
        keep_image_volumes(&mut spec);

        let (kind, source) = match self.file.storage {
            ModelStorage::Volume(name) => (Type::Volume, name.to_owned()),
            ModelStorage::ProjectFolder => (Type::Bind, format!("{}/pg", self.folder())),
            ModelStorage::OfImage => return spec,
        };
        let mount = wire::Mount {
            r#type: kind.into(),
            source,
            target: MOUNTED_PATH.into(),
            ..Default::default()
        };
        spec.container_mut().unwrap().mounts.push(mount);
        spec
    }

    fn prepare(&mut self, facts: &DataFacts) -> Result<Submission, Error> {
        let mut request = self.rig.request(CONTAINER);
        request.services[0].spec = Some(self.spec());
        request.prune = true;
        request.facts =
            Some(ProjectFacts { data: Some(facts.clone().into()), ..Default::default() });

        let mut prepared = prepared_as(&request, ProjectRecord::default());
        prepared.moved_folders.clone_from(&facts.moved_folders);
        self.rig.plan_project(request, prepared, &admin())
    }

    fn up(&mut self, mut facts: DataFacts) -> TestCaseResult {
        facts.protects = Some(self.is_protected);
        if self.disabled == Some(DisabledPart::Refusals) {
            facts.leaving_services.push(self.file.service.to_owned());
        }

        let has_stopped = self.prepare(&facts).is_err();
        if has_stopped {
            facts.leaving_services.push(self.file.service.to_owned());
        }

        let rows = self.rows.clone();
        let submission = self.prepare(&facts).expect("--leave-data works");
        let findings = self.roll_out(submission)?;

        let is_unchanged = self.deployed.replace(self.file) == Some(self.file);
        prop_assert!(
            !is_unchanged || (!has_stopped && findings.is_empty() && rows == self.rows),
            "a false alarm: {:?}",
            findings
        );

        let could_know = !facts.images.is_empty() && rows.is_some();
        prop_assert!(
            !could_know || has_stopped || rows == self.rows,
            "a deployment has lost the rows without a refusal"
        );
        Ok(())
    }

    fn roll_back(&mut self) -> TestCaseResult {
        let request = RollbackStackRequest {
            name: STACK.into(),
            ticket: Some(self.rig.ticket()),
            leaving_services: SERVICES.map(str::to_owned).into(),
            ..Default::default()
        };
        let Ok(submission) = Submission::rollback(&self.rig.view, request, admin(), NOW) else {
            return Ok(());
        };

        self.deployed = None;
        self.roll_out(submission).map(drop)
    }

    fn down(&mut self) {
        let ids = Vec::from_iter(self.rig.view.services().map(|service| service.id.clone()));
        self.deployed = None;

        self.rig.write(|tx, _| forget(tx, STACK)).unwrap();
        for id in ids {
            self.rig.write(|tx, _| service::remove(tx, id.as_str())).unwrap();
        }
        if self.disabled == Some(DisabledPart::RecordAfterDown) {
            self.rig.write(|tx, _| tx.put_project_data(STACK, None)).unwrap();
        }
    }

    /// Checks DATA-7: the database finds its rows, or a finding names their place. Returns the findings about data.
    fn roll_out(&mut self, submission: Submission) -> Result<Vec<Finding>, TestCaseError> {
        let mut findings = submission.outline().findings;
        self.rig.write(|tx, _| submission.commit(tx)).unwrap();

        let now = PlanTime { wall: NOW, instant: tokio::time::Instant::now().into_std() };
        while let Some(write) = Rollouts::default().decide(&self.rig.view, STACK, now) {
            self.rig.write(|tx, random| write.apply(tx, STACK, NOW, random)).unwrap();
            self.start_task();
        }

        let stack = self.rig.view.state::<Stack>(STACK).unwrap();
        if stack.revisions[0].id == stack.ticket.unwrap().id {
            findings.extend(stack.findings);
        }
        findings.retain(|finding| finding.code == FindingCode::DataLeftBehind.name());

        let place = self.start_task().expect("the service exists");
        prop_assert!(
            !place.starts_with('/') || Path::new(&place).starts_with(self.folder()),
            "{} is gone",
            place
        );

        if let Some(old) = self.rows.replace(place.clone()).filter(|old| *old != place) {
            let is_named = findings.iter().any(|finding| finding.message.contains(&old));
            prop_assert!(is_named, "the rows in {} are left for {} without a word", old, place);
        }
        Ok(findings)
    }

    /// Does what a node and the binder do for a new task. Returns the place in which it keeps its rows.
    fn start_task(&mut self) -> Option<String> {
        let service = self.rig.view.services().next()?.clone();
        let container = service.spec.container()?;
        let path = data_path(&container.image);

        let of_image = || VolumeOwner::new(service.name(), 1, service.id.as_str()).volume_at(path);
        let mounted = container.mounts.iter().find(|mount| mount.target == path);
        let place = mounted.map_or_else(of_image, |mount| mount.source.clone());

        let report = ReportedImage {
            name: container.image.clone(),
            paths: vec![path.into()],
            task_index: 0,
        };
        if self.disabled != Some(DisabledPart::ReportsOfImages) {
            self.rig
                .write(|tx, _| {
                    tx.put_state(
                        service.id.as_str(),
                        &ServiceImages { images: vec![report], ..Default::default() },
                    )
                })
                .unwrap();
        }

        let sources = container.mounts.iter().map(|mount| &mount.source).chain([&place]);
        for volume in sources.filter(|source| !source.starts_with('/')) {
            let binding = VolumeBinding { node_id: "node".into(), ..Default::default() };
            self.rig.write(|tx, _| tx.put_state(&format!("{volume}/"), &binding)).unwrap();
        }
        Some(place)
    }
}

/// Returns a failing sequence, if the seeded search finds one.
fn search(disabled: Option<DisabledPart>, config: Config) -> Result<(), String> {
    let sequences = (any::<bool>(), proptest::collection::vec(any_step(), 1..60));
    let config = Config { rng_seed: RngSeed::Fixed(79), failure_persistence: None, ..config };

    let outcome = TestRunner::new(config).run(&sequences, |(is_protected, steps)| {
        let file = ModelFile {
            service: SERVICES[0],
            image: IMAGES[0].0,
            storage: ModelStorage::ProjectFolder,
        };
        let mut model = DataModel {
            rig: StackRig::new(),
            disabled,
            is_protected,
            file,
            deployed: None,
            folder_number: 0,
            rows: None,
        };

        steps.into_iter().try_for_each(|step| model.run(step))
    });
    outcome.map_err(|failure| format!("{failure:?}"))
}

#[test]
fn no_sequence_leaves_data_without_a_word() {
    let cases = env::var("SWARM_MODEL_SEQUENCES").map_or(200, |text| text.parse().unwrap());

    assert_eq!(search(None, Config::with_cases(cases)), Ok(()));
}

#[test]
fn volume_of_an_image_outlasts_down() {
    let file =
        ModelFile { service: SERVICES[0], image: IMAGES[0].0, storage: ModelStorage::OfImage };
    let mut model = DataModel {
        rig: StackRig::new(),
        disabled: None,
        is_protected: true,
        file,
        deployed: None,
        folder_number: 0,
        rows: None,
    };
    model.run(DataStep::Up).unwrap();
    let first_place = model.rows.clone();

    for step in [DataStep::Down, DataStep::Down, DataStep::UpFromLaptop] {
        model.run(step).unwrap();
    }

    assert_eq!(model.rows, first_place);
}

#[test]
fn model_fails_without_any_one_part() {
    use DisabledPart::{Moves, RecordAfterDown, Refusals, ReportsOfImages};

    for disabled in [RecordAfterDown, Moves, Refusals, ReportsOfImages] {
        let config = Config { max_shrink_iters: 0, ..Config::with_cases(500) };
        assert!(search(Some(disabled), config).is_err(), "{disabled:?}");
    }
}
