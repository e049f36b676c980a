//! Packs and unpacks directories with GNU tar. No library keeps all of hard links, holes, devices,
//! extended attributes and exact times. In an empty directory, tar writes nothing outside of it.
//!
//! It also measures directories with `du`, and guards each archive with a checksum.

use std::{
    io,
    os::fd::AsFd,
    path::{Path, PathBuf},
    process::Stdio,
};

use actors_agent::agent::traits::{StorageError, TransferOutput, TransferResponse};
use bytes::BytesMut;
use nix::fcntl::{FcntlArg, fcntl};
use node_os::blocking::spawn_blocking;
use protocol::{
    local_volume::{ArchiveChecksum, PART_BYTES_MAX},
    project_path::FILE_NAME,
    swarm::ArchivePart,
};
use tokio::{
    io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader},
    process::{Child, ChildStdin, Command},
    sync::mpsc,
    try_join,
};

use super::{
    end_mark::{self, Completeness},
    foreign::{self, ArchiveOrigin},
};

/// The options for both packing and unpacking. The extended attributes include access control
/// lists, but not the labels of `SELinux`, which belong to their machine.
const OPTIONS: [&str; 6] = [
    "--file=-",
    "--blocking-factor=128",
    "--numeric-owner",
    "--xattrs",
    "--xattrs-include=*",
    "--xattrs-exclude=security.selinux",
];

const PACK_OPTIONS: [&str; 5] = [
    "--create",
    "--format=posix",
    "--sparse",
    "--warning=no-file-ignored",
    // Unchanged files give the same archive. Unpacking sets neither of these times.
    "--pax-option=exthdr.name=%d/PaxHeaders/%f,delete=atime,delete=ctime",
];

/// The options that keep tar silent about files which change while it reads them.
const LIVE_OPTIONS: [&str; 3] =
    ["--warning=no-file-changed", "--warning=no-file-removed", "--warning=no-file-shrank"];

const UNPACK_OPTIONS: [&str; 8] = [
    "--extract",
    "--block-number",
    "--read-full-records",
    "--ignore-zeros",
    "--same-owner",
    "--same-permissions",
    "--warning=no-timestamp",
    "--warning=no-unknown-keyword",
];

/// The exit codes of tar after a success, and after files have changed while it read them.
const EXIT_SUCCESS: i32 = 0;
const EXIT_FILES_CHANGED: i32 = 1;

/// The message with which tar takes the absolute names of an archive as relative ones.
const ABSOLUTE_NAMES: &str = "tar: Removing leading `/' from";

/// How much of a message of tar becomes the error.
const ERROR_BYTES_MAX: u64 = 2000;

const PIPE_BYTES: i32 = 1 << 20;
const KIB: u64 = 1024;

/// What it means if files change while they are packed.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum FileChanges {
    /// The volume is in use, and the archive has each file as tar found it.
    Tolerated,
    /// The archive has to be an exact copy, so packing fails.
    Refused,
}

impl FileChanges {
    /// Returns the exit codes of tar that count as a success.
    fn accepted_codes(self) -> &'static [i32] {
        match self {
            Self::Tolerated => &[EXIT_SUCCESS, EXIT_FILES_CHANGED],
            Self::Refused => &[EXIT_SUCCESS],
        }
    }
}

/// Returns a command whose output does not depend on the daemon's environment. Its process is
/// killed when the transfer is dropped.
fn command(program: &str) -> Command {
    let mut command = Command::new(program);
    command.env_remove("TAR_OPTIONS").env("LC_ALL", "C").kill_on_drop(true);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

#[expect(clippy::needless_pass_by_value, reason = "for map_err")]
fn failed(error: io::Error) -> StorageError {
    StorageError(format!("cannot run tar: {error}"))
}

/// Enlarges a pipe if the kernel allows it, which saves most switches between this process and tar.
fn widen(pipe: impl AsFd) {
    fcntl(pipe, FcntlArg::F_SETPIPE_SZ(PIPE_BYTES)).ok();
}

/// Fails unless the node has GNU tar. Other implementations lack the options that are used here.
pub(super) async fn check_program() -> Result<(), StorageError> {
    match command("tar").arg("--version").output().await {
        Ok(version) if version.stdout.starts_with(b"tar (GNU tar)") => Ok(()),
        Ok(_) | Err(_) => Err(StorageError("it needs GNU tar: install the package tar".to_owned())),
    }
}

/// Returns the space that a directory takes on the disk.
pub(super) async fn disk_bytes(directory: &Path) -> Result<u64, StorageError> {
    let unmeasured = || StorageError(format!("cannot measure {} with du", directory.display()));

    // The exit code is ignored: du fails if a file vanishes, but still prints the total.
    let mut du = command("du");
    du.arg("-skD").arg(directory).stderr(Stdio::null());
    let output = du.output().await.map_err(|_| unmeasured())?;

    let line = String::from_utf8_lossy(&output.stdout);
    let first_word = line.split_whitespace().next().ok_or_else(unmeasured)?;
    let kibibytes: u64 = first_word.parse().map_err(|_| unmeasured())?;
    Ok(kibibytes.saturating_mul(KIB))
}

/// Waits for the end of tar. A message counts as an error and ends tar at once, because tar only
/// warns when it loses attributes. Messages about the attributes of other systems are the exception,
/// and show where the archive comes from.
async fn finish(tar: &mut Child, accepted_codes: &[i32]) -> Result<ArchiveOrigin, StorageError> {
    let mut messages = BufReader::new(tar.stderr.take().expect("it is piped"));
    let mut origin = ArchiveOrigin::Other;
    loop {
        let mut line = Vec::new();
        (&mut messages).take(ERROR_BYTES_MAX).read_until(b'\n', &mut line).await.map_err(failed)?;
        if line.is_empty() {
            break;
        }

        let message = String::from_utf8_lossy(&line);
        if message.starts_with(ABSOLUTE_NAMES) {
            continue;
        }

        match foreign::origin_of_skipped_attribute(&message) {
            Some(ArchiveOrigin::MacOs) => origin = ArchiveOrigin::MacOs,
            Some(ArchiveOrigin::Other) => {}
            None => {
                tar.kill().await.ok();
                return Err(explain(message.trim()));
            }
        }
    }

    let status = tar.wait().await.map_err(failed)?;
    match status.code() {
        Some(code) if accepted_codes.contains(&code) => Ok(origin),
        Some(_) | None => Err(StorageError(format!("tar has failed: {status}"))),
    }
}

/// Makes an error of a message of tar. The one about paths is replaced, because it reads as if tar had gone on.
fn explain(message: &str) -> StorageError {
    if message.starts_with("tar: Removing leading") {
        let reason = "the archive has paths with `..`";
        return StorageError(format!("{reason}: pack the files with `tar cf FILE -C FOLDER .`"));
    }
    StorageError(message.to_owned())
}

/// Sends the archive of a file with its saved journals, or of a directory without its sockets. The last part, whose checksum
/// makes the archive valid, is returned and not sent, so that the caller can still fail the transfer.
pub(super) async fn pack(
    source: &Path,
    journals: &[PathBuf],
    changes: FileChanges,
    output: &TransferOutput,
) -> Result<ArchivePart, StorageError> {
    let mut tar = pack_command(source, journals, changes).spawn().map_err(failed)?;
    let pipe = tar.stdout.take().expect("it is piped");
    widen(&pipe);

    let (_origin, last_part) =
        try_join!(finish(&mut tar, changes.accepted_codes()), send_parts(pipe, output))?;
    Ok(last_part)
}

fn pack_command(source: &Path, journals: &[PathBuf], changes: FileChanges) -> Command {
    let mut tar = command("tar");
    tar.args(PACK_OPTIONS).args(OPTIONS);
    if changes == FileChanges::Tolerated {
        tar.args(LIVE_OPTIONS);
    }

    if source.is_file() {
        tar.args(["--absolute-names", &format!("--transform=s,^/.*,{FILE_NAME},")])
            .arg("--no-unquote")
            .arg(source);
    } else {
        tar.arg("--directory").arg(source).arg(".");
    }

    for journal in journals {
        tar.arg("--directory").args(journal.parent()).args(journal.file_name());
    }
    tar
}

/// Sends what tar writes, in parts. Returns the last part, which has only the checksum.
async fn send_parts(
    mut pipe: impl AsyncRead + Unpin,
    output: &TransferOutput,
) -> Result<ArchivePart, StorageError> {
    let mut checksum = ArchiveChecksum::default();
    loop {
        let mut data = BytesMut::with_capacity(PART_BYTES_MAX);
        pipe.read_buf(&mut data).await.map_err(failed)?;

        // At the end of the pipe, `data` is empty, and only an empty part gets the checksum.
        let part = checksum.part(data.freeze());
        if part.checksum.is_some() {
            return Ok(part);
        }
        output.send(TransferResponse::Archive(part)).await?;
    }
}

/// Unpacks an archive in an empty directory. Fails if the archive is damaged or incomplete.
pub(super) async fn unpack(
    directory: &Path,
    parts: mpsc::Receiver<ArchivePart>,
) -> Result<(), StorageError> {
    let mut tar = command("tar");
    tar.args(UNPACK_OPTIONS).args(OPTIONS).arg("--directory").arg(directory);
    let mut tar = tar.stdin(Stdio::piped()).spawn().map_err(failed)?;
    let pipe = tar.stdin.take().expect("it is piped");
    widen(&pipe);

    let listing = tar.stdout.take().expect("it is piped");
    let end_check = async { end_mark::check(listing).await.map_err(failed) };
    let (origin, has_all_parts, completeness) =
        try_join!(finish(&mut tar, &[EXIT_SUCCESS]), write_parts(parts, pipe), end_check)?;
    match completeness {
        Completeness::Whole if has_all_parts => {}
        Completeness::Whole | Completeness::CutOff => {
            return Err(StorageError("the input is not a complete tar archive".to_owned()));
        }
        Completeness::NoFirstEntry => {
            let reason = "the tar archive is empty, or its start is damaged: use another copy";
            return Err(StorageError(reason.to_owned()));
        }
    }

    // In an archive from Linux, such files are the user's data, as on a file server for Macs.
    if origin == ArchiveOrigin::MacOs {
        let top = directory.to_owned();
        let removal = spawn_blocking(move || foreign::remove_apple_doubles(&top)).await;
        removal.unwrap_or_else(|panic| Err(panic.into())).map_err(|error| {
            StorageError(format!("cannot remove the metadata files of macOS: {error}"))
        })?;
    }
    Ok(())
}

/// Verifies the parts of an archive and passes them to tar. Returns whether tar has got all of them.
/// A missing part is no error here, so that tar's own message takes precedence.
async fn write_parts(
    mut parts: mpsc::Receiver<ArchivePart>,
    mut pipe: ChildStdin,
) -> Result<bool, StorageError> {
    let mut checksum = ArchiveChecksum::default();
    while let Some(part) = parts.recv().await {
        let is_last = checksum.verify(&part).map_err(|why| StorageError(why.to_owned()))?;

        if pipe.write_all(&part.data).await.is_err() {
            return Ok(false);
        }
        if is_last {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tempfile::TempDir;

    use super::*;

    /// An archive on its way into the folder `volume`, beside which are `outside` and `file`.
    struct Delivery {
        top: TempDir,
        content: ArchivePart,
        last_part: ArchivePart,
    }

    impl Delivery {
        /// Runs a script in a new directory with the folders `volume` and `outside` and the file
        /// `file`. The output of the script is the archive.
        async fn of(script: &str) -> Self {
            let top = tempfile::tempdir().unwrap();
            let script = format!("mkdir volume outside; echo text > file; {script}");
            let output =
                command("sh").args(["-ec", &script]).current_dir(&top).output().await.unwrap();
            assert!(output.status.success(), "{output:?}");

            let mut checksum = ArchiveChecksum::default();
            let content = checksum.part(output.stdout.into());
            Self { top, content, last_part: checksum.part(Bytes::new()) }
        }

        /// Unpacks the archive, and checks that nothing has appeared in `outside`.
        async fn unpack(&self) -> Result<(), StorageError> {
            let (sender, parts) = mpsc::channel(2);
            sender.try_send(self.content.clone()).unwrap();
            sender.try_send(self.last_part.clone()).unwrap();

            let result = unpack(&self.top.path().join("volume"), parts).await;
            assert_eq!(self.top.path().join("outside").read_dir().unwrap().count(), 0);
            result
        }
    }

    #[tokio::test]
    async fn whole_archive_is_accepted() {
        assert_eq!(Delivery::of("tar c file").await.unpack().await, Ok(()));
    }

    #[tokio::test]
    async fn older_formats_are_accepted() {
        for format in ["v7", "ustar", "oldgnu", "pax"] {
            let delivery = Delivery::of(&format!("tar c -b1 --format={format} file")).await;
            assert_eq!(delivery.unpack().await, Ok(()), "{format}");
        }
    }

    /// Unpacks `file` with its `AppleDouble` file, and `notes` with a text that is only named like one.
    /// Returns the names in the volume.
    async fn names_after_unpacking(tar_options: &str) -> Vec<String> {
        let script = format!(
            r"printf '\0\5\26\7' >._file; echo text | tee notes >._notes
            tar c --format=pax {tar_options} ._file file ._notes notes"
        );
        let delivery = Delivery::of(&script).await;
        delivery.unpack().await.unwrap();

        let entries = delivery.top.path().join("volume").read_dir().unwrap();
        let mut names: Vec<_> =
            entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[tokio::test]
    async fn archive_of_macos_loses_only_its_metadata() {
        let attribute = "--pax-option=SCHILY.xattr.com.apple.provenance:=1";
        assert_eq!(names_after_unpacking(attribute).await, ["._notes", "file", "notes"]);
    }

    #[tokio::test]
    async fn symbolic_link_of_macos_is_accepted() {
        let script = "ln -s ../file link
            tar c --format=pax --pax-option=SCHILY.xattr.com.apple.provenance:=1 link";
        assert_eq!(Delivery::of(script).await.unpack().await, Ok(()));
    }

    #[tokio::test]
    async fn absolute_path_stays_inside_the_volume() {
        let delivery = Delivery::of("tar cP --transform s,^,$PWD/outside/, file").await;
        assert_eq!(delivery.unpack().await, Ok(()));
    }

    #[tokio::test]
    async fn path_above_the_volume_is_refused_with_advice() {
        let StorageError(error) =
            Delivery::of("tar cP --transform s,^,../, file").await.unpack().await.unwrap_err();
        assert!(error.contains("-C FOLDER"), "{error}");
    }

    #[tokio::test]
    async fn archive_of_linux_keeps_apple_double_files() {
        assert_eq!(names_after_unpacking("").await, ["._file", "._notes", "file", "notes"]);
    }

    #[tokio::test]
    async fn archive_with_a_wrong_checksum_is_refused() {
        let mut delivery = Delivery::of("tar c file").await;
        delivery.last_part.checksum = delivery.last_part.checksum.map(|right| !right);

        let StorageError(error) = delivery.unpack().await.unwrap_err();
        assert!(error.contains("damaged"), "{error}");
    }

    #[tokio::test]
    async fn input_that_is_no_whole_archive_is_refused() {
        for (case, script) in [
            ("empty", "true"),
            ("text", "seq 5000"),
            // A tar archive ends with zeros. The header and the data of `file` take 512 bytes each.
            ("text with an end mark", "seq 5000; head -c 9000 /dev/zero"),
            ("cut after a file", "tar c file | head -c 1024"),
            (
                "cut after zeros in a file",
                "head -c 8192 /dev/zero >page; tar c page | head -c 8704",
            ),
            ("cut in an appended archive", "tar c file; tar c file | head -c 1024"),
            ("only zeros", "head -c 10240 /dev/zero"),
            ("compressed", "tar cz file"),
        ] {
            assert!(Delivery::of(script).await.unpack().await.is_err(), "{case}");
        }
    }

    #[tokio::test]
    async fn archive_that_leaves_its_volume_is_refused() {
        for script in [
            // A relative path.
            "tar cP --transform s,^,../outside/, file",
            // A file below a link, in the same archive and in an appended one.
            "ln -s ../outside link; tar c --transform s,^file,link/file, link file",
            "ln -s $PWD/outside link; tar c link; tar c --transform s,^file,link/file, file",
            // A hard link to a file beside the volume.
            "ln file hard; tar cP --transform s,^file,../file,RS file hard",
        ] {
            assert!(Delivery::of(script).await.unpack().await.is_err(), "{script}");
        }
    }
}
