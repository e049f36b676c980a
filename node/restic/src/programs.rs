//! How restic and rclone are started: with a clean environment and a low priority, and so that they end with this process.

use std::{
    env,
    ffi::OsString,
    fs,
    path::{self, Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use tokio::process::Command;

use crate::{
    activity::Progress,
    error::Error,
    process::{Ending, Launch},
    transcript::Program,
    workspace::Workspace,
};

/// How long restic may make no progress. The leader gives a node 300 seconds.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);

/// The only inherited variables. They describe the way of this machine to any server.
const INHERITED: [&str; 8] = [
    "HTTPS_PROXY",
    "HTTP_PROXY",
    "NO_PROXY",
    "https_proxy",
    "http_proxy",
    "no_proxy",
    "SSL_CERT_DIR",
    "SSL_CERT_FILE",
];

/// The programs of this machine, and the folder for their cache and their temporary files.
#[derive(Clone, Debug)]
pub struct Programs {
    folder: PathBuf,
    /// The `PATH` in which the programs are found.
    pub search_path: OsString,
    /// A program that runs [`crate::relay::main`].
    pub relay_program: PathBuf,
    pub stall_timeout: Duration,
}

impl Programs {
    /// No other process may use `folder`, which is created when it is needed.
    pub fn new(folder: &Path) -> Self {
        // This path stays valid after an upgrade has replaced the file.
        let own_id = fs::read_link("/proc/self").unwrap_or_default();

        Self {
            folder: path::absolute(folder).unwrap_or_else(|_| folder.to_owned()),
            search_path: env::var_os("PATH").unwrap_or_else(|| "/usr/bin:/bin".into()),
            relay_program: Path::new("/proc").join(own_id).join("exe"),
            stall_timeout: STALL_TIMEOUT,
        }
    }

    /// Fails unless restic can be started.
    pub async fn check_restic(&self) -> Result<(), Error> {
        self.restic_version().await.map(drop)
    }

    /// Returns a text such as `restic 0.14.0 compiled with go1.19.8 on linux/amd64`.
    pub(crate) async fn restic_version(&self) -> Result<String, Error> {
        let mut launch = self.launch(Program::Restic, &self.workspace()?);
        launch.command.arg("version");

        Ok(String::from_utf8_lossy(&launch.run().await?.successful()?).into_owned())
    }

    pub(crate) fn cache(&self) -> PathBuf {
        self.folder.join("cache")
    }

    pub(crate) fn workspace(&self) -> Result<Workspace, Error> {
        let parent = self.folder.join("calls");
        Workspace::create(&parent).map_err(|error| Error::of_file(&parent, &error))
    }

    /// Prepares a program that runs in a workspace.
    ///
    /// The three programs in front of it replace themselves, and do what would otherwise need unsafe code after the fork.
    /// Without a session of its own, restic would take the terminal from this process.
    pub(crate) fn launch(&self, program: Program, workspace: &Workspace) -> Launch {
        let mut command = Command::new("setsid");
        command.args(["nice", "setpriv", "--pdeathsig", "INT", "--", program.name()]);

        command.env_clear();
        command.envs(INHERITED.iter().filter_map(|name| Some((name, env::var_os(name)?))));
        command.env("PATH", &self.search_path).env("LC_ALL", "C");
        command.env("HOME", workspace.path()).env("TMPDIR", workspace.path());
        command.current_dir(workspace.path()).stdin(Stdio::null()).stdout(Stdio::piped());

        Launch {
            command,
            program,
            workspace: workspace.clone(),
            ending: Ending::Kill,
            stall_timeout: self.stall_timeout,
            progress: Progress::default(),
        }
    }

    /// Prepares restic for a repository behind a program that speaks like `rclone serve restic --stdio`. The caches of
    /// repositories that were not used for 30 days are deleted.
    pub(crate) fn restic(&self, workspace: &Workspace, route: &Route<'_>) -> Launch {
        let mut launch = self.launch(Program::Restic, workspace);

        launch.command.args(["--quiet", "--cleanup-cache", "--cache-dir"]).arg(self.cache());
        launch.command.arg(format!("--option=rclone.program={}", route.program));
        launch.command.env("RESTIC_REPOSITORY", format!("rclone:{}", route.remote));
        launch.command.env("RESTIC_PASSWORD", route.password);
        launch
    }
}

/// The way of restic to a repository.
pub(crate) struct Route<'r> {
    /// A command line.
    pub(crate) program: &'r str,
    /// The last argument of that command.
    pub(crate) remote: &'r str,
    pub(crate) password: &'r str,
}
