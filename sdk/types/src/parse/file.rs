//! Text files as editors and shells save them. Errors never quote the content, which may be a secret.

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use super::scalar::BYTE_ORDER_MARK;
use crate::Invalid;
use crate::text::shell_word;

/// Maximum size of a file with settings, a token, a secret or a configuration value.
pub const FILE_MAX_BYTES: u64 = 1 << 20;

/// The binary formats of certificates and keys, each with the OpenSSL command that reads it.
const CONVERSIONS: [(&str, &str); 4] = [
    ("a DER certificate", "x509 -inform DER"),
    ("a DER key", "pkey -inform DER"),
    ("PKCS #7 (P7B)", "pkcs7 -inform DER -print_certs"),
    ("PKCS #12 (PFX; OpenSSL 3 needs -legacy for an old one)", "pkcs12 -nodes"),
];

/// Reads a file and [`decode`]s it.
///
/// # Errors
/// The file is unreadable, too large, or not text. The message starts with the path.
pub fn read_text(path: impl AsRef<Path>) -> Result<String, Invalid> {
    let path = path.as_ref();
    let bytes = File::open(path).and_then(read_bytes).map_err(|error| Invalid(error.to_string()));
    let text = bytes.and_then(|bytes| decode(&bytes).map(Cow::into_owned));
    text.map_err(|error| Invalid(format!("{}: {error}", path.display())))
}

/// Reads a file with certificates or keys, and normalizes it with [`pem`].
///
/// # Errors
/// The file is unreadable or has another format. The message starts with the path, and says how to convert the file.
pub fn read_pem(path: impl AsRef<Path>) -> Result<String, Invalid> {
    let name = path.as_ref().display().to_string();
    let invalid = |why: &str| Invalid(format!("{name}: {why}"));
    let bytes = File::open(path).and_then(read_bytes).map_err(|error| invalid(&error.to_string()))?;

    // PEM is ASCII, but the text around it may be in any code page.
    let text = decode(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes));
    if text.contains("-----BEGIN ") && !text.trim_end_matches('\0').contains('\0') {
        return Ok(pem(&text));
    }

    let commands = CONVERSIONS.map(|(format, command)| {
        format!("\n  {format}: `openssl {command} -in {} -out NEW.pem`", shell_word(&name))
    });
    Err(invalid(&format!(
        "not PEM, which is text with a line that starts with -----BEGIN. Unpack an archive, or convert the file:{}",
        commands.concat()
    )))
}

/// Reads a file or a pipe to its end.
///
/// # Errors
/// Reading fails, or there are more than [`FILE_MAX_BYTES`].
pub fn read_bytes(source: impl Read) -> io::Result<Vec<u8>> {
    read_bytes_up_to(source, FILE_MAX_BYTES)
}

/// As [`read_bytes`], with another limit.
///
/// # Errors
/// Reading fails, or there are more than `max_bytes`.
pub fn read_bytes_up_to(source: impl Read, max_bytes: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    source.take(max_bytes.saturating_add(1)).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > max_bytes {
        let message = format!("exceeds the maximum size of {max_bytes} bytes");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
    }
    Ok(bytes)
}

/// Decodes UTF-8, or UTF-16 with a byte order mark (the output of `>` in Windows PowerShell), and removes the
/// byte order mark.
///
/// # Errors
/// The bytes have another encoding.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, Invalid> {
    match bytes {
        [0xff, 0xfe, 0, 0, ..] => Err(Invalid("UTF-32, which is not supported; save it as UTF-8".to_owned())),
        [0xff, 0xfe, rest @ ..] => decode_utf16(rest, u16::from_le_bytes).map(Cow::Owned),
        [0xfe, 0xff, rest @ ..] => decode_utf16(rest, u16::from_be_bytes).map(Cow::Owned),
        _ => match str::from_utf8(bytes) {
            Ok(text) => Ok(text.trim_start_matches(BYTE_ORDER_MARK).into()),
            Err(error) => {
                let offset = error.valid_up_to();
                let line = bytes[..offset].split(|byte| *byte == b'\n').count();
                Err(Invalid(format!("not UTF-8 from byte {offset} on (line {line}); save it as UTF-8")))
            }
        },
    }
}

/// Normalizes PEM text (RFC 7468) for a strict parser. It removes indentation, and what concatenating files leaves
/// behind: byte order marks, and two boundaries on one line.
pub fn pem(text: &str) -> String {
    let text = text.replace(BYTE_ORDER_MARK, "").replace("----------BEGIN", "-----\n-----BEGIN");
    text.split(['\r', '\n']).flat_map(|line| [line.trim(), "\n"]).collect()
}

fn decode_utf16(bytes: &[u8], code_unit: fn([u8; 2]) -> u16) -> Result<String, Invalid> {
    let (units, remainder) = bytes.as_chunks();
    match char::decode_utf16(units.iter().copied().map(code_unit)).collect() {
        Ok(text) if remainder.is_empty() => Ok(text),
        _ => Err(Invalid("not valid UTF-16; save it as UTF-8".to_owned())),
    }
}

/// Describes a syntax error at a byte offset of a TOML file.
pub fn syntax_error(text: &str, offset: usize, message: &str) -> Invalid {
    let line = line_at(text, offset);
    let hint = text.lines().nth(line - 1).and_then(look_alike_hint).unwrap_or_default();
    Invalid(format!("line {line}: {}{hint}", message.replace('\n', "; ")))
}

/// Names a character that looks like TOML syntax but is not. Web pages and input methods produce them.
fn look_alike_hint(line: &str) -> Option<String> {
    let code = line.split('#').next()?;
    code.chars().find_map(|c| {
        let name = match c {
            '\u{a0}' | '\u{3000}' => "a non-ASCII space",
            '\u{200b}' | '\u{feff}' => "an invisible character",
            '“' | '”' | '‘' | '’' => "a typographic quote",
            '！'..='～' => "a full-width character",
            _ => return None,
        };
        Some(format!("; the line contains {name} (U+{:04X}), retype it in ASCII", u32::from(c)))
    })
}

/// Returns the number of the line at a byte offset, from 1.
pub fn line_at(text: &str, offset: usize) -> usize {
    text.bytes().take(offset).filter(|byte| *byte == b'\n').count() + 1
}
