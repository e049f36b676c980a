//! File systems in memory, and the permissions of files.

use protocol::wire::{
    Mount,
    mount::{TmpfsOptions, Type},
};

use super::Invalid;

/// The default mode of a tmpfs.
const TMPFS_MODE: u32 = 0o1777;

/// Parses the permissions of a file, in octal digits.
pub fn file_mode(text: &str) -> Option<u32> {
    u32::from_str_radix(text, 8).ok().filter(|bits| *bits <= 0o7777)
}

/// Parses a tmpfs, `/path[:options]`.
pub fn tmpfs(text: &str) -> Result<Mount, Invalid> {
    let invalid = || Invalid::new(format!("invalid mount spec: {text}"));
    let (target, flags) = text.split_once(':').unwrap_or((text, ""));
    if !target.starts_with('/') || flags.contains(':') {
        return Err(invalid());
    }
    let mut mount =
        Mount { r#type: Type::Tmpfs.into(), target: target.to_owned(), ..Mount::default() };
    let mut options = TmpfsOptions { mode: TMPFS_MODE, ..TmpfsOptions::default() };
    let mut kept = Vec::new();
    for flag in flags.split(',').filter(|flag| !flag.is_empty()) {
        match flag.split_once('=') {
            None if flag == "ro" => mount.readonly = true,
            None if flag == "rw" => mount.readonly = false,
            None if ["exec", "noexec"].contains(&flag) => kept.push(flag),
            Some(("size", size)) => options.size_bytes = tmpfs_bytes(size)?,
            Some(("mode", mode)) => options.mode = file_mode(mode).ok_or_else(invalid)?,
            Some(_) | None => return Err(Invalid::new(format!("unsupported flag {flag}"))),
        }
    }
    options.options = kept.join(",");
    mount.tmpfs_options = Some(options);
    Ok(mount)
}

fn tmpfs_bytes(text: &str) -> Result<i64, Invalid> {
    let invalid = || Invalid::new(format!("invalid size format: {text}"));
    let (digits, unit) = match text.char_indices().next_back() {
        Some((last, unit)) if !unit.is_ascii_digit() => (&text[..last], unit),
        Some(_) | None => (text, 'b'),
    };
    let shift = match unit {
        'b' if digits == text => 0,
        'k' => 10,
        'm' => 20,
        'g' => 30,
        _ => return Err(invalid()),
    };
    let bytes: i64 = digits.parse().map_err(|_| invalid())?;
    bytes.checked_mul(1 << shift).filter(|bytes| *bytes >= 0).ok_or_else(invalid)
}
