//! Runs tasks as processes of this machine. Each one has a shim, which continues to run when the
//! daemon stops.
//!
//! This executor only supports the image `host`, the machine's own file system. Other images need
//! another executor.

mod attach;
mod cgroup_hierarchies;
mod cleanup;
mod controller;
mod description;
mod environment;
mod exec;
mod forwarding;
mod health_check;
mod limits;
mod listening;
mod logs;
mod mounts;
mod open_files;
mod orphans;
mod output_history;
mod payloads;
mod ports;
mod process_spec;
mod shim_handle;
mod start_error;
mod start_signal;
mod stop_signal;
mod task_process;
mod ulimits;
mod unsupported_spec;
mod volumes;

use std::{cell::OnceCell, collections::BTreeSet, fs, io, net::IpAddr, path::PathBuf, rc::Rc};

use actors_agent::agent::traits::{Controller, Executor, ExecutorError, Payloads};
use futures_util::future::{LocalBoxFuture, join_all};
use node_ingress::Ingress;
use node_os::{error_chain::error_chain, interfaces::source_addresses};
use node_shim::{Exit, ProcessSpec, Started, TaskDirectory, Ulimit};
use protocol::{id::TaskId, wire};

use self::{
    cgroup_hierarchies::CgroupHierarchies,
    cleanup::CleanupQueue,
    controller::ProcessController,
    exec::TaskExec,
    forwarding::TaskForwarding,
    limits::TaskLimits,
    logs::{OutputWrites, TaskLogs},
    open_files::OpenFiles,
    output_history::OutputHistory,
    task_process::TaskProcess,
    unsupported_spec::UnsupportedSpec,
};

pub use self::{unsupported_spec::is_name, volumes::ProcessVolumes};
pub use open_files::raise as raise_open_files;

/// Settings of the executor and of the node description.
#[derive(Clone, Debug)]
pub struct Config {
    /// The folder that contains one directory per task. Its path is absolute, and only its owner has access.
    pub folder: PathBuf,
    /// The folder for the secrets and configs of tasks. It must be on a tmpfs.
    pub payload_folder: PathBuf,
    /// The folder that contains one directory per local volume. Its path is absolute.
    pub volume_folder: PathBuf,
    /// The daemon's own executable, which also runs as shim.
    pub program: PathBuf,
    /// The hostname to report instead of the machine's own.
    pub hostname: Option<String>,
    /// The generic resources to report.
    pub generic_resources: Vec<wire::GenericResource>,
    /// The maximum size of one output file of a task in bytes.
    pub output_file_bytes_max: u64,
    /// The number of output files that are kept per task.
    pub output_files_max: u32,
    /// The maximum output of ended tasks that is kept per service in bytes.
    pub ended_output_bytes_max: u64,
    /// The control group, relative to the top of each hierarchy, that contains the groups of tasks.
    pub control_group_parent: String,
    /// The daemon's limit of open files. Its tasks use a part of them.
    pub daemon_open_files_max: u64,
    /// The limit of open files for tasks whose spec does not set one. `None` means the daemon's own limit.
    pub open_files: Option<Ulimit>,
    /// The proxy for ports in ingress mode. Without one, they are not forwarded.
    pub ingress: Option<Ingress>,
    /// An address of this node that its interfaces may not show, because it is translated.
    pub advertised_ip: Option<IpAddr>,
}

impl Config {
    /// Returns the default settings, with the folder for tasks.
    pub fn new(folder: PathBuf) -> Self {
        Self {
            volume_folder: folder.with_added_extension("volumes"),
            folder,
            payload_folder: "/dev/shm/swarmd".into(),
            program: "/proc/self/exe".into(),
            hostname: None,
            generic_resources: Vec::new(),
            output_file_bytes_max: 10 * 1024 * 1024,
            output_files_max: 3,
            ended_output_bytes_max: 100 * 1024 * 1024,
            control_group_parent: "swarm".into(),
            daemon_open_files_max: open_files::limit(),
            open_files: None,
            ingress: None,
            advertised_ip: None,
        }
    }
}

/// State that the tasks of one executor share.
#[derive(Debug)]
struct Shared {
    config: Config,
    removal: CleanupQueue,
    outputs: OutputHistory,
    writes: OutputWrites,
    files: OpenFiles,
    listeners: listening::ListenerProbes,
}

/// Runs tasks as processes. Requires a tokio runtime with I/O and time enabled.
#[derive(Debug)]
pub struct ProcessExecutor {
    shared: Rc<Shared>,
    hierarchies: OnceCell<Rc<CgroupHierarchies>>,
}

impl ProcessExecutor {
    /// Creates an executor. This reads and starts nothing.
    pub fn new(config: Config) -> Self {
        let shared = Shared {
            files: OpenFiles::of(config.daemon_open_files_max),
            config,
            removal: CleanupQueue::default(),
            outputs: OutputHistory::default(),
            writes: OutputWrites::default(),
            listeners: listening::ListenerProbes::new(),
        };
        Self { shared: Rc::new(shared), hierarchies: OnceCell::new() }
    }

    /// Describes the control groups, or says why a controller cannot be used.
    pub fn check_cgroups(&self) -> Result<String, String> {
        let found = CgroupHierarchies::find(&self.shared.config.control_group_parent);
        found.missing.values().next().cloned().map_or_else(|| Ok(found.describe()), Err)
    }

    /// Returns the local volumes of processes.
    pub fn volumes(&self) -> ProcessVolumes {
        let Config { folder, volume_folder, .. } = &self.shared.config;
        ProcessVolumes { folder: volume_folder.clone(), tasks: folder.clone() }
    }

    /// Stops all tasks at the same time for a shutdown of the machine. Returns the first error.
    pub async fn interrupt_all(&self) -> Result<(), ExecutorError> {
        let task_ids = self.folder_names().map_err(|error| self.unreadable(&error))?;
        let results = join_all(task_ids.iter().map(|task_id| self.interrupt(task_id))).await;
        results.into_iter().collect()
    }

    /// Stops a task that may be running, with its signal and its grace period. The task is marked
    /// first, so that an exit with 0 does not count as its completion.
    async fn interrupt(&self, task_id: &str) -> Result<(), ExecutorError> {
        let directory = TaskDirectory::new(self.shared.config.folder.join(task_id));
        let has_never_started = matches!(directory.read::<Started>(), Ok(None));
        let has_ended = matches!(directory.read::<Exit>(), Ok(Some(_)));
        if has_never_started || has_ended {
            return Ok(());
        }

        directory.mark_interrupted();
        TaskProcess::found(directory, self.shared.clone()).shutdown().await
    }

    fn instructions(&self, task: &wire::Task) -> Result<ProcessSpec, ExecutorError> {
        let hierarchies = self.hierarchies();
        let config = &self.shared.config;
        let node = description::describe(config, &hierarchies).map_err(|error| unable(&error))?;
        let unmet = TaskLimits::of(task).unenforceable(&hierarchies);
        if !unmet.is_empty() {
            tracing::warn!(
                task_id = task.id,
                limits = unmet.join(", "),
                "task resource limits not enforced"
            );
        }
        let mut process = process_spec::process_spec(task, &node, &hierarchies, config)
            .map_err(|error| refused(&error))?;
        if let Some(ingress) = &config.ingress {
            forwarding::add_own_ports(&mut process, task, ingress)?;
        }
        Ok(process)
    }

    /// Returns the usable cgroup hierarchies. They are detected once.
    fn hierarchies(&self) -> Rc<CgroupHierarchies> {
        let find = || {
            let found = CgroupHierarchies::find(&self.shared.config.control_group_parent);
            for (controller, reason) in &found.missing {
                tracing::warn!(
                    controller = controller.name(),
                    reason,
                    "cgroup controller unavailable, limits not enforced"
                );
            }
            Rc::new(found)
        };
        self.hierarchies.get_or_init(find).clone()
    }

    fn folder_names(&self) -> io::Result<Vec<String>> {
        let entries = match fs::read_dir(&self.shared.config.folder) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut names = Vec::new();
        for entry in entries {
            let entry = entry?;
            // Other files in the folder are not tasks.
            if entry.file_type()?.is_dir() {
                names.extend(entry.file_name().into_string());
            }
        }
        Ok(names)
    }

    fn unreadable(&self, error: &io::Error) -> ExecutorError {
        let folder = self.shared.config.folder.display();
        ExecutorError::Failed(format!("{folder} cannot be read: {error}"))
    }
}

impl Executor for ProcessExecutor {
    fn describe(&self) -> LocalBoxFuture<'static, Result<wire::NodeDescription, ExecutorError>> {
        let (shared, hierarchies) = (self.shared.clone(), self.hierarchies());
        Box::pin(async move {
            let machine = description::describe(&shared.config, &hierarchies)
                .map_err(|error| unable(&error))?;
            let addresses = BTreeSet::from_iter(
                source_addresses().into_iter().chain(shared.config.advertised_ip),
            );
            Ok(wire::NodeDescription {
                addresses: addresses.iter().map(IpAddr::to_string).collect(),
                ..machine
            })
        })
    }

    fn controller(
        &self,
        task: &wire::Task,
        payloads: &Payloads,
    ) -> Result<Rc<dyn Controller>, ExecutorError> {
        if !is_name(&task.id) {
            return Err(refused(&UnsupportedSpec::TaskId(task.id.clone())));
        }
        let directory = TaskDirectory::new(self.shared.config.folder.join(&task.id));
        let instructions = match directory.read() {
            // Prepared by an earlier daemon, possibly with other settings.
            Ok(Some(recorded)) => recorded,
            Ok(None) | Err(node_shim::Error::Damaged { .. }) => self.instructions(task)?,
            Err(error) => return Err(failed(&error)),
        };
        let (task, payloads, shared) = (task.clone(), payloads.clone(), self.shared.clone());
        let ports = ports::host_ports(&task);
        let forwarding = TaskForwarding::of(&task, &instructions, &directory, &shared);
        let logs = TaskLogs::new(directory.clone(), shared.clone());
        let exec = TaskExec { directory: directory.clone(), shared: shared.clone() };
        let process = TaskProcess::new(directory, instructions, task, payloads, shared);
        Ok(Rc::new(ProcessController::new(process, ports, forwarding, logs, exec)))
    }

    /// Tries to remove every unknown task and returns the first error.
    fn retain(
        &self,
        known: BTreeSet<TaskId>,
    ) -> LocalBoxFuture<'static, Result<(), ExecutorError>> {
        let names = self.folder_names().map_err(|error| self.unreadable(&error));
        let shared = self.shared.clone();
        Box::pin(async move {
            let unknown = names?.into_iter().filter(|name| !known.contains(&TaskId::from(&**name)));
            let processes: Vec<_> = unknown
                .map(|name| {
                    let directory = TaskDirectory::new(shared.config.folder.join(name));
                    TaskProcess::found(directory, shared.clone())
                })
                .collect();
            // Concurrently, because each task may use its whole grace period.
            join_all(processes.iter().map(TaskProcess::remove)).await.into_iter().collect()
        })
    }
}

/// Converts an error. Failures of the machine are temporary and do not concern the task; damaged
/// records are permanent.
fn failed(error: &node_shim::Error) -> ExecutorError {
    match error {
        node_shim::Error::Damaged { .. } => ExecutorError::Failed(error_chain(error)),
        node_shim::Error::Failed { .. } | node_shim::Error::System { .. } => {
            ExecutorError::Temporary(error_chain(error))
        }
    }
}

fn unable(error: &io::Error) -> ExecutorError {
    ExecutorError::Temporary(error.to_string())
}

fn refused(error: &UnsupportedSpec) -> ExecutorError {
    ExecutorError::Failed(error.to_string())
}
