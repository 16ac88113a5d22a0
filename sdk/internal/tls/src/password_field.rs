//! Recognizes what password files have in place of a password: locks, and the hashes of any scheme.

/// What `shadow(5)` files and people write to disable an account, with or without [`LOCK_MARKS`] around it.
const LOCK_WORDS: [&str; 7] = ["x", "-", "lk", "np", "locked", "disabled", "nologin"];
/// No hash of `crypt(3)` has these, so one of them in front locks an entry.
pub const LOCK_MARKS: [char; 2] = ['*', '!'];

/// The lengths of MD5, SHA-1, SHA-256 and SHA-512 in hexadecimal.
const HEX_DIGITS: [usize; 4] = [32, 40, 64, 128];
/// A key of 128 bits in Base64.
const KEY_DIGITS_MIN: usize = 22;
const DES_DIGITS: usize = 13;
/// After the `_` of extended DES.
const EXTENDED_DES_DIGITS: usize = 19;
/// The last digit of a DES hash has only four bits.
const DES_LAST_DIGITS: &str = ".26AEIMQUYcgkosw";

/// Returns whether the text after `USER:` disables the account. A comment may follow after another colon.
pub fn is_lock(text: &str) -> bool {
    let field = first_field(text);
    let rest = field.trim_matches(LOCK_MARKS);
    let is_word = |text: &str| LOCK_WORDS.iter().any(|word| text.eq_ignore_ascii_case(word));
    if !field.starts_with(LOCK_MARKS) {
        return is_word(field);
    }

    // `crypt(3)` returns `*0` or `*1` if it fails, and Solaris puts `*LK*` before the hash.
    matches!(rest, "" | "0" | "1") || rest.split(LOCK_MARKS).next().is_some_and(is_word) || is_hash(rest)
}

/// Returns whether the text after `USER:` has the form of a hash, even of a truncated one or an unknown scheme.
pub fn is_hash(text: &str) -> bool {
    let field = first_field(text);
    // The hashes of `htdigest` and Werkzeug follow further colons.
    names_scheme(field)
        || is_des(field)
        || text.split(':').any(|part| is_hex_digest(part) || has_salted_key(part))
}

/// Without a comment, and without the quotes of the configuration file that the line may come from.
fn first_field(text: &str) -> &str {
    text.split([':', '\t'])
        .next()
        .unwrap_or_default()
        .split(" #")
        .next()
        .unwrap_or_default()
        .trim_matches([' ', '"', '\''])
}

/// `$6$…` of `crypt(5)`, or `{SHA}…` of RFC 2307, section 5.3.
fn names_scheme(field: &str) -> bool {
    [('$', '$'), ('{', '}')].into_iter().any(|(open, close)| {
        let scheme = field.strip_prefix(open).and_then(|rest| rest.split_once(close));
        scheme.is_some_and(|(name, _)| !name.is_empty() && is_alphanumeric_or(name, "-_.,="))
    })
}

fn is_des(field: &str) -> bool {
    let (digits, length) =
        field.strip_prefix('_').map_or((field, DES_DIGITS), |rest| (rest, EXTENDED_DES_DIGITS));
    digits.len() == length
        && is_alphanumeric_or(digits, "./")
        && digits.ends_with(|last| DES_LAST_DIGITS.contains(last))
}

fn is_hex_digest(text: &str) -> bool {
    HEX_DIGITS.contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// `…$SALT$KEY` after any prefix, as Django writes it, or with the doubled `$` of a Compose file.
fn has_salted_key(text: &str) -> bool {
    text.split('$')
        .skip(2)
        .any(|part| part.get(..KEY_DIGITS_MIN).is_some_and(|key| is_alphanumeric_or(key, "./+")))
}

fn is_alphanumeric_or(text: &str, others: &str) -> bool {
    text.chars().all(|c| c.is_ascii_alphanumeric() || others.contains(c))
}
