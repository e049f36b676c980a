//! Data from a file or from standard input.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

use crate::error::{self, Error};

/// How much is read at most.
pub(crate) const READ_BYTES_MAX: u64 = 1_024_000;

/// Reads the beginning of a file, or of standard input.
pub(crate) fn read(file: Option<&Path>) -> Result<Vec<u8>, Error> {
    let mut data = Vec::new();
    let (outcome, source) = match file {
        Some(path) => {
            let file = File::open(path);
            let outcome = file.and_then(|file| file.take(READ_BYTES_MAX).read_to_end(&mut data));
            let path = path.display();
            (outcome, format!("from file '{path}': open {path}"))
        }
        None => {
            let input = io::stdin().lock();
            (input.take(READ_BYTES_MAX).read_to_end(&mut data), "standard input".to_owned())
        }
    };
    match outcome {
        Ok(_) => Ok(data),
        Err(error) => {
            let reason = error::reason(&error);
            Err(Error::usage(format!("Error reading {source}: {reason}")))
        }
    }
}
