//! The TLS settings for a registry: the certificates in its folder of Docker's `certs.d`, and a custom verifier.
//!
//! The verifier is needed because Docker accepts more than rustls does: a server certificate that is itself among
//! the trusted ones, and any certificate of an insecure registry. Handshake signatures get the standard checks.

use std::{
    error::Error,
    fmt::Display,
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use protocol::pem_file::{PemError, PemFile};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject},
    server::ParsedCertificate,
};

/// Accepts the same certificates of registries as Docker.
#[derive(Debug)]
struct RegistryVerifier {
    /// The root certificates of the machine, and the certificates in the registry's folder.
    trusted: Vec<CertificateDer<'static>>,
    /// The host of an insecure registry, whose certificate is not checked.
    insecure_host: Option<String>,
    algorithms: WebPkiSupportedAlgorithms,
}

/// Returns the TLS settings from a registry's folder. The files `*.crt` and `*.pem` are trusted,
/// and the first `NAME.cert` with its `NAME.key` identifies this client. The certificate of
/// `insecure_host` is not checked.
pub(super) fn client_config(
    folder: &Path,
    insecure_host: Option<String>,
) -> Result<ClientConfig, Box<dyn Error>> {
    let files = sorted_files(folder);
    let files_of_type = |extension: &'static str| {
        files.iter().filter(move |path| path.extension() == Some(extension.as_ref()))
    };

    let mut trusted = rustls_native_certs::load_native_certs().certs;
    for path in files_of_type("crt").chain(files_of_type("pem")) {
        trusted.extend(trusted_certificates(path));
    }

    let provider = node_os::crypto::provider();
    let algorithms = provider.signature_verification_algorithms;
    let verifier = RegistryVerifier { trusted, insecure_host, algorithms };
    let builder = ClientConfig::builder_with_provider(provider.into())
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));

    let Some(certificate_path) = files_of_type("cert").next() else {
        return Ok(builder.with_no_client_auth());
    };
    let key = read_key(&certificate_path.with_extension("key"))?;
    Ok(builder.with_client_auth_cert(read_chain(certificate_path)?, key)?)
}

/// Lists the files in a registry's folder, sorted by name. The folder is optional, so it counts as
/// empty if it cannot be read.
fn sorted_files(folder: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(folder) else { return Vec::new() };

    let mut files = Vec::from_iter(entries.flatten().map(|entry| entry.path()));
    files.sort();
    files
}

/// Returns the certificates of a file. It may also be a key that another program uses, so no content is an error.
fn trusted_certificates(path: &Path) -> Vec<CertificateDer<'static>> {
    match read_pem(path) {
        Ok(file) => {
            let certificates = file.certificates().unwrap_or_default();
            certificates.into_iter().map(CertificateDer::from).collect()
        }
        Err(error) => {
            tracing::warn!(error, "file of a registry is not read whole, using what is readable");
            CertificateDer::pem_file_iter(path)
                .into_iter()
                .flatten()
                .map_while(Result::ok)
                .collect()
        }
    }
}

fn read_pem(path: &Path) -> Result<PemFile, String> {
    let bytes = fs::read(path).map_err(|error| unreadable(path, error))?;
    PemFile::read(&bytes).map_err(|flaw| malformed(path, &flaw))
}

fn read_chain(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let chain = read_pem(path)?.certificates().map_err(|flaw| malformed(path, &flaw))?;
    Ok(chain.into_iter().map(CertificateDer::from).collect())
}

fn read_key(path: &Path) -> Result<PrivateKeyDer<'static>, String> {
    let file = read_pem(path)?;
    let key = file.private_key().map_err(|flaw| malformed(path, &flaw))?;
    PrivateKeyDer::try_from(key.to_vec()).map_err(|error| unreadable(path, error))
}

fn malformed(path: &Path, flaw: &PemError) -> String {
    unreadable(path, format!("it {flaw}"))
}

fn unreadable(path: &Path, error: impl Display) -> String {
    format!("cannot read {}: {error}", path.display())
}

impl ServerCertVerifier for RegistryVerifier {
    /// Accepts a certificate for `name` that a trusted authority has signed, or that is itself trusted.
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        // As in Docker, an insecure registry, such as an entry of `insecure-registries`, may have
        // any certificate. Other hosts to which it redirects are still checked.
        if self.insecure_host.as_deref() == Some(&name.to_str()) {
            return Ok(ServerCertVerified::assertion());
        }

        let parsed = ParsedCertificate::try_from(certificate)?;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(self.trusted.iter().cloned());
        let chain_check = verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &roots,
            intermediates,
            now,
            self.algorithms.all,
        );
        match chain_check {
            // Docker accepts a certificate that is itself among the trusted ones, while rustls
            // refuses it in two cases. `Other`: the certificate is marked as an authority, as
            // self-signed ones usually are. `UnknownIssuer`: its issuer is not trusted too. rustls
            // checks the dates first, so an expired certificate still fails.
            Err(rustls::Error::InvalidCertificate(
                CertificateError::Other(_) | CertificateError::UnknownIssuer,
            )) if self.trusted.contains(certificate) => {}
            checked => checked?,
        }

        verify_server_name(&parsed, name)?;
        Ok(ServerCertVerified::assertion())
    }

    /// Checks that a TLS 1.2 server has the key of its certificate. The trait has no default for this standard
    /// check, so the method calls the free function of the same name in `rustls::crypto`.
    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signed, &self.algorithms)
    }

    /// Checks that a TLS 1.3 server has the key of its certificate. The trait has no default for this standard
    /// check, so the method calls the free function of the same name in `rustls::crypto`.
    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    /// Offers the server exactly the signature schemes that this verifier can check.
    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_of_another_program_does_not_hide_a_certificate() {
        let block = |label: &str| format!("-----BEGIN {label}-----\nMAA=\n-----END {label}-----\n");
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, block("ENCRYPTED PRIVATE KEY") + &block("CERTIFICATE")).unwrap();

        assert_eq!(trusted_certificates(file.path()).len(), 1);
    }
}
