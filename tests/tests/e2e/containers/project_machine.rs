//! One machine on which tests deploy a Compose project.

use std::{
    fs,
    process::{Command, Stdio},
};

use tempfile::TempDir;

use crate::{
    daemon::{Daemon, Place, binary, eventually, swarmctl},
    docker_engine::{Engine, IMAGE},
    volumes::await_output,
};

/// A manager with an engine, and a folder for the project `shop`, whose service is `web`.
pub(crate) struct Machine {
    pub(crate) manager: Daemon,
    pub(crate) engine: Engine,
    pub(crate) folder: TempDir,
}

impl Machine {
    pub(crate) fn start() -> Self {
        let engine = Engine::isolated();
        let place =
            Place { network: Some(engine.network()), engine: engine.host(), ..Place::here("m1") };
        let mut manager = Daemon::at(place);
        manager.launch();
        await_output(&manager, "node ls", "READY");

        Self { manager, engine, folder: TempDir::new().expect("a folder") }
    }

    pub(crate) fn write(&self, name: &str, text: &str) {
        let path = self.folder.path().join(name);
        fs::create_dir_all(path.parent().expect("a folder")).expect("it can be created");
        fs::write(path, text).expect("it can be written");
    }

    pub(crate) fn rename(&self, from: &str, to: &str) {
        fs::rename(self.folder.path().join(from), self.folder.path().join(to))
            .expect("it can be moved");
    }

    /// Writes a compose file in which `web` has these keys.
    pub(crate) fn write_project(&self, name: &str, keys: &str) {
        let quick = "stop_signal: SIGKILL, deploy: {update_config: {monitor: 1s}}";
        let web = format!("{{command: sleep 1000, {quick}, {keys}}}");
        let volumes = "{data: {}, kept: {external: true}}";
        self.write(name, &format!("{{name: shop, services: {{web: {web}}}, volumes: {volumes}}}"));
    }

    /// Runs `swarmctl` in the folder, and returns both its outputs.
    pub(crate) fn try_run(&self, line: &str) -> Result<String, String> {
        self.outputs(swarmctl(&self.manager.socket(), &Vec::from_iter(line.split(' '))))
    }

    /// The same with the file of an operator in the folder, from the network of the manager.
    pub(crate) fn run_as(&self, operator: &str, line: &str) -> Result<String, String> {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", self.engine.network().display())).arg(binary("swarmctl"));
        command.arg("--context").arg(self.folder.path().join(operator)).args(line.split(' '));

        self.outputs(command)
    }

    /// Runs `swarmctl` in the folder, and returns its exit code with both its outputs.
    pub(crate) fn exit_code_and_output(&self, line: &str) -> (Option<i32>, String) {
        self.execute(swarmctl(&self.manager.socket(), &Vec::from_iter(line.split(' '))))
    }

    fn outputs(&self, command: Command) -> Result<String, String> {
        let (code, text) = self.execute(command);
        if code == Some(0) { Ok(text) } else { Err(text) }
    }

    fn execute(&self, mut command: Command) -> (Option<i32>, String) {
        command.current_dir(self.folder.path()).stdin(Stdio::null());
        command.env("DOCKER_HOST", self.engine.host()).env_remove("CI");
        for variable in ["DOCKER_CONFIG", "XDG_STATE_HOME"] {
            command.env(variable, self.folder.path());
        }

        let output = command.output().expect("swarmctl starts");
        let text = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
        (output.status.code(), text)
    }

    /// Writes a compose file with these services. `*quick` has the keys of one that runs on and stops at once.
    pub(crate) fn write_services(&self, services: &str) {
        let quick = format!(
            "{{image: '{IMAGE}', stop_signal: SIGKILL, deploy: {{update_config: {{monitor: 1s}}}}}}"
        );
        self.write("compose.yml", &format!("{{name: shop, x-quick: &quick {quick}, volumes: {{data: }}, services: {{{services}}}}}"));
    }

    /// Returns a text that changes whenever the container of a service is replaced or started again.
    #[track_caller]
    pub(crate) fn present_run(&self, service: &str) -> String {
        let container = self.engine.inspect(&self.container(service));
        format!("{} {}", container["Id"], container["State"]["StartedAt"])
    }

    /// Returns the name or the ID of the running container of a service.
    #[track_caller]
    pub(crate) fn container(&self, service: &str) -> String {
        let name = format!("shop_{service}");
        eventually("a container", || self.engine.running(&name)?.pop().ok_or_else(String::new))
    }

    #[track_caller]
    pub(crate) fn shell(&self, service: &str, script: &str) -> String {
        self.engine.shell(&self.container(service), script)
    }

    #[track_caller]
    pub(crate) fn run(&self, line: &str) -> String {
        self.try_run(line).unwrap_or_else(|error| panic!("{line}: {error}"))
    }
}
