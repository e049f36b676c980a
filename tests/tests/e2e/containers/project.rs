//! What a Compose project gets from the engine of the machine that deploys it, and what `down --volumes` deletes.

use std::{fs, os::unix::fs::symlink, process::Stdio};

use serde_json::json;
use tempfile::TempDir;

use super::registry::{LOGIN, Registry};
use crate::{
    daemon::{Daemon, Place, eventually, swarmctl},
    docker_engine::Engine,
    volume_data::assert_has,
    volumes::await_output,
};

/// A manager with an engine, and a folder for the project `shop`, whose service is `web`.
struct Machine {
    manager: Daemon,
    engine: Engine,
    folder: TempDir,
}

impl Machine {
    fn start() -> Self {
        let engine = Engine::isolated();
        let place =
            Place { network: Some(engine.network()), engine: engine.host(), ..Place::here("m1") };
        let mut manager = Daemon::at(place);
        manager.launch();
        await_output(&manager, "node ls", "READY");

        Self { manager, engine, folder: TempDir::new().expect("a folder") }
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.folder.path().join(name);
        fs::create_dir_all(path.parent().expect("a folder")).expect("it can be created");
        fs::write(path, text).expect("it can be written");
    }

    /// Writes a compose file in which `web` has these keys.
    fn write_project(&self, name: &str, keys: &str) {
        let quick = "stop_signal: SIGKILL, deploy: {update_config: {monitor: 1s}}";
        let web = format!("{{command: sleep 1000, {quick}, {keys}}}");
        let volumes = "{data: {}, kept: {external: true}}";
        self.write(name, &format!("{{name: shop, services: {{web: {web}}}, volumes: {volumes}}}"));
    }

    /// Runs `swarmctl` in the folder, and returns both its outputs.
    fn try_run(&self, line: &str) -> Result<String, String> {
        let mut command = swarmctl(&self.manager.socket(), &Vec::from_iter(line.split(' ')));
        command.current_dir(self.folder.path()).stdin(Stdio::null());
        command.env("DOCKER_HOST", self.engine.host());
        for variable in ["DOCKER_CONFIG", "XDG_STATE_HOME"] {
            command.env(variable, self.folder.path());
        }

        let output = command.output().expect("swarmctl starts");
        let text = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    #[track_caller]
    fn run(&self, line: &str) -> String {
        self.try_run(line).unwrap_or_else(|error| panic!("{line}: {error}"))
    }
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn project_runs_what_its_folder_and_its_engine_have() {
    let machine = Machine::start();

    image_of_this_machine_is_deployed(&machine);
    link_to_a_new_release_changes_the_files_but_not_the_data(&machine);
    slow_first_start_outlasts_its_health_check(&machine);
    pull_lets_the_next_up_follow_the_tag(&machine);
    down_deletes_only_the_own_volumes(&machine);
}

fn image_of_this_machine_is_deployed(machine: &Machine) {
    machine.write_project("compose.yml", "image: 'app:1'");

    for word in ["one", "two"] {
        machine.engine.import("app:1", &format!("ENV WORD={word}"));
        assert_has(&machine.run("up"), "app:1 is the image of this machine");
        assert_has(&machine.run("exec web busybox env"), &format!("WORD={word}"));
    }
    assert_has(&machine.run("up"), "Keeping service shop_web");

    machine.engine.docker("rmi app:1");
    assert_has(&machine.run("up"), "Keeping service shop_web");
}

fn link_to_a_new_release_changes_the_files_but_not_the_data(machine: &Machine) {
    let current = machine.folder.path().join("current");
    for release in ["first", "second"] {
        let keys = "image: 'app:1', volumes: [./site:/site:ro, ./uploads:/uploads]";
        machine.write_project(&format!("{release}/compose.yml"), keys);
        machine.write(&format!("{release}/site/page"), release);
        machine.write(&format!("{release}/uploads/file"), release);
        fs::remove_file(&current).ok();
        symlink(release, &current).expect("a link");

        machine.run("-f current/compose.yml up");
        assert_eq!(machine.run("exec web cat /site/page /uploads/file"), format!("{release}first"));
    }
    assert_has(&machine.run("-f current/compose.yml up"), "Keeping service shop_web");
}

fn slow_first_start_outlasts_its_health_check(machine: &Machine) {
    // The check fails until it has run five times in one container.
    let test = "echo >>/checks; [ $$(busybox wc -l </checks) -gt 5 ]";
    let check = format!("{{test: '{test}', interval: 500ms, retries: 1}}");
    machine.write_project("compose.yml", &format!("image: 'app:1', healthcheck: {check}"));

    machine.run("up");

    assert!(!machine.run("ps --all").contains("Failed"));
}

fn pull_lets_the_next_up_follow_the_tag(machine: &Machine) {
    let registry = Registry::start(&machine.engine);
    registry.release();
    let logins = json!({ "auths": { &registry.address: { "auth": LOGIN } } });
    machine.write("config.json", &logins.to_string());
    machine.write_project("compose.yml", &format!("image: '{}/app:1'", registry.address));
    machine.run("up --with-registry-auth");

    let looks_up = |line| {
        let before = registry.count("/v2/app/manifests/1");
        machine.run(line);
        registry.count("/v2/app/manifests/1") > before
    };
    assert_eq!(["up", "pull", "up", "up"].map(looks_up), [false, true, true, false]);
}

fn down_deletes_only_the_own_volumes(machine: &Machine) {
    machine.engine.docker("volume create kept");
    machine.write("sent/file", "sent");
    let volumes = "[data:/data, kept:/kept, ./sent:/sent, /anonymous]";
    machine.engine.import("app:2", "VOLUME /declared");
    machine.write_project("compose.yml", &format!("image: 'app:2', volumes: {volumes}"));
    machine.run("up --send-files --reset-mounts");

    let refusal = machine.try_run("down -v").expect_err("it cannot ask");
    assert_has(&refusal, "To be deleted: volume shop_data on m1");
    assert_has(&machine.run("ps"), "Running");

    machine.run("down -v --yes");
    eventually("two volumes", || {
        let listed = machine.engine.docker("volume ls --quiet");
        match Vec::from_iter(listed.lines())[..] {
            ["kept", sent] if sent.starts_with("shop_sent-") => Ok(()),
            _ => Err(listed),
        }
    });
}
