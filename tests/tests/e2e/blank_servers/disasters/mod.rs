//! Servers die, and `node replace` or `cluster rebuild` brings back what they had. `docs/internals/drill.md` says how to run
//! these tests with other destinations and seeds.

mod drill;
mod rebuilds;
mod replacements;
mod site;
mod storage;
mod writer;
