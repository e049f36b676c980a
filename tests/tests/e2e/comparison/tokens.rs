//! Writes and reads the tokens of containers. A token is a line of a file.
//!
//! A running container is reached through its root folder in `/proc`, which shows its mounts and needs no process.

use std::{
    collections::BTreeSet,
    fmt, fs,
    io::Write,
    path::{Path, PathBuf},
};

use super::project::Service;

/// All paths at which any container can have a mount, or a file that tells its version.
const PATHS: [&str; 19] = [
    "/app",
    "/app.conf",
    "/built",
    "/cache",
    "/conf",
    "/data",
    "/external",
    "/files",
    "/host",
    "/link",
    "/media",
    "/modules",
    "/outer",
    RUN_FOLDER,
    RUN_VOLUME,
    "/shared",
    "/state.db",
    "/store",
    "/word",
];

/// The targets of `run -v`.
pub(super) const RUN_FOLDER: &str = "/run-folder";
pub(super) const RUN_VOLUME: &str = "/run-volume";

/// The exit code of a run. Neither program uses it for its own failures.
pub(super) const RUN_EXIT_CODE: i32 = 3;

/// Begins the tokens that exist only once. All other tokens come from the repository or from an image.
const DATA_PREFIX: &str = "data ";

/// Returns a line that counts as data.
pub(super) fn data_token(text: &str) -> String {
    format!("{DATA_PREFIX}{text}\n")
}

/// A container, in terms that are the same on both sides.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Replica {
    pub(super) service: Service,
    /// Counts the running containers of the service, from 0.
    pub(super) index: usize,
}

impl Replica {
    pub(super) fn first_of(service: Service) -> Self {
        Self { service, index: 0 }
    }
}

/// One token that one container can read.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Reading {
    pub(super) replica: Replica,
    /// The path of the file in the container.
    pub(super) file: PathBuf,
    pub(super) token: String,
}

impl Reading {
    pub(super) fn is_data(&self) -> bool {
        self.token.starts_with(DATA_PREFIX)
    }
}

impl fmt::Display for Reading {
    fn fmt(&self, output: &mut fmt::Formatter<'_>) -> fmt::Result {
        let service = self.replica.service.name();
        let number = self.replica.index + 1;
        write!(output, "{service}.{number} {}: {}", self.file.display(), self.token)
    }
}

/// The files of a running container.
pub(super) struct ContainerFiles {
    pub(super) replica: Replica,
    /// The ID of its main process.
    pub(super) pid: u64,
}

impl ContainerFiles {
    pub(super) fn read_tokens(&self) -> BTreeSet<Reading> {
        let mut readings = BTreeSet::new();
        for path in PATHS {
            self.read_below(Path::new(path), &mut readings);
        }
        readings
    }

    fn read_below(&self, path: &Path, readings: &mut BTreeSet<Reading>) {
        let outside = self.path_from_outside(path);
        // A link is not followed, because it would be resolved outside the container.
        let Ok(metadata) = outside.symlink_metadata() else { return };

        if metadata.is_dir() {
            for entry in outside.read_dir().into_iter().flatten().flatten() {
                self.read_below(&path.join(entry.file_name()), readings);
            }
        } else if metadata.is_file() {
            let text = fs::read_to_string(outside).unwrap_or_else(|error| error.to_string());
            // An empty file gives one empty token, so that its name is compared.
            for token in text.trim_end().split('\n') {
                let file = path.to_owned();
                readings.insert(Reading { replica: self.replica, file, token: token.to_owned() });
            }
        }
    }

    /// Adds a token to a mounted file, or as a new file to a mounted folder. A read-only mount rejects the token, and
    /// the comparison shows whether it does so on both sides.
    pub(super) fn write_token(&self, target: &str, author: &str) {
        let mut file = self.path_from_outside(Path::new(target));
        if file.is_dir() {
            file.push(author);
        } else if !file.exists() {
            return;
        }

        if let Ok(mut opened) = fs::File::options().create(true).append(true).open(file) {
            let token = data_token(&format!("{author} {target}"));
            opened.write_all(token.as_bytes()).expect("an open file can be written");
        }
    }

    fn path_from_outside(&self, path: &Path) -> PathBuf {
        let relative = path.strip_prefix("/").expect("the path is absolute");
        Path::new("/proc").join(self.pid.to_string()).join("root").join(relative)
    }
}

/// Returns the script of a run. It writes tokens as [`ContainerFiles::write_token`] does, and then prints all tokens.
pub(super) fn run_script(targets: &[&str], author: &str) -> String {
    let targets = targets.join(" ");
    let paths = PATHS.join(" ");
    format!(
        "for target in {targets}; do \
           file=$target; test -d $target && file=$target/{author}; \
           (echo {DATA_PREFIX}{author} $target >>$file) 2>/dev/null; \
         done; \
         busybox grep -rsH . {paths}; exit {RUN_EXIT_CODE}"
    )
}

/// Parses what [`run_script`] has printed. The run counts as the first container of its service.
pub(super) fn readings_of_run(service: Service, output: &str) -> BTreeSet<Reading> {
    let lines = output.lines().filter(|line| line.starts_with('/'));
    let readings = lines.filter_map(|line| line.split_once(':')).map(|(file, token)| Reading {
        replica: Replica::first_of(service),
        file: file.into(),
        token: token.to_owned(),
    });
    readings.collect()
}
