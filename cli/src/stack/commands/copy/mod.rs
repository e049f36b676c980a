//! `swarmctl cp`: copies files between this machine and containers, by the rules of `docker cp`.
//!
//! A single file is streamed. Other archives pass through a temporary file: a standard stream can stall while the engine
//! locks the container, a folder can fail halfway, and a destination can lie in the folder that the engine is reading.

mod archive;
mod interruption;
mod pipe;
mod spool;

use std::{
    fs,
    fs::File,
    io::{self, BufWriter, Seek, Write},
    path::{Path, PathBuf},
};

use clap::Args;
use prost::Message;
use protocol::{
    swarm::{ContainerPath, exec_start::Operation},
    wire::{Task, TaskState, TaskStatus},
};
use swarm_client::{
    Client, Error,
    object::task::{is_wanted, state},
};

use self::{
    archive::{Owners, UnpackedFiles},
    interruption::{download_until, unpack_until},
    pipe::{BUFFER_BYTES, PipeReader, PipeWriter},
};
use super::{exec::running_task, ps::current_tasks, target::DeployedProject};
use crate::stack::containers::{check_nodes, operate, read_files, started_tasks, write_files};
use crate::{
    connection::Connection,
    signals::Signals,
    stack::{files::ProjectFiles, objects},
    text,
};

/// The path that stands for a tar archive on standard input or output.
const STREAM: &str = "-";

#[derive(Args)]
pub(crate) struct CopyFiles {
    /// SERVICE:PATH, a local path, or - for a tar archive; FOLDER/. stands for the content of a folder
    source: String,
    /// A local path, - for a tar archive, or SERVICE:PATH
    destination: String,
    /// Also copy into the containers of runs
    #[arg(long)]
    all: bool,
    /// Give copied files to the user of the container; out of a container, keep their owners and setuid bits, which needs root
    #[arg(short, long)]
    archive: bool,
    /// If the source is a symbolic link, copy what it leads to
    #[arg(short = 'L', long)]
    follow_link: bool,
    /// Number of the replica [default: from the lowest that is running, or into all]
    #[arg(long, value_name = "SLOT")]
    index: Option<u64>,
}

/// Splits `SERVICE:PATH`. A local path with a colon must begin with a slash or a dot.
fn in_service(argument: &str) -> Option<(&str, &str)> {
    argument.split_once(':').filter(|_| !argument.starts_with(['/', '.']))
}

pub(super) async fn run(
    flags: CopyFiles,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let opening = DeployedProject::open(&files, connection);

    match (in_service(&flags.source), in_service(&flags.destination)) {
        (Some((key, path)), None) => flags.copy_out(opening.await?, key, path).await,
        (None, Some((key, path))) => flags.copy_in(opening.await?, key, path).await,
        (Some(_), Some(_)) | (None, None) => {
            Err(Error::usage("write exactly one of the paths as SERVICE:PATH"))
        }
    }
}

impl CopyFiles {
    /// Copies `path` from a container of the service `key` to the local destination, or as a tar archive to the standard
    /// output. The container of a service that has ended can be read too.
    async fn copy_out(
        &self,
        mut project: DeployedProject,
        key: &str,
        path: &str,
    ) -> Result<(), Error> {
        let task = match self.stopped_tasks(&mut project, key).await?.into_iter().next() {
            Some(stopped) => stopped,
            None => running_task(&mut project, key, self.index).await?,
        };
        let client = &mut project.client;
        check_nodes(client, std::slice::from_ref(&task)).await?;

        let link_target = examine(client, &task, path).await?.link_target;
        let source = match link_target {
            Some(target) if self.follow_link => target,
            Some(_) | None => path.to_owned(),
        };

        if self.destination == STREAM {
            let mut file = download_archive(client, &task, source).await?;
            io::copy(&mut file, &mut text::raw::strict_output())?;
            return Ok(());
        }

        // `unpack` follows no link, so a link in the path that the user has typed is resolved here. A path that does not
        // exist yet is used as it is.
        let destination =
            fs::canonicalize(&self.destination).unwrap_or(self.destination.clone().into());
        let target = copy_path(path, &destination, destination.is_dir());
        let owners = if self.archive { Owners::OfArchive } else { Owners::ThisUser };
        let shown_target = target.display().to_string();
        let unwritable = |error| Error::Failed(format!("cannot write {shown_target}: {error}"));

        let files = if examine(client, &task, &source).await?.is_folder {
            let file = download_archive(client, &task, source).await?;
            let mut signals = Signals::catch()?;
            unpack_until(signals.next_ending(), file, target, owners, unwritable).await?
        } else {
            let mut signals = Signals::catch()?;
            let signal = signals.next_ending();
            let download =
                |output| download_until(signal, read_files(client, &task, source, output));
            let unpack =
                move |input: &mut PipeReader| UnpackedFiles::unpack(input, &target, owners);
            pipe::receive(download, unpack, unwritable).await?
        };
        // Signals stay caught, so that the copy is not left half in place.
        files.move_into_place().map_err(unwritable)
    }

    async fn copy_in(
        &self,
        mut project: DeployedProject,
        key: &str,
        path: &str,
    ) -> Result<(), Error> {
        let tasks = self.receivers(&mut project, key).await?;
        let client = &mut project.client;
        check_nodes(client, &tasks).await?;

        if self.source != STREAM {
            for task in &tasks {
                self.send_path(client, task, path).await?;
            }
            return Ok(());
        }

        let copy_input = |file: &mut File| io::copy(&mut io::stdin(), file).map(drop);
        let given = spool::fill(spool::create()?, "standard input", copy_input).await?;
        for task in &tasks {
            self.upload_archive(client, task, path.to_owned(), given.try_clone()?).await?;
        }
        Ok(())
    }

    async fn receivers(
        &self,
        project: &mut DeployedProject,
        key: &str,
    ) -> Result<Vec<Task>, Error> {
        let stopped = self.stopped_tasks(project, key).await?;
        if !stopped.is_empty() {
            return Ok(stopped);
        }

        let first = running_task(project, key, self.index).await?;
        if self.index.is_some() {
            return Ok(vec![first]);
        }

        let mut services = vec![project.service(key)?.clone()];
        if self.all {
            services.extend(objects::runs_of(&mut project.client, &services).await?);
        }

        let mut tasks = started_tasks(&mut project.client, &services).await?;
        tasks.retain(|task| is_wanted(task) && task.id != first.id);
        tasks.insert(0, first);
        Ok(tasks)
    }

    /// Returns the last task of each selected replica, in the order of their slots. Returns none unless all have ended.
    async fn stopped_tasks(
        &self,
        project: &mut DeployedProject,
        key: &str,
    ) -> Result<Vec<Task>, Error> {
        let service = [project.service(key)?.clone()];
        let mut tasks = current_tasks(&objects::tasks(&mut project.client, &service).await?);
        tasks.retain(|task| self.index.is_none_or(|slot| slot == task.slot));
        tasks.sort_by_key(|task| task.slot);

        let has_stopped_container = |task: &Task| {
            let container = task.status.as_ref().and_then(TaskStatus::container);
            state(task) > TaskState::Running
                && container.is_some_and(|container| !container.container_id.is_empty())
        };
        Ok(if tasks.iter().all(has_stopped_container) { tasks } else { Vec::new() })
    }

    /// Copies the local source to a path in one container.
    async fn send_path(&self, client: &Client, task: &Task, path: &str) -> Result<(), Error> {
        let path = examine(client, task, path).await?.link_target.unwrap_or(path.to_owned());
        let is_folder = examine(client, task, &path).await?.is_folder;

        let unreadable = |error| Error::Failed(format!("cannot read {}: {error}", self.source));
        let mut source = PathBuf::from(&self.source);
        if self.follow_link {
            source = source.canonicalize().map_err(unreadable)?;
        }
        if path.ends_with('/') && !is_folder && !source.is_dir() {
            return Err(Error::Failed(format!(
                "the container has no folder {path}: create it first"
            )));
        }

        let destination = Path::new("/").join(path);
        let (folder, name) = match destination.parent().zip(destination.file_name()) {
            Some((parent, name)) if !is_folder => (parent, PathBuf::from(name)),
            Some(_) | None => (&*destination, copy_path(&self.source, "", true)),
        };

        let folder = folder.display().to_string();
        if source.symlink_metadata().map_err(unreadable)?.is_file() {
            let pack = move |output| archive::pack(&source, &name, output);
            let upload = |input| write_files(client, task, folder, input, self.archive);
            return pipe::send(pack, upload, unreadable).await;
        }

        let pack = move |file: &mut File| {
            archive::pack(&source, &name, BufWriter::with_capacity(BUFFER_BYTES, file))
        };
        let file = spool::fill(spool::create()?, &self.source, pack).await?;
        self.upload_archive(client, task, folder, file).await
    }

    /// Unpacks the archive in a file in a folder of a container.
    async fn upload_archive(
        &self,
        client: &Client,
        task: &Task,
        folder: String,
        mut file: File,
    ) -> Result<(), Error> {
        file.rewind()?;

        let read = move |mut output: PipeWriter| {
            io::copy(&mut file, &mut output).and_then(|_| output.flush())
        };
        let upload = |input| write_files(client, task, folder, input, self.archive);
        pipe::send(read, upload, |error| spool::unusable(&error)).await
    }
}

/// Returns a temporary file with the archive of a path in a container.
async fn download_archive(client: &Client, task: &Task, path: String) -> Result<File, Error> {
    let mut file = spool::create()?;
    let save = move |input: &mut PipeReader| -> io::Result<File> {
        io::copy(input, &mut file)?;
        file.rewind()?;
        Ok(file)
    };

    let download = |output| read_files(client, task, path, output);
    pipe::receive(download, save, |error| spool::unusable(&error)).await
}

/// Returns the path that the copy of `source` gets. It goes into an existing folder, unless only its content is meant.
fn copy_path(source: &str, destination: impl AsRef<Path>, is_folder: bool) -> PathBuf {
    match Path::new(source).file_name() {
        Some(name) if is_folder && !source.ends_with("/.") => destination.as_ref().join(name),
        Some(_) | None => destination.as_ref().to_owned(),
    }
}

async fn examine(client: &Client, task: &Task, path: &str) -> Result<ContainerPath, Error> {
    let answer = operate(client, task, Operation::ExaminePath(path.to_owned())).await?;
    ContainerPath::decode(&*answer)
        .map_err(|error| Error::Failed(format!("cannot examine {path}: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_goes_into_an_existing_folder_unless_only_the_content_is_meant() {
        assert_eq!(copy_path("/etc/app", "out", true), Path::new("out/app"));
        assert_eq!(copy_path("/etc/app", "out", false), Path::new("out"));
        assert_eq!(copy_path("/etc/app/.", "out", true), Path::new("out"));
    }
}
