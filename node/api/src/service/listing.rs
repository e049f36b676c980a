//! The response to a list call, which is limited in size.

use std::sync::Arc;

use prost::Message;
use tonic::Status;

use super::{ANSWER_BYTES_MAX, status::list_too_large};

/// The most bytes that a field takes in addition to its content, for its tag and length.
pub(super) const FIELD_BYTES_MAX: usize = 6;

/// The filters that the refusal of too large a list of tasks suggests.
pub(super) const TASK_FILTERS: &str = "service, node, desired state, name, id or label";

/// Converts the objects of a list. Refuses a list that is too large for a response; `by` names the
/// filters that make it shorter.
pub(super) fn all<T, W: Message>(
    found: Vec<&Arc<T>>,
    shown: impl Fn(&T) -> W,
    kind: &str,
    by: &str,
) -> Result<Vec<W>, Status> {
    // The size is checked before any object is kept: in memory an object takes many times its encoded size.
    let mut bytes = 0;
    for object in &found {
        bytes += shown(object).encoded_len() + FIELD_BYTES_MAX;
        if bytes > ANSWER_BYTES_MAX {
            return Err(list_too_large(found.len(), kind, by));
        }
    }
    Ok(found.into_iter().map(|object| shown(object)).collect())
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use prost::{
        DecodeError,
        bytes::{Buf, BufMut},
        encoding::{DecodeContext, WireType},
    };
    use tonic::Code;

    use super::*;

    thread_local! {
        static KEPT: Cell<usize> = const { Cell::new(0) };
        static MOST_KEPT: Cell<usize> = const { Cell::new(0) };
    }

    /// A message that counts its instances: one megabyte encoded, 16 KiB in memory. A list that reserves
    /// room for millions of them aborts the tests, unless the kernel always overcommits.
    #[derive(Debug)]
    struct Megabyte {
        _memory: [u8; 16 << 10],
    }

    impl Default for Megabyte {
        fn default() -> Self {
            assert!(KEPT.get() < 64, "more objects are kept than fit into a response");
            KEPT.set(KEPT.get() + 1);
            MOST_KEPT.set(MOST_KEPT.get().max(KEPT.get()));
            Self { _memory: [0; _] }
        }
    }

    impl Drop for Megabyte {
        fn drop(&mut self) {
            KEPT.set(KEPT.get() - 1);
        }
    }

    impl Message for Megabyte {
        fn encode_raw(&self, _: &mut impl BufMut) {}

        fn merge_field(
            &mut self,
            _: u32,
            _: WireType,
            _: &mut impl Buf,
            _: DecodeContext,
        ) -> Result<(), DecodeError> {
            Ok(())
        }

        fn encoded_len(&self) -> usize {
            1 << 20
        }

        fn clear(&mut self) {}
    }

    #[test]
    fn list_that_is_too_large_is_refused_without_being_kept() {
        let object = Arc::new(());
        let list = |count| all(vec![&object; count], |()| Megabyte::default(), "things", "name");
        let refused = list(16_000_000).expect_err("it is too large");
        assert_eq!(refused.code(), Code::ResourceExhausted);
        assert_eq!(MOST_KEPT.get(), 1);
        assert_eq!(list(63).expect("it fits").len(), 63);
    }
}
