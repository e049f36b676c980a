//! Tests of the process executor with real processes and the real shim, across restarts of the daemon.
#![allow(clippy::tests_outside_test_module, reason = "the whole file is tests")]
#![allow(clippy::print_stderr, reason = "skipped checks are reported")]

mod files;
mod health;
mod ingress;
mod isolation;
mod life;
mod limits;
mod logs;
mod payloads;
mod signals;
mod survival;
mod volumes;

use std::{
    cell::RefCell,
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    rc::Rc,
    time::Duration,
};

use actors::agent::traits::{Controller, Executor, ExecutorError, Payloads};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use node::{
    executor::{Config, ProcessExecutor},
    shim::{Claim, ProcessSpec, Started, TaskDirectory},
};
use protocol::wire::{self, task_spec::Runtime};
use tokio::time::{sleep, timeout};

/// The maximum wait on a slow, busy machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// A node's folder of tasks, and the executor of its current daemon.
struct World {
    folder: tempfile::TempDir,
    /// The folder for the secrets and configs of the tasks.
    memory: tempfile::TempDir,
    /// The secrets and configs that managers have assigned to the node.
    payloads: Payloads,
    executor: RefCell<Rc<ProcessExecutor>>,
}

impl World {
    fn new() -> Self {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let private = fs::Permissions::from_mode(0o700);
        let memory = tempfile::Builder::new().permissions(private).tempdir_in("/dev/shm");
        let memory = memory.expect("a folder in memory");
        let executor = RefCell::new(Rc::new(ProcessExecutor::new(config(folder.path()))));
        let world = Self { folder, memory, payloads: Payloads::default(), executor };
        world.restart();
        world
    }

    /// Replaces the daemon by a new one.
    fn restart(&self) {
        self.restart_with(|_| {});
    }

    /// Replaces the daemon by a new one with another configuration.
    fn restart_with(&self, change: impl FnOnce(&mut Config)) {
        let payload_folder = self.memory.path().to_owned();
        let mut config = Config { payload_folder, ..config(self.folder.path()) };
        change(&mut config);
        *self.executor.borrow_mut() = Rc::new(ProcessExecutor::new(config));
    }

    fn executor(&self) -> Rc<ProcessExecutor> {
        self.executor.borrow().clone()
    }

    fn controller(&self, id: &str, script: &str) -> Rc<dyn Controller> {
        self.resolve(&self.task(id, script)).expect("it can run here")
    }

    fn resolve(&self, task: &wire::Task) -> Result<Rc<dyn Controller>, ExecutorError> {
        self.executor().controller(task, &self.payloads)
    }

    /// Prepares and starts a task that a test has customized.
    async fn start(&self, task: &wire::Task) -> Rc<dyn Controller> {
        let controller = self.resolve(task).expect("it can run here");
        controller.prepare().await.expect("prepared");
        controller.start().await.expect("started");
        controller
    }

    /// Prepares and starts a task.
    async fn run(&self, id: &str, script: &str) -> Rc<dyn Controller> {
        self.start(&self.task(id, script)).await
    }

    /// The id of a task. It is unique among all worlds, because processes are searched by the id of
    /// their task.
    fn id(&self, name: &str) -> String {
        let world = self.folder.path().file_name().expect("a name").to_string_lossy();
        format!("{name}{world}")
    }

    fn task(&self, name: &str, script: &str) -> wire::Task {
        task(&self.id(name), script)
    }

    fn directory(&self, name: &str) -> TaskDirectory {
        TaskDirectory::new(self.folder.path().join(self.id(name)))
    }

    /// The process ids of a task's shim and of its main process.
    fn processes(&self, id: &str) -> (i32, i32) {
        let directory = self.directory(id);
        let claim = directory.read::<Claim>().expect("readable").expect("claimed");
        let started = directory.read::<Started>().expect("readable").expect("started");
        (claim.shim.expect("a shim").pid, started.main.expect("a process").pid)
    }

    fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }
}

impl Drop for World {
    /// Kills the processes that a failed test has left.
    fn drop(&mut self) {
        for entry in fs::read_dir(self.folder.path()).into_iter().flatten().flatten() {
            let directory = TaskDirectory::new(entry.path());
            if let Ok(Some(Claim { shim: Some(shim) })) = directory.read()
                && shim.open().is_ok_and(|found| found.is_some())
            {
                kill(Pid::from_raw(shim.pid), Signal::SIGKILL).ok();
            }
            let instructions = directory.read::<ProcessSpec>().ok().flatten();
            for group in instructions.unwrap_or_default().control_groups {
                group.kill();
                group.remove().ok();
            }
        }
    }
}

fn config(folder: &Path) -> Config {
    let program = env!("CARGO_BIN_EXE_swarmd").into();
    Config {
        program,
        output_file_bytes_max: 4096,
        control_group_parent: "swarm-test".to_owned(),
        ..Config::new(folder.to_owned())
    }
}

fn task(id: &str, script: &str) -> wire::Task {
    let container = wire::ContainerSpec {
        image: "host".to_owned(),
        command: ["sh", "-c", script].map(str::to_owned).to_vec(),
        stop_grace_period: Some(prost_types::Duration { seconds: 1, nanos: 0 }),
        ..Default::default()
    };
    let spec =
        wire::TaskSpec { runtime: Some(Runtime::Container(container)), ..Default::default() };
    wire::Task { id: id.to_owned(), spec: Some(spec), ..Default::default() }
}

fn container(task: &mut wire::Task) -> &mut wire::ContainerSpec {
    let Some(Runtime::Container(container)) = &mut task.spec.as_mut().expect("a spec").runtime
    else {
        panic!("it is a container")
    };
    container
}

/// Changes the last byte of a record.
fn damage(world: &World, record: &str) {
    let path = world.directory("a").path().join(record);
    let mut bytes = fs::read(&path).expect("written");
    *bytes.last_mut().expect("not empty") ^= 1;
    fs::write(&path, bytes).expect("written");
}

fn send(pid: i32, signal: Signal) {
    kill(Pid::from_raw(pid), signal).expect("sent");
}

fn lives(pid: i32) -> bool {
    // A zombie has ended.
    let status = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    status
        .rsplit(')')
        .next()
        .is_some_and(|rest| !matches!(rest.trim().chars().next(), None | Some('Z')))
}

async fn eventually(what: &str, holds: impl Fn() -> bool) {
    let waited = async {
        while !holds() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    assert!(timeout(WAIT_TIMEOUT, waited).await.is_ok(), "{what}");
}

async fn end(controller: &Rc<dyn Controller>) -> Result<(), ExecutorError> {
    timeout(WAIT_TIMEOUT, controller.wait()).await.expect("it ends")
}

fn exit(code: i32) -> Result<(), ExecutorError> {
    Err(ExecutorError::Exit { code, reason: None })
}
