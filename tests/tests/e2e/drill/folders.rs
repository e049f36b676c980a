//! Keeps PostgreSQL in `./pg` and SQLite inside `.:/app`, through edits, clones and moves of the project folder.
//! After each step, both databases must have all their rows, and the application the newest code.

use std::{fs, path::PathBuf, process::Command, slice, time::Duration};

use protocol::random::os_random;
use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use super::{number_in, postgres};
use crate::{
    containers::project_machine::Machine,
    daemon::{eventually, now},
    volume_data::assert_has,
};

const FILE: &str = include_str!("files/folders.yml");

/// What `up` offers first when the local database has changed.
const DECLARATION: &str = r#"x-swarm: {files: {"./shop.db": data}}"#;

const STEPS_PER_ROUND: usize = 12;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Delivery {
    Mounted,
    Sent,
}

#[derive(Clone, Copy, Debug)]
enum FolderStep {
    EditCode,
    EditCodeAndRollBack,
    EditLocalDatabase,
    DeleteLocalDatabase,
    FreshClone,
    Move,
    DownAndMove,
    KillContainers,
}

impl FolderStep {
    const ALL: [Self; 8] = [
        Self::EditCode,
        Self::EditCodeAndRollBack,
        Self::EditLocalDatabase,
        Self::DeleteLocalDatabase,
        Self::FreshClone,
        Self::Move,
        Self::DownAndMove,
        Self::KillContainers,
    ];

    /// In a mounted folder, the local database is the real one, and no rollback changes a file.
    fn suits(self, delivery: Delivery) -> bool {
        delivery == Delivery::Sent
            || !matches!(
                self,
                Self::EditCodeAndRollBack | Self::EditLocalDatabase | Self::DeleteLocalDatabase
            )
    }
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn sent_databases_keep_their_rows() {
    drill(Delivery::Sent, &[FolderStep::DeleteLocalDatabase, FolderStep::EditCode]);
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn mounted_databases_keep_their_rows() {
    drill(Delivery::Mounted, &[FolderStep::DownAndMove]);
}

/// Runs the fixed steps, unless a variable asks for random ones.
fn drill(delivery: Delivery, fixed: &[FolderStep]) {
    let Some(minutes) = number_in("SWARM_DRILL_MINUTES") else {
        return FolderRound::run(delivery, fixed);
    };
    let deadline = now() + Duration::from_secs(60 * minutes);
    let first_seed = number_in("SWARM_DRILL_SEED").unwrap_or_else(|| os_random().next_u32().into());
    let suitable = Vec::from_iter(FolderStep::ALL.into_iter().filter(|step| step.suits(delivery)));

    for seed in (first_seed..=u64::MAX).take_while(|_| now() < deadline) {
        let mut random = StdRng::seed_from_u64(seed);
        let steps =
            [(); STEPS_PER_ROUND].map(|()| *suitable.choose(&mut random).expect("there are steps"));

        eprintln!("== seed {seed}: {delivery:?} {steps:?}");
        FolderRound::run(delivery, &steps);
    }
}

struct FolderRound {
    machine: Machine,
    delivery: Delivery,
    /// The name of the project folder.
    checkout: usize,
    file: String,
    /// The version of the code in the project folder.
    code: usize,
    rows: usize,
}

impl FolderRound {
    fn run(delivery: Delivery, steps: &[FolderStep]) {
        let machine = Machine::start();
        postgres::import_image(slice::from_ref(&machine.engine));

        let file = FILE.replace("IMAGE", postgres::IMAGE);
        let mut round = Self { machine, delivery, checkout: 0, file, code: 0, rows: 0 };
        round.write_sources();
        round.write_local_database();
        round.up();
        round.check_and_add_rows();

        for step in steps {
            eprintln!("== {delivery:?}: {step:?}");
            round.take(*step);
            round.up();
            round.check_and_add_rows();
        }
    }

    fn take(&mut self, step: FolderStep) {
        match step {
            FolderStep::EditCode => self.edit_code(),
            FolderStep::EditCodeAndRollBack => {
                self.edit_code();
                self.up();
                self.machine.run("stack rollback shop --wait");
                assert_eq!(self.machine.shell("app", "cat /app/code"), (self.code - 1).to_string());
            }
            FolderStep::EditLocalDatabase => self.write_local_database(),
            FolderStep::DeleteLocalDatabase => drop(fs::remove_file(self.local_database())),
            FolderStep::FreshClone => {
                self.checkout += 1;
                self.write_sources();
            }
            FolderStep::Move => self.move_folder(),
            FolderStep::DownAndMove => {
                self.machine.run("-p shop down");
                self.move_folder();
            }
            FolderStep::KillContainers => {
                for service in ["app", "db"] {
                    self.machine
                        .engine
                        .docker(&format!("kill {}", self.machine.container(service)));
                }
            }
        }
    }

    fn edit_code(&mut self) {
        self.code += 1;
        self.write_sources();
    }

    fn move_folder(&mut self) {
        self.machine.rename(&self.checkout.to_string(), &(self.checkout + 1).to_string());
        self.checkout += 1;
    }

    fn write_sources(&self) {
        for (name, text) in [
            ("compose.yml", self.file.as_str()),
            ("code", &self.code.to_string()),
            (".gitignore", "pg/"),
        ] {
            self.machine.write(&format!("{}/{name}", self.checkout), text);
        }
    }

    fn local_database(&self) -> PathBuf {
        self.machine.folder.path().join(format!("{}/shop.db", self.checkout))
    }

    fn write_local_database(&self) {
        let tables =
            format!("create table t{} (id); create table if not exists entries (id)", self.rows);

        let mut sqlite = Command::new("sqlite3");
        sqlite.arg(self.local_database()).args(["pragma journal_mode = wal", &tables]);
        assert!(sqlite.output().expect("sqlite3 is installed").status.success());
    }

    /// Deploys, and follows the first remedy of a refusal. The code must then be the newest, or a warning must say why not.
    fn up(&mut self) {
        let flag = if self.delivery == Delivery::Sent { " --send-files" } else { "" };
        let up = format!("-f {}/compose.yml up --resolve-image never{flag}", self.checkout);

        let output = self.machine.try_run(&up).unwrap_or_else(|refusal| {
            assert_has(&refusal, DECLARATION);
            self.file += DECLARATION;
            self.write_sources();
            self.machine.run(&up)
        });

        if !output.contains("./ is still ") {
            let code =
                eventually("the code", || self.machine.try_run("-p shop exec app cat /app/code"));
            assert_eq!(code, self.code.to_string(), "{output}");
        }
    }

    fn check_and_add_rows(&mut self) {
        for (service, client) in [
            ("db", "psql -XAt -h 127.0.0.1 -U postgres -c"),
            ("app", "sqlite3 -cmd '.timeout 9000' /app/shop.db"),
        ] {
            let query = |statement| {
                self.machine.shell(service, &format!("{client} '{statement}' 2>&1 || true"))
            };

            let count = eventually(service, || {
                let answer = query("select count(*) from entries");
                answer.parse::<usize>().map_err(|_| answer)
            });
            assert_eq!(count, self.rows, "the rows of {service}");

            query("insert into entries values (1)");
        }
        self.rows += 1;
    }
}
