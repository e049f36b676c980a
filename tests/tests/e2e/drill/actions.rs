//! The everyday actions of an operator.

use std::{fs, thread};

use super::{
    cluster::{ATTEMPTS_MAX, MANAGER, RETRY_DELAY, WORKERS},
    finding::Finding,
    postgres,
    project::EXTERNAL_VOLUME,
    round::Round,
    steps::{Edit, Machine, Stop, Storage},
};
use crate::daemon::{Daemon, eventually};

impl Round {
    /// Deploys the project for the first time. The database begins on a worker in every replay.
    pub(super) fn deploy(&mut self) -> Result<(), Finding> {
        if self.project.storage == Storage::External {
            let engine = &self.cluster.hosts.engines[WORKERS[0]];
            engine.docker(&format!("volume create {EXTERNAL_VOLUME}"));
        }

        self.cluster.run(&format!("node pause h{MANAGER}"))?;
        self.edit_and_up(Edit::Nothing)?;
        self.cluster.run(&format!("node activate h{MANAGER}"))?;
        self.await_service()
    }

    pub(super) fn edit_and_up(&mut self, edit: Edit) -> Result<(), Finding> {
        self.project.edit(edit);
        self.project.write(self.cluster.folder());
        self.up("")
    }

    /// Runs `up` until it succeeds, and follows the remedies in its errors.
    fn up(&mut self, flags: &str) -> Result<(), Finding> {
        let line = format!("up --quiet --resolve-image never {flags}");
        for _ in 1..ATTEMPTS_MAX {
            let Err(output) = self.cluster.attempt(&line) else { return Ok(()) };
            self.check_data()?;

            let error = output.split_once("Error: ").map(|(_, error)| error);
            match error.and_then(|error| self.first_remedy(error)) {
                Some(remedy) => self.follow(&remedy)?,
                None => thread::sleep(RETRY_DELAY),
            }
        }
        let outcome = self.cluster.attempt(&line);
        outcome.map(drop).map_err(|output| Finding::FailedCommand { line, output })
    }

    pub(super) fn down_and_up(&mut self) -> Result<(), Finding> {
        self.cluster.run("down")?;
        self.up("")
    }

    /// Returns to the previous revision. A refusal is no fault, because there may be none.
    pub(super) fn roll_back(&self) {
        self.cluster.attempt("stack rollback drill --quiet --wait").ok();
    }

    /// Takes a dump through `service run`, and checks that it has the acknowledged rows.
    pub(super) fn dump(&self) -> Result<(), Finding> {
        let line = format!("service run {} -- pg_dump -Fc -h database", self.server.service);
        let file = self.cluster.folder().join("dump");
        fs::write(&file, self.cluster.run(&line)?).expect("a file");

        let reason = match postgres::rows_in_dump(&file) {
            Ok(rows) if rows.is_superset(self.ledger.acknowledged()) => return Ok(()),
            Ok(_) => "it lacks acknowledged rows".to_owned(),
            Err(error) => error,
        };
        Err(Finding::DamagedDump { reason })
    }

    pub(super) fn move_volume(&self, target: usize) -> Result<(), Finding> {
        if target != self.server.host {
            self.cluster.run(&self.move_command(target))?;
        }
        Ok(())
    }

    /// Returns the command that moves the database's volume, whose name the cluster may have chosen.
    pub(super) fn move_command(&self, target: usize) -> String {
        let engine = &self.cluster.hosts.engines[self.server.host];
        let container = engine.inspect(&self.server.container);
        let mut mounts = container["Mounts"].as_array().into_iter().flatten();
        let data = mounts.find(|mount| mount["Destination"] == "/data");

        let volume = data.and_then(|mount| mount["Name"].as_str()).expect("a volume");
        format!("volume move {volume} --to h{target}")
    }

    /// Drains a node until the service has returned.
    pub(super) fn drain(&mut self, host: usize, flags: &str) -> Result<(), Finding> {
        self.cluster.run(&format!("node drain h{host} --deadline 10s --wait {flags}"))?;
        self.await_service()?;

        // A remedy may have activated the node already.
        self.cluster.attempt(&format!("node activate h{host}")).ok();
        Ok(())
    }

    /// Removes a node, and lets its machine join again.
    pub(super) fn rejoin(&mut self, worker: usize) -> Result<(), Finding> {
        self.cluster.run(&format!("node rm --force h{worker}"))?;
        self.cluster.hosts.nodes[worker].wait();
        self.cluster.start_daemon(worker);
        Ok(())
    }

    /// Removes the database's node while its daemon is dead, so that the container outlasts it.
    pub(super) fn kill_and_rejoin(&mut self) -> Result<(), Finding> {
        let worker = self.worker(Machine::Database);
        self.cluster.hosts.nodes[worker].kill();
        self.cluster.run(&format!("node rm --force h{worker}"))?;

        let hosts = &mut self.cluster.hosts;
        hosts.nodes[worker] = Daemon::at(hosts.place(worker));
        self.cluster.start_daemon(worker);
        Ok(())
    }

    /// Deletes all that an engine does not use, while the database is stopped.
    pub(super) fn prune(&mut self, stop: Stop, host: usize) -> Result<(), Finding> {
        let scale = format!("service scale {}", self.server.service);
        match stop {
            Stop::Down => self.cluster.run("down")?,
            Stop::Scale => self.cluster.run(&format!("{scale}=0"))?,
        };
        eventually("a stopped database", || match &self.cluster.servers()[..] {
            [] => Ok(()),
            running => Err(format!("{running:?}")),
        });

        self.check_data()?;
        let before = self.rows_of_copies();
        let engine = &self.cluster.hosts.engines[host];
        eprintln!("{}", engine.docker("system prune --force --volumes"));
        // Engines from version 23 on keep named volumes without this flag, which older ones lack.
        engine.try_docker("volume prune --force --all").ok();
        let after = self.rows_of_copies();
        self.ledger.record_destruction(&before, &after);

        match stop {
            Stop::Down => self.up("--detach"),
            Stop::Scale => self.cluster.run(&format!("{scale}=1")).map(drop),
        }
    }
}
