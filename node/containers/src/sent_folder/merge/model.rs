//! Runs random sequences of edits, clones, writes, deployments and rollbacks over disks that are maps. The model knows
//! which files are really data, and judges only by the disk. `SWARM_MODEL_SEQUENCES` sets the number of sequences.

use std::{collections::BTreeMap, env, io, path::Path};

use bytes::Bytes;
use proptest::{
    prelude::*,
    sample::select,
    test_runner::{Config, RngSeed, TestCaseResult, TestRunner},
};
use protocol::swarm::{FolderListing, FolderRules, ListedEntry, SentFolderRecord};

use super::{FileAction, FoundEntry, Merge, MergeRequest, NodeFiles, as_path, rules::MergeRule};

const GITIGNORE: &str = "*.sqlite3*\n*.jpg\npg/*\ndist/\nlive/";

/// The files that only the user changes.
const SOURCE: [&str; 3] = ["app", "lib/util", "dist/bundle"];

/// The files of each database. They are readable only together. The first database is committed.
const DATABASES: [[&str; 2]; 4] = [
    ["shop.db", "shop.db-wal"],
    ["own.sqlite3", "own.sqlite3-wal"],
    ["pg/table", "pg/log"],
    LIVE_DATABASE,
];

/// The database that the first checkout lacks, so that tasks create it.
const LIVE_DATABASE: [&str; 2] = ["live/table", "live/log"];

/// An ignored file that only the first checkout has.
const PHOTO: &str = "cat.jpg";

/// Source that tasks rewrite.
const LOCK_FILE: &str = "lock";

/// A unique token for the content of each file.
#[derive(Clone, Default)]
struct ModelDisk(BTreeMap<&'static str, u32>);

impl ModelDisk {
    fn listing(&self) -> FolderListing {
        let entry = |(path, token): (&&str, &u32)| {
            ListedEntry::file(path.as_bytes(), &token.to_be_bytes(), 0)
        };
        FolderListing::new(self.0.iter().map(entry).collect())
    }

    fn copy_from(&mut self, other: &Self, path: &str) {
        self.0.remove(path);
        self.0.extend(other.0.get_key_value(path));
    }

    fn agrees_with(&self, other: &Self, path: &str) -> bool {
        self.0.get(path) == other.0.get(path)
    }
}

impl NodeFiles for ModelDisk {
    fn find(&self, path: &[u8]) -> io::Result<FoundEntry> {
        let token = self.0.get(&*String::from_utf8_lossy(path));
        let file = token.map(|token| ListedEntry::file(path, &token.to_be_bytes(), 0));
        Ok(file.map_or(FoundEntry::Absent, FoundEntry::Listed))
    }

    fn is_open_for_writing(&self, _: &[u8]) -> bool {
        false
    }

    fn has_file_directly_in(
        &self,
        folder: &[u8],
        counts: &dyn Fn(&Path) -> bool,
    ) -> io::Result<bool> {
        let mut files = self.0.keys().map(Path::new);
        Ok(files.any(|file| file.parent() == Some(as_path(folder)) && counts(file)))
    }

    fn may_have_journal_in(&self, folder: &[u8]) -> bool {
        let is_journal = |file: &Path| super::has_journal_ending(&super::to_bytes(file));
        self.has_file_directly_in(folder, &is_journal).expect("a map cannot fail")
    }

    fn paths_below(&self, _: &[u8]) -> io::Result<Vec<Bytes>> {
        Ok(Vec::new())
    }
}

/// How the volume has got its first content.
#[derive(Clone, Copy, Debug, PartialEq)]
enum ModelStart {
    Sent,
    Empty,
    Imported,
}

#[derive(Clone, Copy, Debug)]
enum ModelStep {
    Edit(&'static str),
    Delete(&'static str),
    /// The user copies a file from the node.
    Download(&'static str),
    FreshClone,
    TaskWrites(&'static str),
    Deploy,
    /// The node crashes after the first file of a merge.
    DeployAndCrash,
    Overwrite,
    RollBack,
}

fn any_step() -> impl Strategy<Value = ModelStep> {
    let written = [DATABASES.as_flattened(), &[LOCK_FILE]].concat();
    let all = [&written[..], &SOURCE].concat();

    prop_oneof![
        8 => select(all.clone()).prop_map(ModelStep::Edit),
        2 => select(all).prop_map(ModelStep::Delete),
        2 => select(written.clone()).prop_map(ModelStep::Download),
        1 => Just(ModelStep::FreshClone),
        5 => select(written).prop_map(ModelStep::TaskWrites),
        8 => Just(ModelStep::Deploy),
        2 => Just(ModelStep::DeployAndCrash),
        1 => Just(ModelStep::Overwrite),
        2 => Just(ModelStep::RollBack),
    ]
}

struct FolderModel<'r> {
    rules: &'r [MergeRule],
    local: ModelDisk,
    node: ModelDisk,
    record: SentFolderRecord,
    revisions: Vec<ModelDisk>,
    /// What tasks have written, and the user has not asked to replace.
    precious: ModelDisk,
    /// Whether the whole volume is data.
    is_data: bool,
    last_token: u32,
}

impl<'r> FolderModel<'r> {
    fn new(rules: &'r [MergeRule], start: ModelStart) -> Self {
        let databases = DATABASES.into_iter().filter(|files| *files != LIVE_DATABASE);
        let paths = SOURCE.into_iter().chain(databases.map(|[main, _]| main));
        let local =
            ModelDisk(paths.chain(["pg/log", "readme", PHOTO, LOCK_FILE]).zip(1..).collect());
        let node = if start == ModelStart::Sent { local.clone() } else { ModelDisk::default() };

        let ignore_files = [(String::new(), GITIGNORE.to_owned())].into();
        let record = SentFolderRecord {
            versions: Vec::from_iter((start != ModelStart::Imported).then(|| node.listing())),
            began_empty: start == ModelStart::Empty,
            rules: Some(FolderRules { ignore_files, ..Default::default() }),
            ..Default::default()
        };

        let mut precious = ModelDisk::default();
        precious.copy_from(&node, PHOTO);

        let is_data = start != ModelStart::Sent;
        Self {
            rules,
            revisions: vec![local.clone()],
            local,
            node,
            record,
            precious,
            is_data,
            last_token: 100,
        }
    }

    fn run(&mut self, step: ModelStep) -> TestCaseResult {
        self.last_token += 1;

        match step {
            ModelStep::Edit(path) => self.local.0.extend([(path, self.last_token)]),
            ModelStep::Delete(path) => self.local.0.retain(|other, _| *other != path),
            ModelStep::Download(path) => self.local.copy_from(&self.node, path),
            ModelStep::FreshClone => self.local.0.retain(|path, _| !is_ignored(path)),
            ModelStep::TaskWrites(path) => self.write_as_task(path),
            ModelStep::Deploy | ModelStep::DeployAndCrash => {
                return self.deploy(&self.local.clone(), step);
            }
            ModelStep::Overwrite => return self.overwrite(),
            ModelStep::RollBack => {
                let earlier = self.revisions[self.revisions.len().saturating_sub(2)].clone();
                return self.deploy(&earlier, step);
            }
        }
        Ok(())
    }

    /// A database creates its main file before its log, and PostgreSQL writes only to files that exist here.
    fn write_as_task(&mut self, path: &'static str) {
        if LIVE_DATABASE.contains(&path) {
            return self.write_live_database();
        }

        let database = DATABASES.iter().find(|files| files.contains(&path));
        let needed = database.map(|[main, _]| if main.starts_with("pg/") { path } else { main });
        if needed.is_some_and(|needed| !self.node.0.contains_key(needed)) {
            return;
        }

        self.node.0.insert(path, self.last_token);
        if database.is_some() {
            self.precious.copy_from(&self.node, path);
        }
    }

    /// Writes to all files that the database has, or creates its main file.
    fn write_live_database(&mut self) {
        let mut paths = Vec::from(LIVE_DATABASE);
        paths.retain(|path| self.node.0.contains_key(path));
        if paths.is_empty() {
            paths.push(LIVE_DATABASE[0]);
        }

        for path in paths {
            self.node.0.insert(path, self.last_token);
            self.precious.copy_from(&self.node, path);
        }
    }

    fn plan(&self, folder: &ModelDisk, overwrites: bool) -> Merge {
        let request = MergeRequest { record: &self.record, wanted: &folder.listing(), overwrites };
        Merge::plan_with(self.rules, request, &self.node).unwrap()
    }

    fn execute(&mut self, merge: &Merge, folder: &ModelDisk, steps_max: usize) {
        merge.record_start(&mut self.record);

        for (path, step) in merge.steps.iter().take(steps_max) {
            assert!(step.action != FileAction::SetMode);
            self.node.copy_from(folder, &String::from_utf8_lossy(path));
        }
        if merge.steps.len() <= steps_max {
            merge.record_end(&mut self.record);
        }
    }

    fn deploy(&mut self, folder: &ModelDisk, step: ModelStep) -> TestCaseResult {
        let before = self.node.clone();
        self.follow_remedies(folder)?;

        let merge = self.plan(folder, false);
        prop_assert!(merge.contested.is_empty(), "the remedy does not work");

        let crashes = matches!(step, ModelStep::DeployAndCrash);
        if merge.is_needed(&self.record) {
            self.execute(&merge, folder, if crashes { 1 } else { usize::MAX });
            self.revisions.push(folder.clone());
        }

        self.check_data(&before)?;
        if crashes { Ok(()) } else { self.check_source(folder, &merge) }
    }

    /// Declares each contested file as what it really is.
    fn follow_remedies(&mut self, folder: &ModelDisk) -> TestCaseResult {
        for path in self.plan(folder, false).contested {
            let name = String::from_utf8_lossy(&path).into_owned();
            let is_ambiguous = name == LOCK_FILE || name.starts_with("shop.db");
            prop_assert!(is_ambiguous && !self.is_data, "{} stops a deployment", name);

            let rules = self.record.rules.get_or_insert_default();
            if name == LOCK_FILE {
                prop_assert!(!self.node.agrees_with(folder, &name), "an equal file is contested");
                rules.source_paths.push(path);
            } else {
                rules.data_paths.push(path);
            }
        }
        Ok(())
    }

    /// DATA-9: no bytes of tasks are destroyed, and no database gets a file of another.
    fn check_data(&self, before: &ModelDisk) -> TestCaseResult {
        prop_assert!(!self.is_data || self.node.0 == before.0, "a folder with data has changed");

        for path in self.precious.0.keys() {
            prop_assert!(self.node.agrees_with(&self.precious, path), "{} is lost", path);

            let mut of_database = DATABASES.iter().filter(|files| files.contains(path)).flatten();
            prop_assert!(
                of_database.all(|file| self.node.agrees_with(before, file)),
                "{} is malformed",
                path
            );
        }
        Ok(())
    }

    /// DATA-10: every change of source has arrived, or is named.
    fn check_source(&self, folder: &ModelDisk, merge: &Merge) -> TestCaseResult {
        for path in SOURCE.into_iter().filter(|path| !self.node.agrees_with(folder, path)) {
            let named = if self.is_data { &merge.withheld } else { &merge.missing };
            prop_assert!(named.contains(path.as_bytes()), "{} has not arrived", path);
        }
        Ok(())
    }

    /// Overwrites the folder. The user gives up all data that is not declared.
    fn overwrite(&mut self) -> TestCaseResult {
        let before = self.node.clone();
        let folder = self.local.clone();
        let merge = self.plan(&folder, true);
        prop_assert!(
            merge.contested.is_empty() && merge.withheld.is_empty(),
            "--overwrite does not work"
        );

        self.execute(&merge, &folder, usize::MAX);
        self.record.began_empty = false;
        self.is_data = false;

        for path in self.precious.0.keys().filter(|path| !self.node.agrees_with(&before, path)) {
            prop_assert!(merge.steps[path.as_bytes()].saves_old, "{} is not set aside", path);
        }

        let declared = &self.record.rules.get_or_insert_default().data_paths;
        self.precious
            .0
            .retain(|path, _| declared.iter().any(|data| path.as_bytes().starts_with(data)));
        self.check_data(&before)
    }
}

fn is_ignored(path: &str) -> bool {
    path == PHOTO || ["own.", "pg/", "dist/", "live/"].iter().any(|start| path.starts_with(start))
}

/// Returns a failing sequence, if the seeded search finds one.
fn search(rules: &[MergeRule], config: Config) -> Result<(), String> {
    let start = select(
        [[ModelStart::Sent; 4].as_slice(), &[ModelStart::Empty, ModelStart::Imported]].concat(),
    );
    let sequences = (start, proptest::collection::vec(any_step(), 30));

    let config = Config { rng_seed: RngSeed::Fixed(79), failure_persistence: None, ..config };
    let outcome = TestRunner::new(config).run(&sequences, |(start, steps)| {
        let mut model = FolderModel::new(rules, start);
        steps.into_iter().try_for_each(|step| model.run(step))
    });
    outcome.map_err(|failure| format!("{failure:?}"))
}

#[test]
fn no_sequence_loses_data_or_keeps_old_code() {
    let cases = env::var("SWARM_MODEL_SEQUENCES").map_or(300, |text| text.parse().unwrap());

    assert_eq!(search(&MergeRule::ALL, Config::with_cases(cases)), Ok(()));
}

#[test]
fn file_of_an_interrupted_merge_protects_its_folder_once_a_task_has_written_it() {
    use ModelStep::{Delete, Deploy, DeployAndCrash, Edit, TaskWrites};

    let mut model = FolderModel::new(&MergeRule::ALL, ModelStart::Empty);
    let interrupted =
        [Delete("pg/log"), ModelStep::Overwrite, Edit("pg/log"), Edit("pg/table"), DeployAndCrash];

    for step in interrupted.into_iter().chain([TaskWrites("pg/log"), Deploy, Deploy]) {
        model.run(step).unwrap();
    }
}

#[test]
fn file_that_an_interrupted_merge_has_not_written_stays_out_of_a_new_database() {
    use ModelStep::{Deploy, DeployAndCrash, Edit, TaskWrites};

    let mut model = FolderModel::new(&MergeRule::ALL, ModelStart::Sent);

    for step in [Edit("app"), Edit("live/log"), DeployAndCrash, TaskWrites("live/table"), Deploy] {
        model.run(step).unwrap();
    }
}

#[test]
fn model_fails_without_any_one_rule() {
    for disabled in MergeRule::ALL {
        let rules = Vec::from_iter(MergeRule::ALL.into_iter().filter(|rule| *rule != disabled));
        let config = Config { max_shrink_iters: 0, ..Config::with_cases(2_000) };

        assert!(search(&rules, config).is_err(), "{disabled:?}");
    }
}
