//! Ids of cluster objects. An id of 25 ASCII characters is stored inline, any other text on the heap.
//!
//! Ids compare as text in both forms.

use std::{
    cmp::Ordering,
    fmt,
    hash::{Hash, Hasher},
    sync::Arc,
};

use num_bigint::BigUint;
use rand::Rng;

/// The length of a random id in characters.
pub const ID_CHARS: usize = 25;

/// Random bytes in an id. The first base-36 digit of the number is not uniformly distributed and is dropped.
const RANDOM_BYTES: usize = 17;

/// The id of an object of any kind.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Id(Representation);

/// Each text has exactly one form, so equal texts have equal forms.
#[derive(Clone, Default, PartialEq, Eq)]
enum Representation {
    /// No text.
    #[default]
    Empty,
    /// Exactly [`ID_CHARS`] bytes of ASCII.
    Inline([u8; ID_CHARS]),
    /// Any other text, such as `<secret>.<task>` or `FIPS.…`.
    Foreign(Arc<str>),
}

impl Id {
    /// Returns a new id: a random number of 17 bytes with the top bit set, in base 36, without its
    /// first digit.
    pub fn random(random: &mut impl Rng) -> Self {
        let mut bytes = [0; RANDOM_BYTES];
        random.fill_bytes(&mut bytes);
        bytes[0] |= 0x80;
        let digits = BigUint::from_bytes_be(&bytes).to_str_radix(36);
        Self::from(&digits[1..=ID_CHARS])
    }

    /// The text of the id.
    pub fn as_str(&self) -> &str {
        match &self.0 {
            Representation::Empty => "",
            Representation::Inline(bytes) => {
                std::str::from_utf8(bytes).expect("only ASCII is kept inline")
            }
            Representation::Foreign(text) => text,
        }
    }

    /// Whether the id is empty.
    pub fn is_empty(&self) -> bool {
        matches!(self.0, Representation::Empty)
    }
}

/// An id as integers that have the same order as its bytes. Comparing them needs no function call.
#[inline]
fn words(bytes: &[u8; ID_CHARS]) -> (u64, u64, u64, u8) {
    let (words, rest) = bytes.as_chunks::<8>();
    let word = |at: usize| u64::from_be_bytes(words[at]);
    (word(0), word(1), word(2), rest[0])
}

impl From<&str> for Id {
    fn from(text: &str) -> Self {
        match <[u8; ID_CHARS]>::try_from(text.as_bytes()) {
            Ok(bytes) if text.is_ascii() => Self(Representation::Inline(bytes)),
            Err(_) if text.is_empty() => Self(Representation::Empty),
            Ok(_) | Err(_) => Self(Representation::Foreign(text.into())),
        }
    }
}

impl PartialOrd for Id {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Id {
    /// Inlined into every search of a table. Random ids almost always differ in their first word.
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        if let (Representation::Inline(left), Representation::Inline(right)) = (&self.0, &other.0) {
            let (left, right) = (words(left).0, words(right).0);
            if left != right {
                return left.cmp(&right);
            }
        }
        self.cmp_whole(other)
    }
}

impl Id {
    fn cmp_whole(&self, other: &Self) -> Ordering {
        match (&self.0, &other.0) {
            (Representation::Inline(left), Representation::Inline(right)) => {
                words(left).cmp(&words(right))
            }
            (Representation::Empty, Representation::Empty) => Ordering::Equal,
            (Representation::Empty, _) => Ordering::Less,
            (_, Representation::Empty) => Ordering::Greater,
            _ => self.as_str().cmp(other.as_str()),
        }
    }
}

impl Hash for Id {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_str().hash(state);
    }
}

impl fmt::Display for Id {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(self.as_str())
    }
}

impl fmt::Debug for Id {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), formatter)
    }
}

macro_rules! ids {
    ($($(#[$doc:meta])* $name:ident)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(Id);

        impl $name {
            /// Returns a new random id.
            pub fn random(random: &mut impl Rng) -> Self {
                Self(Id::random(random))
            }

            /// The text of the id.
            pub fn as_str(&self) -> &str {
                self.0.as_str()
            }

            /// Whether the id is empty.
            pub fn is_empty(&self) -> bool {
                self.0.is_empty()
            }

            /// The id without its object kind.
            pub fn as_id(&self) -> &Id {
                &self.0
            }
        }

        impl From<&str> for $name {
            fn from(text: &str) -> Self {
                Self(Id::from(text))
            }
        }

        impl From<String> for $name {
            fn from(text: String) -> Self {
                Self(Id::from(text.as_str()))
            }
        }

        impl From<Id> for $name {
            fn from(id: Id) -> Self {
                Self(id)
            }
        }

        impl From<&$name> for String {
            fn from(id: &$name) -> Self {
                id.as_str().to_owned()
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, formatter)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&self.0, formatter)
            }
        }
    )*};
}

ids! {
    /// A cluster; the organisation in its certificates.
    ClusterId
    /// A config.
    ConfigId
    /// An extension.
    ExtensionId
    /// A network.
    NetworkId
    /// A node; the common name in its certificate.
    NodeId
    /// A resource.
    ResourceId
    /// A secret.
    SecretId
    /// A service.
    ServiceId
    /// A session of an agent with the leader.
    SessionId
    /// A task.
    TaskId
    /// A volume.
    VolumeId
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rand::{SeedableRng, rngs::StdRng};

    use super::*;

    #[test]
    fn random_ids_are_25_digits_of_base_36() {
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..1000 {
            let id = NodeId::random(&mut random);
            assert_eq!(id.as_str().len(), ID_CHARS);
            let digit = |byte: u8| byte.is_ascii_digit() || byte.is_ascii_lowercase();
            assert!(id.as_str().bytes().all(digit), "{id}");
        }
        assert_ne!(NodeId::random(&mut random), NodeId::random(&mut random));
    }

    #[test]
    fn the_empty_id_is_the_default() {
        assert!(TaskId::default().is_empty());
        assert!(!TaskId::from("x").is_empty());
    }

    proptest! {
        #[test]
        fn ids_behave_as_their_text(left in ".{0,30}|[a-z0-9]{25}", right in ".{0,30}|[a-z0-9]{25}") {
            let (left_id, right_id) = (Id::from(left.as_str()), Id::from(right.as_str()));
            prop_assert_eq!(left_id.as_str(), &left);
            prop_assert_eq!(left_id.cmp(&right_id), left.cmp(&right));
            prop_assert_eq!(left_id == right_id, left == right);
        }

        #[test]
        fn ids_compare_by_their_first_difference(
            text in "[a-z0-9]{25}", at in 0..ID_CHARS, other in "[a-z0-9]",
        ) {
            let mut changed = text.clone();
            changed.replace_range(at..=at, &other);
            let (id, changed_id) = (Id::from(text.as_str()), Id::from(changed.as_str()));
            prop_assert_eq!(id.cmp(&changed_id), text.cmp(&changed));
        }
    }
}
