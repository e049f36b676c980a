//! The hosts of one sequence, and the commands of each step.
//!
//! The cluster is on the machines 0 and 1, and Compose on machine 2. With a context, the user works on a fourth one.

use std::{path::Path, thread, time::Duration};

use nix::sys::signal::Signal;

use super::{
    folder::ProjectFolder,
    side::{Side, Tool},
    steps::{Origin, Step},
};
use crate::{
    daemon::{binary, eventually, now},
    docker_engine::Engine,
    operators::Context,
    routers::{CLIENT, Hosts},
    swarm::Swarm,
};

const MANAGER: usize = 0;
const WORKER: usize = 1;
const COMPOSE_HOST: usize = 2;

/// How long the sides may differ after a command. A server needs a moment to listen, and a port to reach it.
const SETTLING_TIME: Duration = Duration::from_secs(20);

/// Describes how the sides differ.
type Comparison = Result<(), String>;

pub(super) struct Round {
    hosts: Hosts,
    /// Compose comes first.
    sides: [Side; 2],
    /// Counts the edits and writes, so that each has another text.
    version: u32,
}

impl Round {
    pub(super) fn start(compose: &Path, origin: Origin) -> Self {
        let mut hosts = Hosts::without_nodes(Engine::on);
        let swarm = Swarm::on(vec![hosts.place(MANAGER)]);
        let worker = swarm.worker(hosts.place(WORKER));
        hosts.nodes = swarm.managers.into_iter().chain([worker]).collect();

        let folder = ProjectFolder::new();
        let mut program = vec![binary("swarmctl").into()];
        let workplace = match origin {
            Origin::Manager => {
                program.extend(["--socket".into(), hosts.manager().socket().into()]);
                MANAGER
            }
            Origin::Context => {
                hosts.engines.push(Engine::on(&hosts.network, CLIENT));
                Context::create(hosts.manager(), folder.path(), "admin", "");
                program.extend(["--context".into(), folder.path().join("admin").into()]);
                CLIENT
            }
        };

        let side = |tool, program, folder, workplace, machines: &[usize]| Side {
            tool,
            program,
            folder,
            workplace,
            hosts: machines.to_vec(),
            namespace: hosts.network.file(workplace),
            address: format!("{}:8080", hosts.network.host(machines[0])),
        };
        let sides = [
            side(
                Tool::Compose,
                vec![compose.into()],
                ProjectFolder::new(),
                COMPOSE_HOST,
                &[COMPOSE_HOST],
            ),
            side(Tool::Swarmctl, program, folder, workplace, &[MANAGER, WORKER]),
        ];

        for side in &sides {
            side.build_tool(&hosts.engines[side.workplace]);
        }
        Self { hosts, sides, version: 0 }
    }

    pub(super) fn up(&self) -> Comparison {
        self.succeed("up --remove-orphans")
    }

    pub(super) fn take(&mut self, step: Step) -> Comparison {
        self.version += 1;
        let version = &self.version.to_string();

        match step {
            Step::EditSource => self.deploy_file("source/built", version),
            Step::EditApp => self.deploy(|side| side.folder.edit_app(version)),
            Step::EditConfig => self.deploy_file("conf/setting", version),
            Step::EditVariable => self.deploy_file(".env", &format!("WORD={version}")),
            Step::EditFile => self.deploy(|side| side.folder.toggle_extra_service()),
            Step::EditSql => self.deploy_file(&format!("sql/{version}"), version),
            Step::EditImage => self.deploy(|side| {
                side.folder.write("tool/built", version);
                side.build_tool(&self.hosts.engines[side.workplace]);
            }),
            Step::MendMigration => self.break_and_mend_migration(version),
            Step::Write => self.write_data(version),
            Step::StopContainer => self.stop_container(),
            Step::RestartEngines => self.restart_engines(),
            Step::Stop => self.succeed("stop"),
            Step::Start => self.succeed("start"),
            Step::Restart => self.succeed("restart web"),
            Step::Run => {
                let script = format!("echo {version} >>/data/runs; exit 3");
                self.run(&["run", "--rm", "-T", "--no-deps", "db", "sh", "-c", &script]).map(drop)
            }
            Step::BuildThenUp => {
                self.sides.iter().for_each(|side| side.folder.write("source/built", version));
                self.succeed("build")?;
                self.succeed("up --no-build")
            }
            Step::UpOne => self.succeed("up --no-deps web"),
            Step::ForceRecreate => self.succeed("up --force-recreate"),
            Step::Scale => self.succeed("up --scale tool=2"),
            Step::RenewVolumes => self.succeed("up -V"),
            // Only under Compose does `down` drop anonymous volumes.
            Step::DownAndUp => self.succeed("down").and_then(|()| self.succeed("up -V")),
            Step::DownWithVolumes => self.succeed("down -v").and_then(|()| self.up()),
        }
    }

    /// Makes the same edit on both sides, and deploys it. Only Compose shows an edit of a mounted file before that.
    fn deploy(&self, edit: impl Fn(&Side)) -> Comparison {
        self.sides.iter().for_each(edit);
        self.up()
    }

    fn deploy_file(&self, name: &str, text: &str) -> Comparison {
        self.deploy(|side| side.folder.write(name, text))
    }

    fn break_and_mend_migration(&self, version: &str) -> Comparison {
        // Which services a failed `up` has started before its end depends on timing, so all run beforehand.
        self.up()?;

        let name = format!("sql/{version}");
        self.sides.iter().for_each(|side| side.folder.write(&name, ""));
        if self.run(&["up"])? == 0 {
            return Err("both have deployed a migration that fails".to_owned());
        }
        self.deploy_file(&name, version)
    }

    fn write_data(&self, version: &str) -> Comparison {
        let row = format!("echo {version} >>/data/rows");
        self.run(&["exec", "-T", "db", "sh", "-c", &row])?;

        let files =
            format!("echo {version} >/app/uploads/{version}; echo {version} >>/cache/entries");
        self.run(&["exec", "-T", "web", "sh", "-c", &files]).map(drop)
    }

    fn stop_container(&self) -> Comparison {
        for side in &self.sides {
            for (engine, id) in side.containers(&self.hosts.engines, "web") {
                engine.docker(&format!("stop {id}"));
            }
        }
        self.compare("docker stop")?;
        self.up()
    }

    /// The cluster brings back all tasks, and Compose only those with `restart`. So the sides are equal only after `up`.
    fn restart_engines(&mut self) -> Comparison {
        for engine in &mut self.hosts.engines[..=COMPOSE_HOST] {
            engine.end(Signal::SIGTERM);
            engine.launch();
        }
        eventually("nodes with engines", || {
            let nodes = self.hosts.manager().swarmctl("node ls");
            if nodes.contains("engine") { Err(nodes) } else { Ok(()) }
        });
        self.up()
    }

    /// Runs a command that must succeed on both sides.
    fn succeed(&self, line: &str) -> Comparison {
        match self.run(&Vec::from_iter(line.split(' ')))? {
            0 => Ok(()),
            code => Err(format!("{line}: both exit with {code}")),
        }
    }

    /// Runs a command on both sides, and compares their exit codes and what they then show. Returns the exit code.
    fn run(&self, words: &[&str]) -> Result<i32, String> {
        let line = words.join(" ");
        let engines = &self.hosts.engines;
        let [compose, ours] = thread::scope(|scope| {
            let running =
                self.sides.each_ref().map(|side| scope.spawn(|| side.run(engines, words)));
            running.map(|thread| thread.join().expect("the command starts"))
        });
        eprint!("$ swarmctl {line}\n{}", ours.output);

        // When the command itself fails, Compose exits with 1, and `swarmctl` with 255.
        let both_fail = compose.code == Some(1) && ours.code == Some(255);
        match ours.code {
            Some(code) if ours.code == compose.code || both_fail => {
                self.compare(&line).map(|()| code)
            }
            _ => Err(format!(
                "{line}: Compose exits with {:?}, swarmctl with {:?}\n{}\n{}",
                compose.code, ours.code, compose.output, ours.output
            )),
        }
    }

    fn compare(&self, after: &str) -> Comparison {
        let deadline = now() + SETTLING_TIME;
        loop {
            let [compose, ours] =
                self.sides.each_ref().map(|side| side.observe(&self.hosts.engines));
            if compose == ours {
                return Ok(());
            }
            if now() > deadline {
                return Err(format!("after {after}:\n  Compose  {compose:?}\n  swarmctl {ours:?}"));
            }
            thread::sleep(Duration::from_millis(500));
        }
    }
}
