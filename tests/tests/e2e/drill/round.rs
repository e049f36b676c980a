//! One cluster's way through a sequence: after each step, the drill checks the answers, follows
//! remedies, and waits for the service.

use std::{
    collections::BTreeMap,
    sync::mpsc::Receiver,
    thread,
    time::{Duration, Instant},
};

use nix::sys::signal::Signal;

use super::{
    backups::Backup,
    client::{self, Exchange},
    cluster::{ATTEMPTS_MAX, Cluster, MANAGER, Server, WORKERS},
    copies::{self, DataCopy},
    finding::Finding,
    ledger::{Ledger, Rows},
    outage::Outage,
    project::Project,
    remedies::{self, Effect, Placeholders, Remedy},
    reports,
    steps::{Machine, Step, Storage},
};
use crate::{daemon::now, routers::CLIENT};

/// How long the service may take to return after a step or a remedy, on a slow, busy machine.
pub(super) const RETURN_TIMEOUT: Duration = Duration::from_secs(180);

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The time between two requests for a remedy. A remedy is followed if both print it, because
/// many waits end by themselves.
const EXPLAIN_INTERVAL: Duration = Duration::from_secs(4);

pub(super) struct Round {
    pub(super) client: Receiver<Exchange>,
    pub(super) cluster: Cluster,
    pub(super) project: Project,
    pub(super) ledger: Ledger,
    pub(super) outage: Outage,
    pub(super) backups: Vec<Backup>,
    /// The server of the database when the service last returned.
    pub(super) server: Server,
    /// The client's last exchange with each host.
    last_exchanges: BTreeMap<usize, Exchange>,
}

/// How a wait for the service ends.
enum Progress {
    Serving(Server),
    Waiting(Remedy),
}

impl Round {
    pub(super) fn start(storage: Storage) -> Self {
        let cluster = Cluster::start();
        Self {
            client: client::start(&cluster.hosts.network),
            cluster,
            project: Project::new(storage),
            ledger: Ledger::default(),
            outage: Outage::default(),
            backups: Vec::new(),
            server: Server::default(),
            last_exchanges: BTreeMap::new(),
        }
    }

    /// Takes a step, and waits until the service has returned.
    pub(super) fn take(&mut self, step: Step) -> Result<(), Finding> {
        self.ledger.begin_step();
        let outcome = self.execute(step);

        // Harm to the data is the more important finding, and may be why a command has failed.
        self.check_data()?;
        outcome?;
        self.await_service()
    }

    fn execute(&mut self, step: Step) -> Result<(), Finding> {
        match step {
            Step::Up(edit) => self.edit_and_up(edit)?,
            Step::DownAndUp => self.down_and_up()?,
            Step::Rollback => self.roll_back(),
            Step::Dump => self.dump()?,
            Step::Move(target) => self.move_volume(self.host(target))?,
            Step::KillDuringMove(machine) => self.kill_during_move(self.host(machine)),
            Step::InterruptMove(signal) => self.interrupt_move(signal),
            Step::Drain(machine) => self.drain(self.host(machine), "")?,
            Step::DrainWithVolumes => self.drain(self.server.host, "--move-volumes")?,
            Step::Rejoin(machine) => self.rejoin(self.worker(machine))?,
            Step::KillAndRejoin => self.kill_and_rejoin()?,
            Step::Prune(stop, machine) => self.prune(stop, self.host(machine))?,
            Step::Backup(content) => self.back_up(content)?,
            Step::LoseManager => self.lose_manager()?,
            Step::LoseManagerInPartition => self.lose_manager_in_partition()?,
            Step::LoseAll => self.lose_all()?,
            Step::KillDatabase => self.kill_database(),
            Step::CrashDatabase => self.crash_database(),
            Step::CrashWithoutManager => self.crash_without_manager()?,
            Step::KillDaemon(machine) => self.kill_daemon(self.host(machine)),
            Step::KillEngine(machine) => self.restart_engine(self.host(machine), Signal::SIGKILL),
            Step::RestartEngine(machine) => {
                self.restart_engine(self.host(machine), Signal::SIGTERM);
            }
            Step::StopEngine(machine) => self.stop_engine(self.host(machine))?,
            Step::HangEngine(machine) => self.hang_engine(self.host(machine))?,
            Step::FillDisk(machine) => self.fill_disk(self.host(machine))?,
            Step::Partition(machine, seconds) => self.partition(self.host(machine), seconds)?,
        }
        Ok(())
    }

    /// Returns the number of the host that has a role.
    pub(super) fn host(&self, machine: Machine) -> usize {
        match machine {
            Machine::Manager => MANAGER,
            Machine::Database => self.server.host,
            Machine::Web => self.cluster.web_host(),
            Machine::Other if self.server.host == WORKERS[0] => WORKERS[1],
            Machine::Other => WORKERS[0],
        }
    }

    /// Returns the host that has a role, or a worker in place of the only manager.
    pub(super) fn worker(&self, machine: Machine) -> usize {
        match self.host(machine) {
            MANAGER => self.host(Machine::Other),
            worker => worker,
        }
    }

    pub(super) fn rows_of_copies(&self) -> Vec<Rows> {
        self.copies().iter().map(DataCopy::rows).collect()
    }

    fn copies(&self) -> Vec<DataCopy> {
        copies::find(&self.cluster.hosts.engines)
    }

    /// Checks that no copy has had two writers, and that the client's new answers lack no row.
    pub(super) fn check_data(&mut self) -> Result<(), Finding> {
        if let Some(copy) = self.copies().into_iter().find(DataCopy::has_had_two_writers) {
            return Err(Finding::TwoWriters { folder: copy.folder });
        }

        for exchange in self.client.try_iter() {
            if let Ok(listed) = &exchange.answer {
                self.ledger.record(exchange.row, listed)?;
                self.outage.record_answer();
            } else {
                self.outage.record_failure(exchange.host, exchange.begun..exchange.ended);
            }
            self.last_exchanges.insert(exchange.host, exchange);
        }
        Ok(())
    }

    /// Checks the data and the cluster's reports while a fault lasts. It calls no engine.
    pub(super) fn observe_fault(
        &mut self,
        duration: Duration,
        unplugged_host: Option<usize>,
    ) -> Result<(), Finding> {
        self.check_data()?;
        self.outage = Outage::new(unplugged_host);
        self.keep_observing(duration)
    }

    /// Continues [`Self::observe_fault`] with the same outage.
    pub(super) fn keep_observing(&mut self, duration: Duration) -> Result<(), Finding> {
        let end = now() + duration;
        while now() < end {
            thread::sleep(EXPLAIN_INTERVAL.min(end - now()));
            self.check_data()?;
            self.check_reports()?;
        }
        Ok(())
    }

    /// Checks that the cluster reports an outage that has lasted long.
    fn check_reports(&mut self) -> Result<(), Finding> {
        if !self.outage.needs_look() {
            return Ok(());
        }

        match reports::check(&self.cluster, &mut self.outage) {
            Ok(()) => self.outage.record_report(),
            Err(reason) if self.outage.is_unreported() => {
                return Err(Finding::UnreportedOutage { reason });
            }
            Err(_) => self.outage.record_missing_report(now()),
        }
        Ok(())
    }

    /// Waits until one server answers through every host, and follows remedies meanwhile.
    pub(super) fn await_service(&mut self) -> Result<(), Finding> {
        let mut followed = 0;
        loop {
            match self.await_progress()? {
                Progress::Serving(server) => {
                    self.server = server;
                    return Ok(());
                }
                Progress::Waiting(remedy) if followed == ATTEMPTS_MAX => {
                    return Err(Finding::UselessRemedy { line: remedy.line });
                }
                Progress::Waiting(remedy) => self.follow(&remedy)?,
            }
            followed += 1;
        }
    }

    fn await_progress(&mut self) -> Result<Progress, Finding> {
        // Until now, the operator may have stopped the service on purpose.
        self.check_data()?;
        self.outage = Outage::default();

        let begun = now();
        let mut next_explanation = begun + EXPLAIN_INTERVAL;
        let mut last_remedy: Option<Remedy> = None;
        loop {
            thread::sleep(POLL_INTERVAL);
            self.check_data()?;

            match self.check_answers_since(begun).and_then(|()| self.cluster.settled_server()) {
                Ok(server) => return Ok(Progress::Serving(server)),
                Err(reason) if now() > begun + RETURN_TIMEOUT => {
                    return Err(Finding::NoService { reason });
                }
                Err(_) if now() < next_explanation => continue,
                Err(_) => {}
            }

            self.check_reports()?;
            let explanation = self.cluster.explain_database();
            match self.first_remedy(&explanation).filter(|_| self.needs_operator()) {
                Some(remedy) if last_remedy.as_ref() == Some(&remedy) => {
                    eprint!("{explanation}");
                    return Ok(Progress::Waiting(remedy));
                }
                remedy => last_remedy = remedy,
            }
            next_explanation = now() + EXPLAIN_INTERVAL;
        }
    }

    /// Checks that the last request through each host began after `begun`, and was answered.
    fn check_answers_since(&self, begun: Instant) -> Result<(), String> {
        for host in 0..CLIENT {
            let exchange = self.last_exchanges.get(&host).filter(|last| last.begun > begun);
            let exchange = exchange.ok_or_else(|| format!("no request has reached h{host}"))?;
            if let Err(error) = &exchange.answer {
                return Err(format!("h{host} answers {error:?}"));
            }
        }
        Ok(())
    }

    /// Whether the database has no task although all nodes are ready. Every step repairs its own
    /// fault, so the advice for a node that is still reconnecting does not apply.
    fn needs_operator(&self) -> bool {
        self.cluster.ready_nodes().is_ok() && self.cluster.settled_server().is_err()
    }

    pub(super) fn first_remedy(&self, text: &str) -> Option<Remedy> {
        let newest = self.copies().into_iter().max_by_key(|copy| copy.rows().last().copied());
        let placeholders = Placeholders {
            free_node: Some(format!("h{}", self.host(Machine::Other))),
            node_with_newest_copy: newest.map(|copy| format!("h{}", copy.host)),
            backup_with_volumes: self.backup_with_volumes().map(|backup| backup.file.clone()),
        };
        remedies::first(text, &placeholders)
    }

    /// Runs a remedy. It excuses a loss only in later answers, because the cluster must wait for
    /// the decision of the operator.
    pub(super) fn follow(&mut self, remedy: &Remedy) -> Result<(), Finding> {
        self.check_data()?;

        match remedy.effect {
            Effect::KeepsData => {}
            Effect::SelectsCopy => {
                let copy = self.copies().into_iter().find(|copy| copy.is_selected_by(&remedy.line));
                self.ledger.accept_reported_loss(&copy.map(|copy| copy.rows()).unwrap_or_default());
            }
            // Giving up must not be the first advice for an operator who has a backup.
            Effect::RestoresBackup | Effect::GivesDataUp => {
                let saved = self.backup_with_volumes().map(|backup| backup.rows.clone());
                self.ledger.accept_reported_loss(&saved.unwrap_or_default());
            }
        }

        eprintln!("== remedy: {}", remedy.line);
        if let Some(arguments) = remedy.line.strip_prefix("docker ") {
            self.cluster.hosts.engines[self.server.host].docker(arguments);
        } else {
            // A failure counts only if the wait goes on, because it may have ended by itself.
            self.cluster.attempt(remedy.line.trim_start_matches("swarmctl ")).ok();
        }
        Ok(())
    }
}
