//! Tells the names in a URL from its ids. Patterns, checks and skew protection all use this definition.

const HASH_BYTES_MIN: usize = 8;

/// A run of letters and digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Word {
    /// `orders`
    Name,
    /// `createOrder`, or now and then the hash of a bundler.
    CamelCase,
    /// `17`
    Number,
    /// `v2` or `oauth2`
    Version,
    /// `3f9a` or `Xk3f`
    ShortHash,
    /// `0b9f2c1e` or `BxKeAZqw`: the id of a build or an object, or a secret.
    Hash,
}

impl Word {
    /// Returns the words of a string with their kinds.
    pub fn split(text: &[u8]) -> impl Iterator<Item = (Self, &[u8])> {
        text.split(|byte| !byte.is_ascii_alphanumeric()).map(|word| (Self::of(word), word))
    }

    /// Returns whether a string has a word of one of these kinds.
    pub fn is_any(kinds: &[Self], text: &[u8]) -> bool {
        Self::split(text).any(|(kind, _)| kinds.contains(&kind))
    }

    fn of(word: &[u8]) -> Self {
        let digits = word.iter().filter(|byte| byte.is_ascii_digit()).count();
        let inner_capitals = word.iter().skip(1).filter(|byte| byte.is_ascii_uppercase()).count();
        let is_long = word.len() >= HASH_BYTES_MIN;
        match digits {
            _ if is_long && (digits > 0 || 3 * inner_capitals > word.len()) => Self::Hash,
            0 if is_long && inner_capitals > 0 => Self::CamelCase,
            _ if inner_capitals > 1 && word.iter().any(u8::is_ascii_lowercase) => Self::ShortHash,
            0 => Self::Name,
            _ if digits == word.len() => Self::Number,
            1 if word.len() == 2 || !word.iter().any(u8::is_ascii_uppercase) => Self::Version,
            _ => Self::ShortHash,
        }
    }
}
