//! The blobs of the cluster's images: their files on a manager, and their way to other nodes and to engines
//! (`docs/internals/design/images.md`).

mod archive;
mod reader;
mod registry;
mod sources;
mod store;
#[cfg(test)]
mod tests;
mod writer;

pub use self::{
    archive::docker_archive,
    reader::PartStream,
    registry::LoopbackRegistry,
    sources::{ImageSources, ManagerCalls, ManagerDial},
    store::{BlobStore, blocking, digest_of},
    writer::BlobWriter,
};
