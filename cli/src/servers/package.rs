//! What is installed on a server: a package file, or the `swarmd` beside this program.

use std::{
    env,
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
    time::UNIX_EPOCH,
};

use ring::digest::{SHA256, digest};
use swarm_client::{Error, error::reason};
use tempfile::TempPath;

const PROGRAM_MODE: u32 = 0o755;
const TEXT_MODE: u32 = 0o644;

/// A file of the folder `systemd` in the tarball.
struct SystemdFile {
    name: &'static str,
    text: &'static str,
}

macro_rules! systemd_file {
    ($name:literal) => {
        SystemdFile {
            name: $name,
            text: include_str!(concat!("../../../node/package/debian/", $name)),
        }
    };
}

const SYSTEMD_FILES: [SystemdFile; 3] = [
    systemd_file!("swarmd.service"),
    systemd_file!("swarmd-processes.service"),
    systemd_file!("swarmd.default"),
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PackageKind {
    Debian,
    Tarball,
    /// An archive that this process has made of its own programs.
    Programs,
}

impl PackageKind {
    /// Returns the word that `server.sh` has for the kind.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Debian => "debian",
            Self::Tarball => "tarball",
            Self::Programs => "programs",
        }
    }
}

pub(super) struct Package {
    pub(super) kind: PackageKind,
    path: PathBuf,
    /// As `sha256sum` prints it.
    pub(super) checksum: String,
    /// Deletes the archive of [`PackageKind::Programs`].
    _temporary: Option<TempPath>,
}

impl Package {
    /// Takes the file of `--package`, or else packs the programs of this machine.
    pub(super) fn find(file: Option<&Path>) -> Result<Self, Error> {
        let Some(path) = file else { return Self::of_own_programs() };

        let mut start = Vec::new();
        let read = File::open(path).and_then(|file| file.take(8).read_to_end(&mut start));
        read.map_err(|error| unreadable(path, &error))?;

        let kind = match &start[..] {
            b"!<arch>\n" => PackageKind::Debian,
            [0x1f, 0x8b, ..] => PackageKind::Tarball,
            _ => {
                let text = format!("{} is neither a .deb nor a .tar.gz file", path.display());
                return Err(Error::usage(text));
            }
        };
        Ok(Self { kind, path: path.to_owned(), checksum: checksum_of(path)?, _temporary: None })
    }

    fn of_own_programs() -> Result<Self, Error> {
        let own_program = env::current_exe().and_then(|path| path.canonicalize())?;
        let daemon = own_program.with_file_name("swarmd");
        if !daemon.is_file() {
            return Err(Error::Failed(format!(
                "there is no swarmd beside {}: name the .deb or the tarball with --package",
                own_program.display()
            )));
        }

        let archive = pack(&daemon, &own_program)
            .map_err(|error| Error::Failed(format!("cannot pack swarmd: {}", reason(&error))))?;
        Ok(Self {
            kind: PackageKind::Programs,
            path: archive.to_owned(),
            checksum: checksum_of(&archive)?,
            _temporary: Some(archive),
        })
    }

    /// Returns what `uname -sm` must print on a server, if that is known before the upload.
    pub(super) fn system(&self) -> Option<String> {
        let kernel = if env::consts::OS == "linux" { "Linux" } else { env::consts::OS };

        (self.kind == PackageKind::Programs).then(|| format!("{kernel} {}", env::consts::ARCH))
    }

    pub(super) fn open(&self) -> Result<File, Error> {
        File::open(&self.path).map_err(|error| unreadable(&self.path, &error))
    }
}

fn checksum_of(path: &Path) -> Result<String, Error> {
    let content = std::fs::read(path).map_err(|error| unreadable(path, &error))?;

    Ok(hex::encode(digest(&SHA256, &content)))
}

fn unreadable(path: &Path, error: &io::Error) -> Error {
    Error::Failed(format!("cannot read {}: {}", path.display(), reason(error)))
}

/// Writes an archive with the folders `bin` and `systemd` of the tarball. The same programs give the same archive.
fn pack(daemon: &Path, client: &Path) -> io::Result<TempPath> {
    let built_at = daemon.metadata()?.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
    let dated_header = |size, mode| header(size, mode, built_at.as_secs());

    let (file, path) = tempfile::NamedTempFile::new()?.into_parts();
    let mut archive = tar::Builder::new(file);

    for (name, program) in [("bin/swarmd", daemon), ("bin/swarmctl", client)] {
        let program = File::open(program)?;
        archive.append_data(
            &mut dated_header(program.metadata()?.len(), PROGRAM_MODE),
            name,
            program,
        )?;
    }

    for SystemdFile { name, text } in SYSTEMD_FILES {
        let text = text.replace("/usr/bin/", "/usr/local/bin/");
        let mut header = dated_header(text.len() as u64, TEXT_MODE);
        archive.append_data(&mut header, format!("systemd/{name}"), text.as_bytes())?;
    }

    archive.finish()?;
    Ok(path)
}

fn header(size: u64, mode: u32, unix_seconds: u64) -> tar::Header {
    let mut header = tar::Header::new_gnu();
    header.set_size(size);
    header.set_mode(mode);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(unix_seconds);
    header
}
