//! What the log needs from outside: one directory of files, and a cipher.

use std::io;

use futures_util::future::LocalBoxFuture;

/// One directory that only this process writes to. Names have no path separators.
///
/// The log never repeats a failed call. It treats every failure as permanent, except while it
/// writes a snapshot that this member created.
pub trait Disk: 'static {
    /// Returns the names of everything in the directory, folders included, in any order.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Creates a file of `bytes` zero bytes and reserves its space. Replaces a file of the same name.
    ///
    /// Neither the file nor its name is durable before [`File::sync`] and [`Disk::sync_directory`].
    fn create(&self, name: &str, bytes: u64) -> io::Result<Box<dyn File>>;

    /// Opens an existing file for reading and writing.
    fn open(&self, name: &str) -> io::Result<Box<dyn File>>;

    /// Renames a file. Replaces a file that already has the new name.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Makes all earlier creations, renames and removals durable.
    fn sync_directory(&self) -> LocalBoxFuture<'static, io::Result<()>>;
}

/// An open file of a [`Disk`].
#[expect(clippy::len_without_is_empty, reason = "a file is asked for its size, never whether")]
pub trait File: 'static {
    /// Returns the size in bytes.
    fn len(&self) -> io::Result<u64>;

    /// Fills `buffer` from `offset`. Fails if the file ends before that.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;

    /// Writes all of `bytes` at `offset`, growing the file if it ends before that.
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Makes all earlier writes and the file size durable (`fdatasync`).
    fn sync(&self) -> LocalBoxFuture<'static, io::Result<()>>;
}

/// Encrypts each record of the log with a key that never leaves the implementation.
///
/// `sequence` is the position of the record. A record that is encrypted for one position cannot be
/// decrypted for another. The log may encrypt several records for one position, each with other bytes.
pub trait Cipher: 'static {
    /// Appends the encrypted form of `plain` to `out`.
    fn seal(&self, sequence: u64, plain: &[u8], out: &mut Vec<u8>);

    /// Returns the decrypted record, or `None` if the key, the position or the bytes do not match.
    fn open(&self, sequence: u64, sealed: &[u8]) -> Option<Vec<u8>>;

    /// Whether a record has a key that [`Self::seal`] no longer uses. Records have the same length with
    /// every key.
    fn is_outdated(&self, _sequence: u64, _sealed: &[u8]) -> bool {
        false
    }
}
