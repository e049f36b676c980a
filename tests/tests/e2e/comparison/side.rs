//! One of the two ways to run the project, and what a user sees of it.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{Read, Write},
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use serde_json::Value;

use super::{
    folder::{Checkout, ProjectFolders, succeed},
    machines::Site,
    mounts::Mount,
    project::{ImageTag, Project, Service, store_image},
    sequence::Sequence,
    tokens::{ContainerFiles, Reading, Replica},
};
use crate::{network::within, routers::clients::get};

/// The time after which a command counts as hung, as an argument of `timeout`.
const COMMAND_TIMEOUT: &str = "3m";

const ENGINE_TIMEOUT: Duration = Duration::from_secs(60);

/// Which program runs the project.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Tool {
    Compose,
    Swarmctl,
}

pub(super) struct Side {
    tool: Tool,
    site: Site,
    project_name: String,
    pub(super) folders: ProjectFolders,
}

/// How a command has ended.
pub(super) struct CommandResult {
    pub(super) code: Option<i32>,
    pub(super) stdout: String,
    pub(super) stderr: String,
}

/// What runs, and what it can read.
#[derive(Default, PartialEq)]
pub(super) struct Observation {
    /// The main process of each running container.
    pub(super) processes: BTreeMap<Replica, u64>,
    pub(super) readings: BTreeSet<Reading>,
}

struct RunningContainer {
    engine: PathBuf,
    id: String,
    files: ContainerFiles,
}

impl Side {
    /// Creates all that the project needs before its first `up`.
    pub(super) fn prepare(tool: Tool, site: &Site, sequence: &Sequence) -> Self {
        let project = &sequence.project;
        let folders = ProjectFolders::new(sequence);
        let side = Self { tool, site: site.clone(), project_name: project.name(), folders };

        side.tag_image(project);
        if project.db_mounts.contains(&Mount::External) {
            let key = Mount::External.volume().expect("it is a volume");
            docker(&site.external_engine, &["volume", "create", &project.volume_name(key)]);
        }
        side
    }

    /// Points a moving tag at the project's present version of the image.
    pub(super) fn tag_image(&self, project: &Project) {
        if project.image_tag == ImageTag::Moving {
            let image = store_image(project.image_version);
            docker(&self.site.own_engine, &["tag", &image, &project.db_image()]);
        }
    }

    /// Runs a command of Compose. `swarmctl up` always detaches, builds and waits, so Compose gets the flags for that.
    pub(super) fn run(&self, checkout: Checkout, words: &[&str]) -> CommandResult {
        let has = |word: &str| words.contains(&word);
        let flags: &[&str] = match self.tool {
            Tool::Compose if has("up") && has("--no-build") => &["--wait"],
            Tool::Compose if has("up") => &["--wait", "--build"],
            Tool::Swarmctl if has("down") && has("-v") => &["--yes"],
            Tool::Compose | Tool::Swarmctl => &[],
        };

        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", self.site.namespace.display()));
        command.args(["timeout", "--foreground", COMMAND_TIMEOUT]);
        command.args(&self.site.program).args(words).args(flags);
        command.current_dir(self.folders.path(checkout)).stdin(Stdio::null());
        command.env("PWD", self.folders.path(checkout));
        command.env("DOCKER_HOST", engine_address(&self.site.own_engine));
        command.env("HOST_FOLDER", self.folders.host_folder());
        // Compose is a short process, which would spend much of its time collecting garbage.
        command.env("GOGC", "800");
        command.env_remove("DOCKER_CONTEXT").env_remove("SWARM_CONTEXT").env_remove("CI");
        for variable in ["DOCKER_CONFIG", "XDG_STATE_HOME"] {
            command.env(variable, self.folders.home());
        }

        let output = command.output().expect("nsenter starts");
        CommandResult {
            code: output.status.code(),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }

    pub(super) fn observe(&self) -> Observation {
        let mut observation = Observation::default();
        for RunningContainer { files, .. } in self.containers() {
            observation.processes.insert(files.replica, files.pid);
            observation.readings.extend(files.read_tokens());
        }
        observation
    }

    /// Returns what a visitor of the published port gets.
    pub(super) fn served(&self, port: u64) -> Option<String> {
        let address = format!("{}:{port}", self.site.host);
        within(&self.site.namespace, || get(&address, "/conf/setting")).ok()
    }

    /// Writes a new token through each mount of each running container.
    pub(super) fn write_tokens(&self, project: &Project, step_number: usize) {
        for RunningContainer { files, .. } in self.containers() {
            let Replica { service, index } = files.replica;
            let author = format!("step{step_number}-{}{}", service.name(), index + 1);
            for target in project.token_targets(service) {
                files.write_token(target, &author);
            }
        }
    }

    /// Stops the containers of a service with `docker stop`.
    pub(super) fn stop_containers(&self, service: Service) {
        for container in self.containers() {
            if container.files.replica.service == service {
                docker(&container.engine, &["stop", &container.id]);
            }
        }
    }

    /// Returns the running containers of the project. The migration runs only for a moment, and is left out.
    fn containers(&self) -> Vec<RunningContainer> {
        // This is `{"label":["com.docker.compose.project=NAME"]}`.
        let name = &self.project_name;
        let filter = format!("%7B%22label%22%3A%5B%22com.docker.compose.project%3D{name}%22%5D%7D");

        let mut found: Vec<RunningContainer> = Vec::new();
        for engine in &self.site.engines {
            let listed = ask_engine(engine, &format!("/containers/json?filters={filter}"));
            for entry in listed.as_array().expect("a list of containers") {
                let label = entry["Labels"]["com.docker.compose.service"].as_str();
                let is_labelled = |service: &Service| label == Some(service.name().as_str());
                let Some(service) = Service::ALL.into_iter().find(is_labelled) else { continue };
                if service == Service::Migrate {
                    continue;
                }

                let id = entry["Id"].as_str().expect("an ID").to_owned();
                let Some(pid) = main_process(engine, &id) else { continue };
                let siblings = found.iter().filter(|other| other.files.replica.service == service);
                let replica = Replica { service, index: siblings.count() };
                let files = ContainerFiles { replica, pid };
                found.push(RunningContainer { engine: engine.clone(), id, files });
            }
        }
        found
    }
}

/// Returns the ID of a container's main process, unless the container has ended.
fn main_process(engine: &Path, container: &str) -> Option<u64> {
    let details = ask_engine(engine, &format!("/containers/{container}/json"));
    details["State"]["Pid"].as_u64().filter(|pid| *pid > 0)
}

/// Reads from the API of an engine. That happens several times in each step, so it starts no `docker`.
fn ask_engine(socket: &Path, path: &str) -> Value {
    let mut stream = UnixStream::connect(socket).expect("the engine listens");
    stream.set_read_timeout(Some(ENGINE_TIMEOUT)).expect("a timeout can be set");
    let request = format!("GET {path} HTTP/1.0\r\nHost: docker\r\n\r\n");
    stream.write_all(request.as_bytes()).expect("the engine reads");

    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("the engine answers");
    let (_, body) = answer.split_once("\r\n\r\n").expect("the answer has a body");
    serde_json::from_str(body).expect("JSON")
}

#[track_caller]
fn docker(socket: &Path, words: &[&str]) {
    succeed(Command::new("docker").arg("--host").arg(engine_address(socket)).args(words));
}

fn engine_address(socket: &Path) -> String {
    format!("unix://{}", socket.display())
}
