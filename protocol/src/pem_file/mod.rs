//! Reads the certificates and private keys that users give us in PEM.
//!
//! A file is read whole or refused, because a chain that has silently lost a certificate still looks valid to us, and
//! only clients notice. Text between the blocks is a comment. Line ends, indentation and a byte order mark do not
//! matter, and a block may begin on the line on which another one ends, as it does after `cat`.

use pem::{EncodeConfig, LineEnding, Pem};

#[cfg(test)]
mod tests;

const CERTIFICATE: &str = "CERTIFICATE";

/// How the labels of private keys end, whether they are in PKCS#8, PKCS#1 or SEC 1.
const PRIVATE_KEY: &str = "PRIVATE KEY";

/// The labels of blocks that tools write beside certificates and keys, and that contain neither.
const IGNORED_LABELS: &[&str] = &[
    "CERTIFICATE REQUEST",
    "DH PARAMETERS",
    "EC PARAMETERS",
    "NEW CERTIFICATE REQUEST",
    "PUBLIC KEY",
    "RSA PUBLIC KEY",
    "X509 CRL",
    "X9.42 DH PARAMETERS",
];

/// The hyphen, and the dashes that word processors make of several hyphens.
const DASHES: [char; 3] = ['-', '\u{2013}', '\u{2014}'];

/// What the command `copy` of Windows appends to the files that it joins.
const CONTROL_Z: char = '\u{1a}';

/// Why a file cannot be read. The text follows the name of the file, and never quotes a key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PemError {
    /// The file has bytes that no text has.
    #[error("has binary data, such as DER, PKCS#12 or UTF-16, where PEM in ASCII is expected")]
    Binary,
    /// A block lacks its first or its last line.
    #[error("has a BEGIN or END line that is damaged or missing")]
    Unpaired,
    /// The content of a block is not Base64.
    #[error("has a block with other characters than Base64")]
    NotBase64,
    /// A certificate is cut off, or has lost a line. The first certificate has the number 1.
    #[error("has a damaged certificate at position {0}")]
    DamagedCertificate(usize),
    /// A private key needs a passphrase.
    #[error("has a private key with a passphrase, which `openssl pkey` removes")]
    EncryptedKey,
    /// A block has this label, and may contain certificates or keys in another format.
    #[error("has a block {0:.40}, which must be converted to CERTIFICATE or PRIVATE KEY")]
    UnknownLabel(String),
    /// A certificate is required.
    #[error("has no certificate in PEM")]
    NoCertificate,
    /// A private key is required.
    #[error("has no private key in PEM")]
    NoKey,
}

/// The certificates and private keys of a file.
#[derive(Clone, Default)]
pub struct PemFile {
    certificates: Vec<Pem>,
    keys: Vec<Pem>,
}

impl PemFile {
    /// Reads all blocks of a file, which may have none.
    pub fn read(bytes: &[u8]) -> Result<Self, PemError> {
        let mut file = Self::default();

        for block in blocks(bytes)? {
            let label = block.tag();
            let is_encrypted =
                label == "ENCRYPTED PRIVATE KEY" || block.headers().get("DEK-Info").is_some();

            if is_encrypted {
                return Err(PemError::EncryptedKey);
            } else if label == CERTIFICATE {
                if !is_one_der_value(block.contents()) {
                    return Err(PemError::DamagedCertificate(file.certificates.len() + 1));
                }
                file.certificates.push(block);
            } else if label.ends_with(PRIVATE_KEY) {
                file.keys.push(block);
            } else if !IGNORED_LABELS.contains(&label) {
                return Err(PemError::UnknownLabel(printable_label(label)));
            }
        }
        Ok(file)
    }

    /// Returns the certificates in DER, in the order of the file. There is at least one.
    pub fn certificates(&self) -> Result<Vec<Vec<u8>>, PemError> {
        if self.certificates.is_empty() {
            return Err(PemError::NoCertificate);
        }
        Ok(self.certificates.iter().map(|block| block.contents().to_vec()).collect())
    }

    /// Returns the first private key in DER.
    pub fn private_key(&self) -> Result<&[u8], PemError> {
        self.keys.first().map(Pem::contents).ok_or(PemError::NoKey)
    }

    /// Returns the certificates and then the first private key in the strict form of RFC 7468, which every library
    /// reads in the same way. Fails unless the file has both.
    pub fn chain_with_key(&self) -> Result<String, PemError> {
        if self.certificates.is_empty() {
            return Err(PemError::NoCertificate);
        }
        let key = self.keys.first().ok_or(PemError::NoKey)?;

        Ok(self.certificates.iter().chain([key]).map(strict_form).collect())
    }
}

/// Returns the certificates of a file in DER. There is at least one.
pub fn certificates(bytes: &[u8]) -> Result<Vec<Vec<u8>>, PemError> {
    PemFile::read(bytes)?.certificates()
}

/// Whether a file has further certificates behind its first one. An unreadable file has none.
pub fn has_intermediates(text: &str) -> bool {
    PemFile::read(text.as_bytes()).is_ok_and(|file| file.certificates.len() > 1)
}

fn blocks(bytes: &[u8]) -> Result<Vec<Pem>, PemError> {
    // Comments may be in any encoding that extends ASCII.
    let text = String::from_utf8_lossy(bytes);
    // Some programs in C write the end of their string too.
    let text = text.trim_end_matches('\0').replace(CONTROL_Z, "");

    if text.contains(|character: char| character.is_ascii_control() && !character.is_whitespace()) {
        return Err(PemError::Binary);
    }

    let begin_lines = count_markers(&text, "BEGIN ");
    if begin_lines != count_markers(&text, "END ") {
        return Err(PemError::Unpaired);
    }

    // The library skips whatever it does not recognise as a block.
    let blocks = pem::parse_many(without_layout(&text)).map_err(|error| {
        let has_two_labels = matches!(error, pem::PemError::MismatchedTags(..));
        if has_two_labels { PemError::Unpaired } else { PemError::NotBase64 }
    })?;
    if blocks.len() != begin_lines {
        return Err(PemError::Unpaired);
    }
    Ok(blocks)
}

/// Counts how often a word follows a dash, which also finds the marker lines that have lost some of their dashes. A
/// comment such as `CN = FRONT-END CA` has no marker.
fn count_markers(text: &str, word: &str) -> usize {
    let is_marker = |position: &usize| {
        let Some(before_dash) = text[..*position].strip_suffix(DASHES) else { return false };
        !before_dash.ends_with(char::is_alphanumeric)
    };

    text.match_indices(word).map(|(position, _)| position).filter(is_marker).count()
}

/// Removes indentation and empty lines. An empty line stays only behind a header such as `Proc-Type: 4,ENCRYPTED`,
/// because the library takes all lines before an empty one for headers.
fn without_layout(text: &str) -> String {
    let text = text.replace("\r\n", "\n");
    let mut result = String::with_capacity(text.len());
    let mut follows_header = false;

    for line in text.split(['\n', '\r']).map(str::trim) {
        if !line.is_empty() || follows_header {
            result.push_str(line);
            result.push('\n');
        }
        follows_header = line.contains(':') && !line.ends_with('-');
    }
    result
}

/// Whether the length that a value in DER declares is its real length. Base64 stays valid when it loses a whole line.
fn is_one_der_value(bytes: &[u8]) -> bool {
    yasna::parse_der(bytes, |reader| reader.read_der()).is_ok()
}

/// Returns the beginning of a label, as far as it consists of the characters of real labels.
fn printable_label(label: &str) -> String {
    let is_usual = |character: &char| character.is_ascii_alphanumeric() || *character == ' ';
    label.chars().take_while(is_usual).collect()
}

fn strict_form(block: &Pem) -> String {
    let without_headers = Pem::new(block.tag(), block.contents());
    pem::encode_config(&without_headers, EncodeConfig::new().set_line_ending(LineEnding::LF))
}
