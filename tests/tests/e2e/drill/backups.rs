//! Backups, and the losses after which an operator restores them as the manual says.

use std::fs;

use super::{
    client,
    cluster::{MANAGER, WORKERS},
    finding::Finding,
    ledger::Rows,
    postgres,
    remedies::{Effect, PASSPHRASE_FILE, Remedy},
    round::Round,
    steps::Content,
};
use crate::{backup::swarmd, daemon::Daemon, routers::Hosts};

pub(super) struct Backup {
    /// Its name in the operator's folder.
    pub(super) file: String,
    /// The rows that were acknowledged before it began.
    pub(super) rows: Rows,
    has_volumes: bool,
}

impl Round {
    pub(super) fn back_up(&mut self, content: Content) -> Result<(), Finding> {
        // Release 0.3 backs up only the state.
        let can_include_volumes = self.cluster.query("cluster backup --help").contains("--volumes");
        let has_volumes = content == Content::Volumes && can_include_volumes;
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

    /// Restores the manager into a new state directory. Its engine keeps containers and volumes.
    pub(super) fn lose_manager(&mut self) -> Result<(), Finding> {
        let hosts = &mut self.cluster.hosts;
        hosts.nodes[MANAGER] = Daemon::at(hosts.place(MANAGER));

        self.restore_manager();
        self.cluster.remove_former_nodes()
    }

    pub(super) fn lose_all(&mut self) -> Result<(), Finding> {
        let mut hosts = Hosts::without_nodes();
        postgres::import_image(&hosts.engines);
        hosts.nodes = (0..hosts.engines.len()).map(|host| Daemon::at(hosts.place(host))).collect();

        self.check_data()?;
        self.client = client::start(&hosts.network);
        self.cluster.hosts = hosts;

        self.restore_manager();
        for worker in WORKERS {
            self.cluster.start_daemon(worker);
        }
        self.cluster.remove_former_nodes()?;

        let Some(backup) = self.backup_with_volumes() else { return Ok(()) };
        let line = format!("volume restore {} --passphrase-file {PASSPHRASE_FILE}", backup.file);
        self.follow(&Remedy { line, effect: Effect::RestoresBackup })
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
