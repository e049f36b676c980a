//! Files as users join, save and damage them.

use proptest::prelude::*;

use super::*;

/// Returns a value in DER of several lines, which stands for a certificate or a key.
fn der(filler: u8) -> Vec<u8> {
    yasna::construct_der(|writer| writer.write_bytes(&[filler; 200]))
}

fn block(label: &str, filler: u8) -> String {
    strict_form(&Pem::new(label, der(filler)))
}

/// Returns a certificate, its intermediate and its key.
fn parts() -> [String; 3] {
    [block(CERTIFICATE, 1), block(CERTIFICATE, 2), block("PRIVATE KEY", 3)]
}

fn read(text: &str) -> Result<String, PemError> {
    PemFile::read(text.as_bytes())?.chain_with_key()
}

#[test]
fn files_without_a_final_newline_are_read_whole_in_any_order() {
    let [leaf, intermediate, key] = parts();

    for order in
        [[&leaf, &intermediate, &key], [&key, &leaf, &intermediate], [&leaf, &key, &intermediate]]
    {
        let joined = order.map(|part| part.trim_end()).concat();

        assert_eq!(read(&joined), Ok(parts().concat()));
    }
}

#[test]
fn layout_does_not_matter() {
    let strict = parts().concat();
    let [leaf, intermediate, key] = parts();
    let parameters = block("EC PARAMETERS", 4);

    for (form, text) in [
        ("CRLF", strict.replace('\n', "\r\n")),
        ("CR", strict.replace('\n', "\r")),
        ("empty lines", strict.replace('\n', "\n\n")),
        ("indented", strict.replace('\n', " \n\t  ")),
        ("one line", strict.replace('\n', " ")),
        ("byte order marks", format!("\u{feff}{leaf}\u{feff}{intermediate}\u{feff}{key}")),
        ("copy of Windows", format!("{leaf}{intermediate}\u{1a}{key}\u{1a}")),
        ("string of C", format!("{strict}\0")),
        (
            "comments",
            format!("Bag Attributes\n  name: BACK-END CA\n\n{leaf}# é\n{intermediate}{key}"),
        ),
        ("parameters", format!("{leaf}{intermediate}{parameters}{key}")),
        ("headers", strict.replace("BEGIN PRIVATE KEY-----\n", "BEGIN PRIVATE KEY-----\na: 1\n\n")),
    ] {
        assert_eq!(read(&text), Ok(strict.clone()), "{form}");
    }
}

#[test]
fn damaged_intermediate_is_an_error_wherever_it_is() {
    let [leaf, intermediate, key] = parts();
    let lines: Vec<_> = intermediate.split_inclusive('\n').collect();

    for (damaged, expected) in [
        (lines[1..].concat(), PemError::Unpaired),
        (lines[..3].concat(), PemError::Unpaired),
        (intermediate.replace("-----BEGIN", "\n----BEGIN"), PemError::Unpaired),
        (intermediate.replace("-----", "\u{2014}\u{2013}"), PemError::Unpaired),
        (intermediate.replacen(lines[2], "", 1), PemError::DamagedCertificate(2)),
        (intermediate.replacen(lines[2], "…\n", 1), PemError::NotBase64),
        (String::from_utf8_lossy(&der(2)).into_owned(), PemError::Binary),
        (block("PKCS7", 2), PemError::UnknownLabel("PKCS7".to_owned())),
    ] {
        assert_eq!(read(&format!("{leaf}{damaged}{key}")), Err(expected.clone()), "{damaged}");
        assert_eq!(read(&format!("{key}{leaf}{damaged}")), Err(expected), "{damaged}");
    }
}

#[test]
fn key_with_a_passphrase_is_named() {
    let headers = "KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\n";
    let traditional = block("RSA PRIVATE KEY", 3).replacen("KEY-----\n", headers, 1);

    assert_eq!(read(&traditional), Err(PemError::EncryptedKey));
    assert_eq!(read(&block("ENCRYPTED PRIVATE KEY", 3)), Err(PemError::EncryptedKey));
}

#[test]
fn missing_part_is_named() {
    let [leaf, _, key] = parts();

    assert_eq!(read(&leaf), Err(PemError::NoKey));
    assert_eq!(read(&key), Err(PemError::NoCertificate));
    assert_eq!(certificates(b"a password"), Err(PemError::NoCertificate));
}

proptest! {
    #[test]
    fn changed_character_never_drops_a_certificate(position in 0..1000_usize, character: char) {
        let mut text = parts().concat();
        let position = position % text.len();
        text.replace_range(position..=position, &character.to_string());

        if let Ok(found) = certificates(text.as_bytes()) {
            prop_assert_eq!(found.len(), 2);
        }
    }
}
