//! Replaces a file that has records of an earlier key by a copy with the current one. Every record keeps its
//! position, so the log and its readers continue with the copy.

use super::{
    Error,
    directory::{LogDirectory, LogFile},
    logic::{
        GROUPS_BEGIN, Position, file_names,
        frame::{self, FRAME_BYTES},
        group::{self, GROUP_HEADER_BYTES},
        snapshot::{self, RECORDS_BEGIN},
    },
    write_ahead_log::WriteAheadLog,
};

/// Replaces one file. Returns whether it has found none.
pub(super) async fn next_file(log: &mut WriteAheadLog) -> Result<bool, Error> {
    let (directory, covered) = (&log.directory, log.snapshot.as_ref().map(|it| it.info().index));
    for index in directory.list()?.snapshots.into_iter().filter(|index| Some(*index) != covered) {
        directory.remove(&file_names::snapshot(index)).await?;
    }
    if let Some((saved, index)) = log.snapshot.as_mut().zip(covered)
        && is_outdated(
            directory,
            &saved.file,
            RECORDS_BEGIN,
            snapshot::sequence(index, RECORDS_BEGIN),
        )?
    {
        saved.file =
            replace(directory, &saved.file, |copy| saved.reseal_into(directory, copy)).await?;
        return Ok(false);
    }
    let first = log.end.segment + 1 - log.segments.len() as u64;
    for (number, segment) in (first..).zip(&mut log.segments) {
        let (file, offset) = (&segment.file, GROUPS_BEGIN + GROUP_HEADER_BYTES as u64);
        if is_outdated(directory, file, offset, Position { segment: number, offset }.sequence())? {
            let mut bytes =
                file.read(0, usize::try_from(file.len()?).expect("it was in memory"))?;
            let end = group::reseal_all(directory.cipher(), number, &mut bytes)
                .map_err(|offset| Error::Corrupt { file: file.name().to_owned(), offset })?;
            segment.file = replace(directory, file, |copy| copy.write(0, &bytes[..end])).await?;
            return Ok(false);
        }
    }
    Ok(true)
}

/// Looks at the first record of a file: no later one has an earlier key.
fn is_outdated(
    directory: &LogDirectory,
    file: &LogFile,
    offset: u64,
    sequence: u64,
) -> Result<bool, Error> {
    let head = file.read(offset, FRAME_BYTES)?.try_into().expect("as many bytes as were asked for");
    let length = frame::length(head).min(file.len()?.saturating_sub(offset));
    let framed = file.read(offset, usize::try_from(length).expect("it is below 4 GiB"))?;
    let sealed = frame::check(&framed);
    let sealed = sealed.ok_or_else(|| Error::Corrupt { file: file.name().to_owned(), offset })?;
    Ok(directory.cipher().is_outdated(sequence, sealed))
}

/// Nothing relies on the copy before it has the name, so the log survives a disk without room for it.
async fn replace(
    directory: &LogDirectory,
    original: &LogFile,
    fill: impl FnOnce(&LogFile) -> Result<(), Error>,
) -> Result<LogFile, Error> {
    let name = file_names::temporary(original.name());
    let written = async {
        let copy = directory.create(&name, original.len()?)?;
        fill(&copy)?;
        copy.sync().await.map(|()| copy)
    };
    let error = match written.await {
        Ok(copy) => return directory.commit_file(copy, original.name()).await,
        Err(Error::Io { action, file, source }) if file == name => {
            Error::ResealFailed { action, file, source }
        }
        Err(error) => error,
    };
    directory.remove(&name).await.ok();
    Err(error)
}
