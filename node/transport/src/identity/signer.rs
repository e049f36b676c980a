//! Signs node certificates with the root's private key from the cluster object.

use actors_security::ca::{
    Signer,
    traits::{Error, SigningRequest},
};
use bytes::Bytes;

use super::{authority::Authority, csr::requested_key};

/// Signs with the root's private key, which is part of each request.
pub struct RootSigner;

impl Signer for RootSigner {
    fn sign(&self, request: &SigningRequest<'_>) -> Result<Bytes, Error> {
        let SigningRequest { root, csr, subject, expiry, now } = request;
        if root.ca_key.is_empty() {
            let text = "the cluster has no root key; external authorities are not offered yet";
            return Err(Error::Unavailable(text.to_owned()));
        }
        let refused = |error: &dyn std::error::Error| Error::Rejected(error.to_string());
        let unready = |error: &dyn std::error::Error| Error::Unavailable(error.to_string());
        let key = requested_key(csr).map_err(|error| refused(&error))?;
        let text = |pem: &Bytes| String::from_utf8(pem.to_vec()).map_err(|error| unready(&error));
        let (certificate, root_key) = (text(&root.ca_cert)?, text(&root.ca_key)?);
        let authority = Authority::read(certificate, &root_key).map_err(|error| unready(&error))?;
        let issued = authority.issue(&key, subject, *expiry, now);
        issued.map(Bytes::from).map_err(|error| refused(&error))
    }
}
