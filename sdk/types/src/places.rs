//! Sets of users, each represented by the place by which a [split](crate::split) chooses a version.

use serde::{Deserialize, Serialize};

use crate::schema::describe;
use crate::{Invalid, Share};

/// Number of 64-bit words that have a bit for each place.
pub const PLACE_WORDS: usize = (Share::ALL.get() as usize).div_ceil(64);

/// A set of places from 0 to 9999. In JSON it is a text of hexadecimal words, separated by commas.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Places(Vec<u64>);

describe!(Places, "A bit set of users: hexadecimal words of 64 bits, separated by commas.", {
    "type": "string",
    "pattern": "^[0-9A-Fa-f,]*$",
});

impl Places {
    /// Returns the set with these bits.
    pub fn new(words: impl IntoIterator<Item = u64>) -> Self {
        let mut words: Vec<u64> = words.into_iter().take(PLACE_WORDS).collect();
        while words.last() == Some(&0) {
            words.pop();
        }
        Self(words)
    }

    /// Adds all places of another set.
    pub fn add(&mut self, other: &Self) {
        self.0.resize(self.0.len().max(other.0.len()), 0);
        self.0.iter_mut().zip(&other.0).for_each(|(word, other)| *word |= other);
    }

    /// Returns the number of places.
    pub fn count(&self) -> u64 {
        self.0.iter().map(|word| u64::from(word.count_ones())).sum()
    }

    /// Returns true if there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl TryFrom<String> for Places {
    type Error = Invalid;

    fn try_from(text: String) -> Result<Self, Invalid> {
        if text.split(',').count() > PLACE_WORDS {
            return Err(Invalid(format!("a set of places has at most {PLACE_WORDS} words")));
        }
        let word = |text: &str| if text.is_empty() { Ok(0) } else { u64::from_str_radix(text, 16) };
        let words: Result<Vec<u64>, _> = text.split(',').map(word).collect();
        words
            .map(Self::new)
            .map_err(|error| Invalid(format!("a set of places has hexadecimal words: {error}")))
    }
}

impl From<Places> for String {
    fn from(places: Places) -> String {
        let word = |word: &u64| if *word == 0 { String::new() } else { format!("{word:x}") };
        places.0.iter().map(word).collect::<Vec<_>>().join(",")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_survives_its_text_and_can_grow() {
        let mut places = Places::new([0, 0b101, 0]);
        assert_eq!((places.count(), serde_json::to_string(&places).unwrap().as_str()), (2, "\",5\""));
        places.add(&Places::new((0..PLACE_WORDS).map(|_| 1)));
        assert_eq!(places.count(), PLACE_WORDS as u64 + 1);
        let text = serde_json::to_string(&places).unwrap();
        assert_eq!(serde_json::from_str::<Places>(&text).unwrap(), places);
        assert_eq!(serde_json::from_str::<Places>("\"\"").unwrap(), Places::default());
        assert!(serde_json::from_str::<Places>("\"x\"").is_err());
    }
}
