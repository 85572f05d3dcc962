//! A bounded cache of verified tokens that evicts the least recently used tokens.

use std::collections::HashMap;

/// Maximum number of entries in each of the cache's two generations.
const GENERATION_TOKENS: usize = 50_000;

/// An approximate LRU cache, keyed by the text of a token. A token that is in regular use stays
/// cached, no matter how many other tokens are added.
pub(super) struct TokenCache<T> {
    recent: HashMap<String, T>,
    /// The previous generation: tokens that have not been used since `recent` was started. They are
    /// evicted when `recent` is full.
    older: HashMap<String, T>,
}

impl<T> Default for TokenCache<T> {
    fn default() -> Self {
        TokenCache { recent: HashMap::new(), older: HashMap::new() }
    }
}

impl<T> TokenCache<T> {
    pub(super) fn get(&mut self, token: &str) -> Option<&mut T> {
        if let Some(value) = self.older.remove(token) {
            self.insert(token, value);
        }
        self.recent.get_mut(token)
    }

    pub(super) fn insert(&mut self, token: &str, value: T) {
        if self.recent.len() >= GENERATION_TOKENS {
            self.older = std::mem::take(&mut self.recent);
        }
        self.older.remove(token);
        self.recent.insert(token.to_owned(), value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_in_use_outlasts_any_number_of_others() {
        let mut cache = TokenCache::default();
        for number in 0..3 * GENERATION_TOKENS {
            cache.insert(&number.to_string(), number);
            assert!(cache.get(&number.to_string()).is_some(), "a new token is always remembered");
            if number % 1_000 == 0 {
                assert_eq!(cache.get("0"), Some(&mut 0));
            }
        }
        assert_eq!(cache.get("1"), None);
        assert!(cache.recent.len() + cache.older.len() <= 2 * GENERATION_TOKENS);
    }
}
