//! Passwords against hashes that other programs have made.

use proptest::prelude::*;
use protocol::http::passwords::{check_file, read_file};

use super::{any_headers, header_map};
use crate::logic::hashes::{Credentials, verify};

const PASSWORD: &[u8] = b"a password of over sixteen bytes";

/// The hashes of `PASSWORD`, from htpasswd, OpenSSL and libcrypt.
const FILE: &str = "apache:$apr1$Zx9/k.Qa$ZXOgsMAPEA./RYBzpqZqW0
                    sha1:{SHA}vrNjGoOJnmCae6lIQuG7SQsV5m0=
                    sha256:$5$PQZWkJNAOCEywOw8$sUxgMcP.hnWxd8rezozDzibz2ejwmDTciSEv5KoBBdA
                    sha512:$6$rounds=1000$DOS7THzQDqv6cORb$iFuyt2HIBcFWZSROo9CIKCZijsQ0I/OH4FWK8aau\
                    nc6.uhwionJkKDaFAJK1X6CsuM3EjRCGBIZEgQfadFn2E.
                    sha256-salt:$5$my_salt-1$KdwkHOAcwMaBApeDbyO0eCGDiLi4D5QC7l8ROylEaoB
                    sha512-salt:$6$my_salt-1$z0J.FILKcPvj4vcYZolI0B6DFNoPOgvEEOD9NfoTWMQrcCjJsAL5Wr\
                    rQLKH.XnBVb47sKTKGT1ik9of.dle0r0
                    bcrypt:$2y$04$abcdefghijklmnopqrstuudMlcP2ZaJaxscBuBYaIa1WRtvcIXBzK";

#[test]
fn each_kind_of_hash_accepts_only_its_password() {
    let users = read_file(FILE.as_bytes()).unwrap();
    assert_eq!(users.len(), 7);
    assert_eq!(check_file(FILE.as_bytes()), Ok(()));

    for (user, hash) in users {
        assert!(verify(PASSWORD, &hash), "{user}");
        assert!(!verify(&PASSWORD[1..], &hash), "{user}");
        assert!(!verify(b"", &hash), "{user}");
    }
}

#[test]
fn password_may_have_a_colon() {
    let credentials = Credentials::read(&header_map("authorization: basic YW5uOmE6Yg==")).unwrap();

    assert_eq!(credentials.user, "ann");
    assert_eq!(credentials.password, b"a:b");
}

proptest! {
    #[test]
    fn no_authorization_panics(headers in any_headers("authorization", &["Basic ", "YW5u", "Og==", "OmE6", "=", " "])) {
        if let Some(credentials) = Credentials::read(&headers) {
            prop_assert!(!credentials.user.contains(':'));
        }
    }
}
