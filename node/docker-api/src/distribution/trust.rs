//! The certificates for a registry, as Docker reads them from its folder in `certs.d`.

use std::{error::Error, fs, path::Path, sync::Arc};

use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{WebPkiSupportedAlgorithms, ring, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject},
    server::ParsedCertificate,
};

#[derive(Debug)]
struct RegistryVerifier {
    /// Those of the machine and of the folder.
    trusted: Vec<CertificateDer<'static>>,
    /// The host of an insecure registry, whose certificate is not checked.
    unchecked: Option<String>,
    algorithms: WebPkiSupportedAlgorithms,
}

/// `*.crt` are trusted, and `NAME.cert` with `NAME.key` identify this client.
pub(super) fn client_config(
    folder: &Path,
    unchecked: Option<String>,
) -> Result<ClientConfig, Box<dyn Error>> {
    let mut files = Vec::from_iter(
        fs::read_dir(folder).into_iter().flatten().flatten().map(|file| file.path()),
    );
    files.sort();
    let ending = |end: &'static str| {
        files.iter().filter(move |path| path.extension().is_some_and(|it| it == end))
    };
    let unreadable = |path: &Path, error| format!("cannot read {}: {error}", path.display());
    let read = |path: &Path| {
        CertificateDer::pem_file_iter(path)
            .and_then(Result::<Vec<_>, _>::from_iter)
            .map_err(|error| unreadable(path, error))
    };
    let (mut trusted, provider) =
        (rustls_native_certs::load_native_certs().certs, ring::default_provider());
    for path in ending("crt").chain(ending("pem")) {
        trusted.extend(read(path)?);
    }
    let verifier = RegistryVerifier {
        trusted,
        unchecked,
        algorithms: provider.signature_verification_algorithms,
    };
    let builder = ClientConfig::builder_with_provider(provider.into())
        .with_safe_default_protocol_versions()?;
    let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
    let Some(certificate) = ending("cert").next() else { return Ok(builder.with_no_client_auth()) };
    let key = certificate.with_extension("key");
    let key = PrivateKeyDer::from_pem_file(&key).map_err(|error| unreadable(&key, error))?;
    Ok(builder.with_client_auth_cert(read(certificate)?, key)?)
}

impl ServerCertVerifier for RegistryVerifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if self.unchecked.as_deref() != Some(&name.to_str()) {
            let (parsed, mut roots) = (ParsedCertificate::try_from(own)?, RootCertStore::empty());
            roots.add_parsable_certificates(self.trusted.iter().cloned());
            match verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &roots,
                others,
                now,
                self.algorithms.all,
            ) {
                // A self-signed certificate is usually marked as an authority. rustls refuses that after it has
                // checked the dates, and Go accepts it.
                Err(rustls::Error::InvalidCertificate(
                    CertificateError::Other(_) | CertificateError::UnknownIssuer,
                )) if self.trusted.contains(own) => {}
                checked => checked?,
            }
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, own, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, own, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
