//! Runs the user's Docker or buildah. Every function here blocks its thread.

use std::{
    env,
    ffi::OsStr,
    fs::File,
    io::{self, Write},
    os::unix::ffi::OsStrExt,
    process::{Command, Stdio},
};

use compose::Build;
use protocol::wire::Platform;
use swarm_client::Error;
use tempfile::NamedTempFile;

use super::{
    archive::{ImageArchive, scratch_file},
    build_output::{self, BuildOutput},
};
use crate::text;

/// The first version of Docker's client that builds with buildx by default.
const FIRST_BUILDX_VERSION: &str = "23";

/// The length of an image ID as Docker abbreviates it.
const SHORT_ID_BYTES: usize = 12;

/// The program that builds and keeps images on this machine.
#[derive(Clone, Copy)]
pub(crate) enum Builder {
    Docker,
    /// A client before `FIRST_BUILDX_VERSION`. It contains BuildKit, and uses it only on request.
    OldDocker,
    Buildah,
}

/// Runs a command and returns what it prints. If it fails, the error is its last line on standard error, or
/// else its exit status.
fn run(command: &mut Command) -> io::Result<String> {
    let output = command.stdin(Stdio::null()).output()?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
    }

    let errors = String::from_utf8_lossy(&output.stderr);
    let last_line = errors.trim().lines().next_back();
    Err(io::Error::other(last_line.map_or(output.status.to_string(), str::to_owned)))
}

impl Builder {
    /// Returns Docker if its engine answers, and otherwise buildah if it is installed. `OldDocker` is a client from
    /// before buildx became the default, which has to be asked to use BuildKit.
    pub(crate) fn find() -> Result<Self, Error> {
        match run(Command::new("docker").args(["version", "--format={{.Client.Version}}"])) {
            Ok(version) if version.as_str() < FIRST_BUILDX_VERSION => Ok(Self::OldDocker),
            Ok(_) => Ok(Self::Docker),
            Err(_) if run(Command::new("buildah").arg("--version")).is_ok() => Ok(Self::Buildah),
            Err(error) => Err(Error::Failed(format!(
                "this needs a running Docker or buildah on this machine: install one \
                 (docker: {error})"
            ))),
        }
    }

    /// Returns a command that runs this builder, without arguments yet.
    fn command(self) -> Command {
        match self {
            Self::Docker | Self::OldDocker => Command::new("docker"),
            Self::Buildah => Command::new("buildah"),
        }
    }

    /// Builds an image, and returns its ID.
    pub(crate) fn build(
        self,
        build: &Build,
        platform: &str,
        output: BuildOutput,
    ) -> io::Result<String> {
        let mut command = self.build_command();
        command.envs(build.secrets.iter().map(|(name, data)| (name, OsStr::from_bytes(data))));

        // The temporary file is deleted on drop, so this variable must outlive the build.
        let inline_dockerfile = build.inline.as_deref().map(temporary_file).transpose()?;
        if let Some(file) = &inline_dockerfile {
            command.arg("--file").arg(file.path());
        }

        command.args(&build.flags);
        if output == BuildOutput::OnlyErrors {
            command.arg("--quiet").stdout(Stdio::null());
        } else {
            command.stdout(text::raw::stderr_for_child());
        }
        command.args(["--platform", platform, "--tag", &build.image, "--", &build.context]);

        let name = super::stored_name(&build.image).name;
        let heading = text::Page::of_lines([format!("Building {name} for {platform}")]);

        if output == BuildOutput::UnlessCached
            && let Ok(earlier_id) = self.image_id(&build.image)
        {
            let held = build_output::run_held(command, heading.as_bytes())?;
            let id = self.image_id(&build.image)?;
            if id != earlier_id {
                build_output::show(&held);
            }
            return Ok(id);
        }

        if output != BuildOutput::OnlyErrors {
            text::report(&heading);
        }
        run(command.stderr(Stdio::inherit()))?;

        self.image_id(&build.image)
    }

    /// Returns the part of a build's command that makes all builders behave alike: they cache layers, and
    /// leave one image without attestations in their local store.
    fn build_command(self) -> Command {
        let mut command = self.command();
        command.arg("build").env("BUILDX_NO_DEFAULT_ATTESTATIONS", "1");

        match self {
            // The selected buildx builder may run outside the engine, and then needs `--load` to hand the image
            // over.
            Self::Docker if uses_buildx() => {
                command.arg("--load");
            }
            // An old client uses BuildKit only on request. A choice of the user stays.
            Self::OldDocker if env::var_os("DOCKER_BUILDKIT").is_none() => {
                command.env("DOCKER_BUILDKIT", "1");
            }
            Self::Docker | Self::OldDocker => {}
            Self::Buildah => {
                // By default, buildah caches no layers, and writes the OCI format, which has no health checks.
                command.args(["--layers", "--format=docker"]);
            }
        }
        command
    }

    /// Returns the ID of a local image as `sha256:HEX`.
    pub(crate) fn image_id(self, image: &str) -> io::Result<String> {
        let inspect = match self {
            Self::Docker | Self::OldDocker => ["image", "inspect", "--format={{.Id}}"],
            Self::Buildah => ["inspect", "--type=image", "--format=sha256:{{.FromImageID}}"],
        };
        run(self.command().args(inspect).args(["--", image]))
    }

    /// Gives the local image with an ID a further name.
    pub(crate) fn tag(self, id: &str, name: &str) -> io::Result<()> {
        run(self.command().args(["tag", "--", id.trim_start_matches("sha256:"), name])).map(drop)
    }

    /// Pushes a local image to the registry in its name.
    pub(crate) fn push(self, image: &str, is_quiet: bool) -> io::Result<()> {
        let progress = if is_quiet { Stdio::null() } else { text::raw::stderr_for_child() };
        run(self.command().args(["push", "--", image]).stdout(progress)).map(drop)
    }

    /// Removes the name of a local image, and the image itself unless it has another name.
    pub(crate) fn remove(self, image: &str) -> io::Result<()> {
        run(self.command().args(["rmi", "--", image])).map(drop)
    }

    /// Exports a local image, given by its name or ID, so that it can be pushed. If the image has variants for
    /// several platforms, `preferred` is chosen where possible.
    pub(crate) fn save(self, image: &str, preferred: &Platform) -> Result<ImageArchive, Error> {
        let file = self.write_archive(&with_default_tag(image)).map_err(|error| {
            Error::Failed(format!("cannot read the local image {image}: {error}"))
        })?;

        let mut images = ImageArchive::read(file, preferred)?;
        Ok(images.remove(0))
    }

    /// Has the builder write an image to a temporary file, in the format of `docker save`.
    fn write_archive(self, image: &str) -> io::Result<File> {
        let mut command = self.command();
        match self {
            Self::Docker | Self::OldDocker => command.args(["save", "--", image]),
            Self::Buildah => {
                // buildah has no `save`, but can push to an archive. It takes an image ID as bare hex digits.
                let image = image.trim_start_matches("sha256:");
                command.args(["push", "--quiet", "--", image, "docker-archive:/dev/stdout"])
            }
        };

        let file = scratch_file()?;
        run(command.stdout(file.try_clone()?))?;
        Ok(file)
    }
}

/// Whether `docker build` hands its work to buildx. The classic builder does not know `--load`.
fn uses_buildx() -> bool {
    let is_turned_off = env::var("DOCKER_BUILDKIT").is_ok_and(|value| value == "0");
    !is_turned_off && run(Command::new("docker").args(["buildx", "version"])).is_ok()
}

/// Returns a file with this content, which is deleted when it is dropped.
fn temporary_file(content: &str) -> io::Result<NamedTempFile> {
    let mut file = NamedTempFile::new()?;
    file.write_all(content.as_bytes())?;
    Ok(file)
}

/// Adds `:latest` to a bare name, for which Docker would save the images of all tags.
fn with_default_tag(image: &str) -> String {
    let is_id =
        image.len() >= SHORT_ID_BYTES && image.chars().all(|digit| digit.is_ascii_hexdigit());
    let names_one_image = is_id || protocol::image::has_tag(image) || image.contains('@');

    if names_one_image { image.to_owned() } else { format!("{image}:latest") }
}
