//! Takes the steps of one sequence, and has the commands of each step.

use std::panic::{self, AssertUnwindSafe};

use super::{
    folder::{Checkout, ProjectFolders},
    machines::Sites,
    mounts::{Mount, STORE},
    pair::{Compared, Pair, Run, failed},
    project::Service,
    report::{FailureKind, Outcome},
    sequence::Sequence,
    steps::Step,
    tokens::{RUN_FOLDER, RUN_VOLUME, data_token, run_script},
};

/// Deletes the services of all profiles, and their volumes.
const REMOVE_ALL: &str = "--profile debug --profile tools down -v";

/// Takes the steps until one is refused or fails, and then removes the project.
pub(super) fn take_steps(
    sites: &Sites,
    sequence: &Sequence,
    mut restart_engines: impl FnMut(),
) -> Outcome {
    let mut round = match catch_panic(|| Ok(Round { pair: Pair::prepare(sites, sequence) })) {
        Ok(round) => round,
        Err(end) => return Outcome { early_end: Some(end), ..Outcome::default() },
    };

    let taken = catch_panic(|| {
        for &step in &sequence.steps {
            if step == Step::RestartEngines {
                restart_engines();
            }
            round.take(step)?;
        }
        Ok(())
    });

    // The result is of no interest: no later sequence has the name or the port of this project.
    let words = Vec::from_iter(REMOVE_ALL.split(' ').chain(["--remove-orphans"]));
    round.pair.on_both(|side| side.run(round.pair.checkout, &words));
    Outcome { early_end: taken.err(), ..round.pair.outcome }
}

/// Turns a panic into the failure of one sequence, so that the others go on.
fn catch_panic<T>(action: impl FnOnce() -> Compared<T>) -> Compared<T> {
    panic::catch_unwind(AssertUnwindSafe(action)).unwrap_or_else(|payload| {
        let message = payload.downcast_ref::<String>().cloned();
        Err(failed(FailureKind::BrokenStep, message.unwrap_or_else(|| "a panic".to_owned())))
    })
}

struct Round {
    pair: Pair,
}

impl Round {
    /// Takes a step, and then lets all containers write new tokens.
    fn take(&mut self, step: Step) -> Compared {
        self.pair.outcome.steps_taken += 1;
        self.pair.outcome.transcript += &format!("-- {step:?}\n");
        let number = self.pair.outcome.steps_taken;

        step.edit(&mut self.pair.project);
        let compose_file = self.pair.project.compose_file();
        self.write_file("compose.yml", &compose_file);
        self.give_commands(step, &number.to_string())?;

        self.pair.outcome.transcript += "-- the containers write tokens\n";
        self.pair.on_both(|side| side.write_tokens(&self.pair.project, number));
        self.pair.compare()
    }

    /// `version` is a text that no other step writes.
    fn give_commands(&mut self, step: Step, version: &str) -> Compared {
        match step {
            // These steps have changed the compose file, if anything.
            Step::Up
            | Step::EditFile
            | Step::AddMount(..)
            | Step::RemoveMount(..)
            | Step::ReplaceMount(_) => self.up(),
            // The cluster brings back all tasks, and Compose only those with `restart`. So the sides are equal only
            // after `up`.
            Step::RestartEngines => self.up(),
            Step::Down => self.pair.succeed("down"),
            Step::Stop => self.pair.succeed("stop"),
            Step::Start => self.pair.succeed("start"),
            Step::Restart(service) => self.pair.succeed(&format!("restart {}", service.name())),
            Step::EditSource => self.deploy_file("source/built", version),
            Step::EditApp => self.deploy(|folders| folders.edit_app(version)),
            Step::EditConfig => self.deploy(|folders| folders.edit_settings(version)),
            Step::EditVariable => self.deploy_file(".env", &format!("WORD={version}")),
            Step::EditSql => self.deploy_file(&format!("sql/{version}"), version),
            Step::MendMigration => self.break_and_mend_migration(version),
            Step::NewImage => {
                self.pair.on_both(|side| side.tag_image(&self.pair.project));
                self.up()
            }
            Step::ChangeCheckout => self.change_checkout(),
            Step::RepointLink => {
                self.pair.succeed("stop")?;
                self.deploy(|folders| folders.repoint_link(version))
            }
            Step::UpWithProfile => self.pair.succeed("--profile debug up"),
            Step::Exec => self.write_with_exec(version),
            Step::Run(service) => self.run(self.pair.checkout, service, None),
            Step::RunWithVolume(mount) => {
                let name = self.pair.project.volume_name(mount.volume().expect("it is a volume"));
                self.run(self.pair.checkout, Service::Tool, Some(&format!("{name}:{RUN_VOLUME}")))
            }
            Step::RunWithFolder => {
                self.run(self.pair.checkout, Service::Web, Some(&format!("./conf:{RUN_FOLDER}:ro")))
            }
            Step::RunAfterEdit => self.run_after_edit(version),
            Step::RunInScratchClone(service) => self.run(Checkout::Scratch, service, None),
            Step::StopContainer => self.stop_container(),
            Step::BuildThenUp => {
                self.write_file("source/built", version);
                self.pair.succeed("build")?;
                self.pair.succeed("up --no-build")
            }
            Step::UpOne => self.pair.succeed("up --no-deps web"),
            Step::ForceRecreate => self.pair.succeed("up --force-recreate"),
            Step::Scale => self.pair.succeed("up --scale extra=2"),
            Step::RenewVolumes => self.delete_data("up -V"),
            Step::DownWithVolumes => self.delete_data(REMOVE_ALL).and_then(|()| self.up()),
        }
    }

    fn up(&mut self) -> Compared {
        self.pair.succeed("up --remove-orphans")
    }

    fn write_file(&self, name: &str, text: &str) {
        self.pair.on_both(|side| side.folders.write(name, text));
    }

    /// Makes the same edit on both sides, and deploys it. Only Compose shows an edit of a mounted file before that.
    fn deploy(&mut self, edit: impl Fn(&ProjectFolders) + Sync) -> Compared {
        self.pair.on_both(|side| edit(&side.folders));
        self.up()
    }

    fn deploy_file(&mut self, name: &str, text: &str) -> Compared {
        self.deploy(|folders| folders.write(name, text))
    }

    fn delete_data(&mut self, line: &str) -> Compared {
        self.pair.history.record_deletion(&self.pair.project);
        self.pair.succeed(line)
    }

    fn change_checkout(&mut self) -> Compared {
        let is_in_first = self.pair.checkout == Checkout::First;
        self.pair.checkout = if is_in_first { Checkout::Second } else { Checkout::First };
        self.up()
    }

    fn break_and_mend_migration(&mut self, version: &str) -> Compared {
        // Which services a failed `up` has started before its end depends on timing, so all run beforehand.
        self.up()?;

        let name = format!("sql/{version}");
        self.write_file(&name, "");
        if self.pair.command(&["up"])? == 0 {
            let details = "both have deployed a migration that fails".to_owned();
            return Err(failed(FailureKind::BrokenStep, details));
        }
        self.deploy_file(&name, version)
    }

    /// In a stopped project, this fails on both sides.
    fn write_with_exec(&mut self, version: &str) -> Compared {
        let token = data_token(&format!("step{version}-exec"));
        let script = format!("echo {} >>{STORE}/rows", token.trim_end());
        self.pair.command(&["exec", "-T", "db", "sh", "-c", &script]).map(drop)
    }

    /// Runs a service with the script that writes and prints tokens. `volume` is the value of `-v`.
    fn run(&mut self, checkout: Checkout, service: Service, volume: Option<&str>) -> Compared {
        let mut targets = self.pair.project.token_targets(service);
        if service == Service::Tool {
            targets.push(RUN_VOLUME);
        }
        let author = format!("step{}-run", self.pair.outcome.steps_taken);
        let script = run_script(&targets, &author);

        let name = service.name();
        let mut words = vec!["run", "--rm", "-T", "--no-deps"];
        if let Some(volume) = volume {
            words.extend(["-v", volume]);
        }
        words.extend([name.as_str(), "sh", "-c", script.as_str()]);
        self.pair.run(&Run { checkout, service, author: &author, words })
    }

    fn run_after_edit(&mut self, version: &str) -> Compared {
        self.pair.succeed("stop")?;
        self.pair.on_both(|side| {
            side.folders.edit_app(version);
            side.folders.edit_settings(version);
        });

        self.run(self.pair.checkout, Service::Web, None)?;
        self.up()
    }

    fn stop_container(&mut self) -> Compared {
        self.pair.on_both(|side| side.stop_containers(Service::Web));

        // The cluster replaces a stopped container unless that has data.
        let has_data = |mount: &Mount| matches!(mount, Mount::App | Mount::Shared);
        if self.pair.project.web_mounts.iter().any(has_data) {
            self.pair.compare()?;
        }
        self.up()
    }
}
