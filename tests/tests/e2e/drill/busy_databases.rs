//! Makes paused backups of three databases while a client writes to each. It then restores every backup, and has each
//! database check itself.

use std::slice;

use super::{
    databases::{
        COUNT_IF_CONSISTENT, DATABASES, Database, MARIADB_IMAGE, TABLES, TRANSACTION,
        pack_mariadb_image,
    },
    postgres,
};
use crate::{containers::project_machine::Machine, daemon::eventually};

const FILE: &str = include_str!("files/busy-databases.yml");

const BACKUP_COUNT: usize = 20;

impl Database {
    fn try_query(&self, machine: &Machine, statements: &str) -> Result<String, String> {
        let script = format!("echo '{statements}' | ({})", self.client);
        machine.engine.try_shell(&machine.container(self.service), &script)
    }

    /// Runs statements once the database accepts connections.
    fn query(&self, machine: &Machine, statements: &str) -> String {
        eventually(self.service, || self.try_query(machine, "select 1;"));

        let answer = self.try_query(machine, statements);
        answer.unwrap_or_else(|error| panic!("{}: {statements}: {error}", self.service))
    }

    /// Starts a client that writes through one connection, until its first error.
    fn start_writer(&self, machine: &Machine) {
        let script = format!("busybox yes '{TRANSACTION}' | ({})", self.client);
        let container = machine.container(self.service);

        let started =
            machine.engine.try_words(&["exec", "--detach", &container, "sh", "-c", &script]);
        started.expect("the writer starts");
    }

    fn committed_count(&self, machine: &Machine) -> u64 {
        self.query(machine, "select n from counter;").parse().expect("a number")
    }

    /// Returns the count of transactions as soon as it rises, which shows that the writer still has its connection.
    fn await_next_commit(&self, machine: &Machine) -> u64 {
        let before = self.committed_count(machine);

        eventually(&format!("a write to {}", self.service), || {
            let count = self.committed_count(machine);
            if count > before { Ok(count) } else { Err(format!("{count} transactions")) }
        })
    }

    /// Checks that the database is undamaged, and has the state of a moment between two counts of transactions.
    fn check_restored(&self, machine: &Machine, count_before: u64, count_after: u64) {
        let service = self.service;

        let report = self.query(machine, self.self_check);
        assert!(report.ends_with(self.verdict), "{service} is damaged: {report}");

        let answer = self.query(machine, COUNT_IF_CONSISTENT);
        let count = answer.parse().unwrap_or_else(|_| panic!("{service} has half a transaction"));
        assert!(
            (count_before..=count_after).contains(&count),
            "{service} has {count} transactions, not {count_before} to {count_after}"
        );
    }
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn busy_databases_recover_from_every_paused_backup() {
    let machine = deploy();
    for database in &DATABASES {
        database.query(&machine, &format!("{} {TABLES}", database.setup));
        database.start_writer(&machine);
    }

    // Each backup lies between two of these counts.
    let count_all = || DATABASES.map(|database| database.await_next_commit(&machine));
    let mut counts = vec![count_all()];
    for number in 0..BACKUP_COUNT {
        back_up(&machine, number);
        counts.push(count_all());
    }
    eprintln!("transactions: {:?}", counts[BACKUP_COUNT]);

    for number in 0..BACKUP_COUNT {
        machine.run(&format!("volume restore --replace --passphrase-file pass backup-{number}"));

        for (position, database) in DATABASES.iter().enumerate() {
            let count_before = counts[number][position];
            let count_after = counts[number + 1][position];
            database.check_restored(&machine, count_before, count_after);
        }
    }
}

fn deploy() -> Machine {
    let machine = Machine::start();
    postgres::import_image(slice::from_ref(&machine.engine));
    import_mariadb_image(&machine);

    let file = FILE.replace("POSTGRES_IMAGE", postgres::IMAGE);
    machine.write("compose.yml", &file.replace("MARIADB_IMAGE", MARIADB_IMAGE));
    machine.write("shop.db", "");
    machine.write("pass", "secret");

    machine.run("up --resolve-image never");
    machine
}

fn import_mariadb_image(machine: &Machine) {
    let archive = machine.folder.path().join("mariadb.tar");
    pack_mariadb_image(&archive);

    machine.engine.docker(&format!("import {} {MARIADB_IMAGE}", archive.display()));
}

fn back_up(machine: &Machine, number: usize) {
    let flags = "--volumes --pause --require-complete --passphrase-file pass";
    let output = machine.run(&format!("cluster backup {flags} backup-{number}"));

    let pauses = Vec::from_iter(output.lines().filter(|line| line.contains("were paused for")));
    assert_eq!(pauses.len(), DATABASES.len(), "{output}");
    eprintln!("{}", pauses.join("\n"));
}
