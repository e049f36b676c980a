//! Backups, and the losses after which an operator restores them as the manual says.

use std::fs;

use super::{
    client,
    cluster::{MANAGER, WORKERS},
    finding::Finding,
    ledger::Rows,
    postgres,
    remedies::PASSPHRASE_FILE,
    round::Round,
    steps::{Content, Machine},
};
use crate::{backup::swarmd, daemon::Daemon, docker_engine::Engine, routers::Hosts};

pub(super) struct Backup {
    /// Its name in the operator's folder.
    pub(super) file: String,
    /// The rows that were acknowledged before it began.
    pub(super) rows: Rows,
    has_volumes: bool,
}

impl Backup {
    fn restore_command(&self) -> String {
        format!("volume restore {} --passphrase-file {PASSPHRASE_FILE}", self.file)
    }
}

/// How long a restored manager cannot reach the database: enough to start it on another copy.
const PARTITION_SECONDS: u64 = 20;

impl Round {
    pub(super) fn back_up(&mut self, content: Content) -> Result<(), Finding> {
        let has_volumes = content == Content::Volumes;
        let flags = if has_volumes { "--volumes --stop" } else { "" };

        let file = format!("backup-{}", self.backups.len());
        let line = format!("cluster backup {file} --passphrase-file {PASSPHRASE_FILE} {flags}");
        fs::write(self.cluster.folder().join(PASSPHRASE_FILE), "only for a drill\n")
            .expect("a file");
        self.cluster.run(&line)?;

        self.backups.push(Backup { file, rows: self.ledger.acknowledged().clone(), has_volumes });
        Ok(())
    }

    /// Returns the last backup that has the database.
    pub(super) fn backup_with_volumes(&self) -> Option<&Backup> {
        self.backups.iter().rfind(|backup| backup.has_volumes)
    }

    pub(super) fn lose_manager(&mut self) -> Result<(), Finding> {
        self.replace_manager();
        self.cluster.remove_former_nodes()
    }

    pub(super) fn lose_manager_in_partition(&mut self) -> Result<(), Finding> {
        let worker = self.worker(Machine::Database);
        self.cluster.hosts.network.unplug(worker);
        self.replace_manager();

        self.partition(worker, PARTITION_SECONDS)?;
        self.cluster.remove_former_nodes()
    }

    /// Restores the manager into a new state directory. Its engine keeps containers and volumes.
    fn replace_manager(&mut self) {
        let hosts = &mut self.cluster.hosts;
        hosts.nodes[MANAGER] = Daemon::at(hosts.place(MANAGER));
        self.restore_manager();

        // `swarmd restore` advises this command. The data has survived, so it must change nothing.
        if let Some(backup) = self.backups.last().filter(|backup| backup.has_volumes) {
            self.cluster.attempt(&backup.restore_command()).ok();
        }
    }

    pub(super) fn lose_all(&mut self) -> Result<(), Finding> {
        let mut hosts = Hosts::without_nodes(Engine::on_small_disk);
        postgres::import_image(&hosts.engines);
        hosts.nodes = (0..hosts.engines.len()).map(|host| Daemon::at(hosts.place(host))).collect();

        self.check_data()?;
        let before = self.rows_of_copies();
        self.ledger.record_destruction(&before, &[]);
        self.client = client::start(&hosts.network);
        self.cluster.hosts = hosts;

        self.restore_manager();
        for worker in WORKERS {
            self.cluster.start_daemon(worker);
        }
        self.cluster.remove_former_nodes()?;

        self.check_data()?;
        let Some(backup) = self.backup_with_volumes() else { return Ok(()) };
        let saved = backup.rows.clone();
        self.cluster.run(&backup.restore_command())?;
        self.ledger.accept_reported_loss(&saved);
        Ok(())
    }

    fn restore_manager(&mut self) {
        let file = &self.backups.last().expect("a sequence has a backup before a loss").file;
        let state = self.cluster.hosts.manager().state();
        let line =
            format!("restore {file} --passphrase-file {PASSPHRASE_FILE} -d {}", state.display());

        eprintln!("$ swarmd {line}");
        eprint!("{}", swarmd(self.cluster.folder(), &line).expect("the backup is restored"));
        self.cluster.start_daemon(MANAGER);
    }
}
