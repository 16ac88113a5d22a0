//! Reads the users of a route from `USER:PASSWORD` lines, or from an htpasswd file. Errors never quote a password.

use std::collections::{BTreeMap, BTreeSet};

use kenger_tls::password;
use kenger_tls::password_field::{LOCK_MARKS, is_hash, is_lock};
use kenger_types::route::{HashScheme, PasswordHash, UserName};
use kenger_types::{Invalid, parse};

/// nginx's mark of a password that is not hashed.
const PLAIN: &str = "{PLAIN}";

/// What follows the name of a user.
#[derive(Debug, PartialEq)]
enum Entry<'a> {
    Locked,
    Hash(PasswordHash),
    Password(&'a str),
}

/// Returns the users who may log in, with the hashes of their passwords.
pub(crate) fn read(text: &str, warn: &dyn Fn(&str)) -> Result<BTreeMap<UserName, PasswordHash>, Invalid> {
    let mut listed = BTreeSet::new();
    let mut passwords = BTreeMap::new();
    let mut unmarked = Vec::new();

    let lines = text.lines().flat_map(|line| line.split('\r')).map(parse::trim).zip(1..);
    for (line, number) in lines.filter(|(line, _)| !line.is_empty() && !line.starts_with('#')) {
        let invalid = |Invalid(problem)| Invalid(format!("--password-file, line {number}: {problem}"));
        let (user, entry) = read_line(line).map_err(invalid)?;
        if !listed.insert(user.clone()) {
            return Err(invalid(Invalid(format!("the user {user:?} is listed twice"))));
        }

        let hash = match entry {
            Entry::Locked => {
                warn(&format!("the user {user:?} is locked, and cannot log in"));
                continue;
            }
            Entry::Hash(hash) => hash,
            Entry::Password(password) => {
                unmarked.extend((!line.contains(PLAIN)).then(|| user.clone()));
                password::hash(password).map_err(invalid)?
            }
        };
        passwords.insert(user, hash);
    }

    if passwords.is_empty() && !listed.is_empty() {
        return Err(Invalid(
            "--password-file: all users are locked; to close the route, use --maintenance".to_owned(),
        ));
    }
    // For nginx, any text that is no hash locks an account.
    if passwords.values().any(|hash| hash.scheme() != HashScheme::Pbkdf2) {
        for user in unmarked {
            warn(&format!(
                "the text after {user:?} is no hash, and becomes the password; to lock the user, write * instead"
            ));
        }
    }
    Ok(passwords)
}

fn read_line(line: &str) -> Result<(UserName, Entry<'_>), Invalid> {
    let (user, text) = line.split_once(':').ok_or_else(|| Invalid("expected USER:PASSWORD".to_owned()))?;
    Ok((parse::trim(user).parse()?, read_entry(parse::trim(text))?))
}

fn read_entry(text: &str) -> Result<Entry<'_>, Invalid> {
    // nginx allows a comment as the third field. In an unmarked password, a colon is an ordinary character.
    let field = parse::trim(text.split(':').next().unwrap_or_default());
    if let Some(password) = field.strip_prefix(PLAIN) {
        return Ok(Entry::Password(password));
    }

    let problem = match HashScheme::of(text) {
        Some(HashScheme::Pbkdf2) => return Ok(Entry::Hash(text.parse()?)),
        Some(_) => return Ok(Entry::Hash(field.parse()?)),
        None if is_lock(text) => return Ok(Entry::Locked),
        None if text.starts_with(LOCK_MARKS) || text.starts_with(':') => {
            "this looks like a lock; to lock the user, write only *"
        }
        None if is_hash(text) => {
            "this looks like a hash, but only bcrypt and apr1 are supported; run `htpasswd -B`"
        }
        None => return Ok(Entry::Password(text)),
    };
    Err(Invalid(format!("{problem}. If it is the password itself, write {PLAIN} before it")))
}

#[cfg(test)]
mod tests {
    use super::*;

    const APR1: &str = "$apr1$1RoL/es2$4KSfpgGSIJ2SmtDN1hl710";

    #[test]
    fn a_lock_is_no_password() {
        let locks = "*|!|!!|!*|***|x|-|*LK*|*NP*|NP|*0|LOCKED|!locked|disabled|*:has left|* # gone|!:19000:0:99999:7:::|!HASH|*HASH|*LK*HASH";
        for text in locks.replace("HASH", APR1).split('|') {
            assert_eq!(read_entry(text).unwrap(), Entry::Locked, "{text}");
        }
    }

    #[test]
    fn what_may_be_a_hash_or_a_lock_is_rejected() {
        let texts = "$1$a$b $6$rounds=5000$a$b $7$a $gy$a $sha1$4$a $md5,rounds=9$a $argon2id$v=19 $P$Ba {SHA}a= {ssha512}a {CRYPT}a
            Vx1LP7Wg3mCCY Vx1LP7Wg3mCCY:Ann _J9..CCCCXBrJUJV154M MD5 realm:MD5 md5$salt$MD5 pbkdf2:sha256:9$salt$MD5
            #HASH offHASH \"HASH\" $$apr1$$salt$$MD5 !sesame *gone* :comment";
        for text in texts.replace("HASH", APR1).replace("MD5", &"0f".repeat(16)).split_whitespace() {
            let Invalid(message) = read_entry(text).expect_err(text);
            assert!(message.contains(PLAIN) && !message.contains(text), "{message}");
        }
    }

    #[test]
    fn ordinary_and_marked_passwords_are_kept() {
        for text in [
            "sesame!",
            "a*b",
            "pa$$word",
            "$ecret",
            "a$b$c",
            "{open",
            "sé:same",
            "xylophone",
            "administrator",
            "芝麻 open",
        ] {
            assert_eq!(read_entry(text).unwrap(), Entry::Password(text));
        }
        for text in ["!sesame", "Vx1LP7Wg3mCCY", "$6$a"] {
            assert_eq!(read_entry(&format!("{PLAIN}{text}:comment")).unwrap(), Entry::Password(text));
        }
    }
}
