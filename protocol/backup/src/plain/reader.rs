//! Turns records and runs into the parts of a backup again.

use std::io::Read;

use prost::Message;
use protocol::{
    local_volume::PART_BYTES_MAX,
    swarm::{ArchivePart, BackupPart, BlobPart, VolumePart, volume_part::Content},
};

use super::{
    record::{BackupRecord, RANDOM_BYTES, RecordCipher},
    run_input::RunInput,
};
use crate::{
    encryption,
    error::{Error, damaged},
    frames::{self, read_up_to},
    passphrase::Passphrase,
};

/// Reads all that follows the first line of a file.
pub(crate) fn read(
    mut file: impl Read,
    passphrase: &Passphrase,
    mut add: impl FnMut(BackupPart) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut key = [0; RANDOM_BYTES];
    let key_file = next_frame(&mut file)?;
    encryption::decrypt(&*key_file, passphrase)?.read_exact(&mut key).map_err(damaged)?;

    let mut cipher = RecordCipher::new(key);
    let mut input = RunInput::new(file);
    loop {
        match cipher.open(&next_frame(&mut input)?)? {
            BackupRecord::Part(part) => add(*part)?,
            BackupRecord::BlobRun(boundary) => {
                input.begin_run(boundary);
                while let Some(part) = next_blob_part(&mut input, &mut cipher)? {
                    add(part)?;
                }
                input.end_run();
            }
            BackupRecord::ArchiveRun(boundary) => {
                input.begin_run(boundary);
                while let Some(part) = next_archive_part(&mut input, &mut cipher)? {
                    add(part)?;
                }
                input.end_run();
            }
            BackupRecord::End(()) => break,
        }
    }

    if read_up_to(&mut input, 1)?.is_empty() {
        Ok(())
    } else {
        Err(damaged("data follows its end"))
    }
}

fn next_frame(input: &mut impl Read) -> Result<Vec<u8>, Error> {
    frames::read(input)?.ok_or_else(|| damaged("its end is missing"))
}

fn next_blob_part(
    run: &mut impl Read,
    cipher: &mut RecordCipher,
) -> Result<Option<BackupPart>, Error> {
    let Some(encoded) = frames::read(run)? else { return Ok(None) };
    cipher.add_frame(&encoded);

    let blob = BlobPart::decode(&*encoded).map_err(damaged)?;
    Ok(Some(BackupPart { blob: Some(blob), ..Default::default() }))
}

fn next_archive_part(
    run: &mut impl Read,
    cipher: &mut RecordCipher,
) -> Result<Option<BackupPart>, Error> {
    let data = read_up_to(run, PART_BYTES_MAX)?;
    if data.is_empty() {
        return Ok(None);
    }
    cipher.add_plain(&data);

    let content = Some(Content::Archive(ArchivePart { data: data.into(), ..Default::default() }));
    Ok(Some(BackupPart {
        volume: Some(VolumePart { content, ..Default::default() }),
        ..Default::default()
    }))
}
