//! Takes the steps of a sequence as a user would, and judges each by what the containers then read. It never looks at a
//! record, a spec or the name of a place.

use std::{fmt::Debug, path::PathBuf};

use protocol::wire::ServiceSpec;

use super::{
    super::{
        cluster::{ModelVolume, WORKER},
        project::{ContainerPath, DATABASE, ROWS},
    },
    backups::{ModelBackup, RestoreEnd},
    checkout::Origin,
    containers::Reading,
    deployments::UpCommand,
    files::{
        CODE, EXTERNAL_VOLUME, LIBRARY, LOG, MEDIA, OWN_FILE, RowStorage, SIDECAR, ShopFile, TOOL,
        WEB,
    },
    runs::RUN,
    steps::{PlannedStep, Step},
    world::World,
};

/// A file that only runs write.
const SCRATCH: ContainerPath = ContainerPath { file: "scratch", ..LIBRARY };

/// The rows that the external volume has before the first deployment.
const FIRST_TOKEN: u32 = 0;

/// Fails with what is wrong.
type Verdict = Result<(), String>;

/// What the user has done so far, as far as it changes what they can expect.
#[derive(Default)]
struct History {
    last_up: Option<UpCommand>,
    /// After a move, a repair or a changed link, a command may have a reason to stop.
    excuses_refusals: bool,
    is_down: bool,
    /// Whether the source of `web` was first sent from another machine, so that every checkout updates it.
    is_source_sent: bool,
    /// Whether the rows have moved away from the project folder.
    has_moved_rows: bool,
    /// Whether the project was deployed through its link since the last repair.
    has_deployed_link: bool,
}

pub(super) struct Oracle {
    world: World,
    file: ShopFile,
    history: History,
    /// What the database must find; `None` after the user has deleted its data.
    expected: Option<Reading>,
    /// What it must find outside its mounts; `None` if it may have a new container.
    own_file: Option<u32>,
    backup: Option<(ModelBackup, Reading)>,
    token: u32,
}

impl Oracle {
    pub(super) fn new(file: ShopFile) -> Self {
        let mut world = World::default();
        let mut expected = Reading { rows: None, log: None };

        if file.rows == RowStorage::Link {
            let target = PathBuf::from("/mnt/live");
            world.disk.create_folder(&target);
            world.link_target = Some(target);
        } else if file.rows == RowStorage::ExternalVolume {
            let mut volume = ModelVolume { node_id: WORKER.to_owned(), ..Default::default() };
            volume.files.0.insert(ROWS.file.to_owned(), FIRST_TOKEN);
            world.volumes.insert(EXTERNAL_VOLUME.to_owned(), volume);
            expected.rows = Some(FIRST_TOKEN);
        }

        let history = History::default();
        let expected = Some(expected);
        Self { world, file, history, expected, own_file: None, backup: None, token: FIRST_TOKEN }
    }

    /// Says where each container has its files, for the report of a failure.
    pub(super) fn describe_world(&self) -> String {
        let lines = self.world.containers.iter().map(|(name, container)| {
            let state = if container.is_running { "runs" } else { "has ended" };
            format!("{name} {state} on {}: {:?}", container.node_id, container.places)
        });
        Vec::from_iter(lines).join("\n")
    }

    pub(super) fn take(&mut self, planned: PlannedStep) -> Verdict {
        self.token += 1;
        let before = self.expected;
        if may_replace_container(planned.step) {
            self.own_file = None;
        }

        self.world.effects_before_cut = planned.power_cut;
        self.perform(planned.step)?;
        self.world.containers.remove(RUN);

        // Until `up` is repeated, a repaired leader starts tasks where its outdated record has them.
        let after_cut = self.world.reading_after_cut.take();
        let is_judged = after_cut.is_some() && before.is_some() && planned.step != Step::Repair;
        if is_judged && after_cut != self.expected {
            check("after the power cut, the database", after_cut, before)?;
        }

        check("the scratch file of a run, in web,", self.world.read(SCRATCH), None)?;
        self.check_database()
    }

    fn perform(&mut self, step: Step) -> Verdict {
        let is_serving = self.world.is_running(DATABASE) && self.world.is_running(WEB);
        if needs_running_services(step) && !is_serving {
            return Ok(());
        }

        match step {
            Step::EditSource => self.world.source = self.token,
            Step::BuildImage => self.file.web_version = self.token,
            Step::ToggleDeclaration => self.toggle_declaration(),
            Step::AddSidecar => self.file.has_sidecar = true,
            Step::Up { from, with_tool } => {
                self.up(UpCommand { file: self.file, origin: from, with_tool })?;
            }
            Step::Rollback => drop(self.world.roll_back()),
            Step::Stop => self.world.edit_services(ServiceSpec::stop),
            Step::Start => self.world.edit_services(ServiceSpec::start),
            Step::Restart { in_crash_loop } => self.restart(in_crash_loop),
            Step::Down => self.down()?,
            Step::DownWithVolumes => self.down_with_volumes(),
            Step::RunDatabase => self.run_database()?,
            Step::RunWeb => self.run_web()?,
            Step::RunInClone => self.run_in_clone(),
            Step::RunWithVolume => self.run_with_volume()?,
            Step::Backup => self.back_up()?,
            Step::Restore => self.restore()?,
            Step::BackUpManagers => self.world.back_up_store(),
            Step::Repair => self.repair(),
            Step::MoveAway => self.move_away(),
            Step::MoveBack => self.move_back()?,
            Step::RepointLink => self.repoint_link(),
        }
        Ok(())
    }

    /// A running database finds what it has last written, and so does its sidecar. It then writes new tokens.
    fn check_database(&mut self) -> Verdict {
        let Some(reading) = self.world.reading_of(DATABASE) else { return Ok(()) };

        if let Some(expected) = self.expected {
            check("the database", reading, expected)?;
        }
        if let Some(of_sidecar) = self.world.reading_of(SIDECAR) {
            check("the sidecar", of_sidecar, reading)?;
        }
        if self.own_file.is_some() {
            check("the own file of the database", self.world.read(OWN_FILE), self.own_file)?;
        }

        // Each write has a token of its own, which no step has used.
        self.token += 1;
        for path in [ROWS, LOG, OWN_FILE] {
            self.world.write(path, self.token);
        }
        self.expected = Some(Reading { rows: Some(self.token), log: Some(self.token) });
        self.own_file = Some(self.token);
        Ok(())
    }

    /// Returns what a command has given; `None` if it was refused. Fails if that refusal is needless.
    fn accept<T>(&self, outcome: Result<T, String>) -> Result<Option<T>, String> {
        match outcome {
            Ok(result) => Ok(Some(result)),
            Err(_) if self.history.excuses_refusals => Ok(None),
            Err(refusal) => Err(format!("a healthy project is refused: {refusal}")),
        }
    }

    fn toggle_declaration(&mut self) {
        if self.file.rows == RowStorage::OfImage {
            self.file.rows = RowStorage::Anonymous;
        } else if self.file.rows == RowStorage::Anonymous {
            self.file.rows = RowStorage::OfImage;
        }
    }

    fn up(&mut self, command: UpCommand) -> Verdict {
        let media = self.world.read(MEDIA);
        let outcome = self.world.up(command);
        if self.accept(outcome)?.is_none() {
            return Ok(());
        }

        if !self.history.excuses_refusals && !self.world.is_running(DATABASE) {
            return Err("up has succeeded, but the database waits".to_owned());
        }
        if self.world.is_running(WEB) && media.is_some() {
            check("the media of web", self.world.read(MEDIA), media)?;
        }
        if self.world.is_running(WEB) && self.history.is_down {
            let library = Some(command.file.web_version);
            check("the library of a new web", self.world.read(LIBRARY), library)?;
        }

        if self.history.last_up.is_none() {
            self.history.is_source_sent = command.origin != Origin::Manager;
        }
        self.history.has_deployed_link |=
            command.origin == Origin::Manager && self.uses_project_folder();
        self.history.last_up = Some(command);
        self.history.is_down = false;
        Ok(())
    }

    /// Whether the project folder on the manager has the newest rows.
    fn uses_project_folder(&self) -> bool {
        let newest = self.expected.and_then(|expected| expected.rows);
        newest.is_some() && self.world.rows_in_project_folder() == newest
    }

    fn restart(&mut self, in_crash_loop: bool) {
        if let Some(container) = self.world.containers.get_mut(DATABASE) {
            container.is_crashing = in_crash_loop;
        }
        self.world.restart();
        self.world.survive_power_cut();
    }

    fn down(&mut self) -> Verdict {
        let had_tool = self.world.is_running(TOOL);
        self.world.down();
        self.history.is_down = true;

        if had_tool && !self.world.is_running(TOOL) {
            return Err("down has removed the service of an inactive profile".to_owned());
        }
        Ok(())
    }

    fn down_with_volumes(&mut self) {
        self.world.down_with_volumes();

        self.expected = None;
        self.history.is_down = true;
        self.history.is_source_sent = false;
        self.history.has_moved_rows = false;
    }

    /// Starts a run in the checkout of the last deployment. Returns whether it runs.
    fn run_in_last_checkout(&mut self, service: &str) -> Result<bool, String> {
        let Some(last) = self.history.last_up else { return Ok(false) };

        let outcome = self.world.run(service, UpCommand { file: self.file, ..last });
        Ok(self.accept(outcome)?.is_some())
    }

    /// A run sees the live data, but has anonymous volumes of its own.
    fn run_database(&mut self) -> Verdict {
        let Some(mut expected) = self.expected else { return Ok(()) };
        if !self.run_in_last_checkout(DATABASE)? {
            return Ok(());
        }

        if self.file.rows.is_anonymous() {
            expected.rows = None;
        }
        check("a run of the database", self.world.reading_of(RUN), Some(expected))
    }

    fn run_web(&mut self) -> Verdict {
        if !self.run_in_last_checkout(WEB)? {
            return Ok(());
        }

        self.world.write(in_run(SCRATCH), self.token);
        if self.history.is_source_sent {
            check("the source in a run", self.world.read(in_run(CODE)), Some(self.world.source))?;
        }
        Ok(())
    }

    /// The tests write to the folders of their clone. The database must not notice that.
    fn run_in_clone(&mut self) {
        let Some(last) = self.history.last_up.filter(|last| last.origin == Origin::Manager) else {
            return;
        };
        let command = UpCommand { origin: Origin::ScratchClone, ..last };
        if self.world.run(DATABASE, command).is_err() {
            return;
        }

        if self.file.rows.is_folder() {
            self.world.write(in_run(ROWS), self.token);
        }
        if self.file.has_log_folder {
            self.world.write(in_run(LOG), self.token);
        }
    }

    fn run_with_volume(&mut self) -> Verdict {
        let Some(volume) = self.file.rows.named_volume() else { return Ok(()) };
        if self.world.run_with_volume(volume).is_err() {
            return Ok(());
        }

        check("a run with the volume", self.world.read(in_run(ROWS)), self.world.read(ROWS))
    }

    fn back_up(&mut self) -> Verdict {
        let outcome = self.world.back_up();

        if let Some(backup) = self.accept(outcome)? {
            self.backup = self.expected.map(|saved| (backup, saved));
        }
        Ok(())
    }

    /// The user repeats a restore that a power cut has interrupted.
    fn restore(&mut self) -> Verdict {
        let Some((backup, saved)) = self.backup.clone() else { return Ok(()) };

        let outcome = self.world.restore(&backup);
        let Some(end) = self.accept(outcome)? else { return Ok(()) };
        if end == RestoreEnd::Interrupted {
            check("the second restore", self.world.restore(&backup)?, RestoreEnd::Complete)?;
        }

        self.expected = Some(saved);
        Ok(())
    }

    /// A refusal leaves the choice of the data to the user, so the sequence then goes on as if there had been no repair.
    fn repair(&mut self) {
        let Some(last) = self.history.last_up else { return };
        let before = self.world.clone();

        self.world.repair();
        if self.world.up(last).is_err() {
            self.world = before;
            return;
        }

        self.history =
            History { last_up: Some(last), excuses_refusals: true, ..Default::default() };
    }

    fn move_away(&mut self) {
        let has_rows_in_folder = self.uses_project_folder();

        if self.world.move_away().is_ok() {
            self.history.excuses_refusals = true;
            self.history.has_moved_rows |= has_rows_in_folder;
        }
    }

    /// Rows that have returned are in the project folder again, where Compose would find them.
    fn move_back(&mut self) -> Verdict {
        if self.world.move_back().is_err() || !self.history.has_moved_rows {
            return Ok(());
        }

        self.history.has_moved_rows = false;
        let newest = self.expected.and_then(|expected| expected.rows);
        check("Compose", self.world.rows_in_project_folder(), newest)
    }

    /// After a refusal, the user points the link back.
    fn repoint_link(&mut self) {
        let Some(last) = self.history.last_up else { return };
        let is_link_in_use = self.history.has_deployed_link && self.uses_project_folder();
        if self.file.rows != RowStorage::Link || !is_link_in_use {
            return;
        }

        let target = PathBuf::from(format!("/mnt/restored-{}", self.token));
        self.world.disk.write(&target.join(ROWS.file), self.token);
        let earlier_target = self.world.link_target.replace(target);

        let command = UpCommand { origin: Origin::Manager, ..last };
        if self.world.up(command).is_err() {
            self.world.link_target = earlier_target;
            return;
        }

        self.history.excuses_refusals = true;
        self.history.last_up = Some(command);
        self.expected = self.expected.map(|before| Reading { rows: Some(self.token), ..before });
    }
}

fn needs_running_services(step: Step) -> bool {
    let is_run =
        matches!(step, Step::RunDatabase | Step::RunWeb | Step::RunInClone | Step::RunWithVolume);
    let copies_data =
        matches!(step, Step::Backup | Step::Restore | Step::MoveAway | Step::MoveBack);

    is_run || copies_data || step == Step::RepointLink
}

fn may_replace_container(step: Step) -> bool {
    let deploys =
        matches!(step, Step::Up { .. } | Step::Rollback | Step::Repair | Step::RepointLink);
    let removes = matches!(step, Step::Down | Step::DownWithVolumes);
    let replaces_data = matches!(step, Step::Restore | Step::MoveAway | Step::MoveBack);

    deploys || removes || replaces_data
}

fn in_run(path: ContainerPath) -> ContainerPath {
    ContainerPath { service: RUN, ..path }
}

fn check<T: Debug + PartialEq>(reader: &str, found: T, expected: T) -> Verdict {
    if found == expected {
        return Ok(());
    }
    Err(format!("{reader} has {found:?}, and not {expected:?}"))
}
