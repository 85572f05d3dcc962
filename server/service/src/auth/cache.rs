//! A bounded cache of verified tokens that evicts the least recently used tokens.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

/// Maximum number of entries in each of the cache's two generations.
const GENERATION_TOKENS: usize = 50_000;

/// An approximate LRU cache, keyed by the text of a token. A token that is in regular use stays
/// cached, no matter how many other tokens are added.
pub(super) struct TokenCache<T> {
    recent: HashMap<String, T>,
    /// The previous generation: tokens that have not been used since `recent` was started. They are
    /// evicted when `recent` is full, or older than `idle_time`.
    older: HashMap<String, T>,
    recent_since: Instant,
    idle_time: Duration,
}

impl<T> TokenCache<T> {
    /// Creates a cache for tokens that are of no use once they have been idle for `idle_time`.
    pub(super) fn new(idle_time: Duration) -> Self {
        let recent_since = Instant::now();
        TokenCache { recent: HashMap::new(), older: HashMap::new(), recent_since, idle_time }
    }

    pub(super) fn get(&mut self, token: &str) -> Option<&mut T> {
        if let Some(value) = self.older.remove(token) {
            self.insert(token, value);
        }
        self.recent.get_mut(token)
    }

    pub(super) fn insert(&mut self, token: &str, value: T) {
        if self.recent.len() >= GENERATION_TOKENS || self.recent_since.elapsed() > self.idle_time {
            self.recent_since = Instant::now();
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
        let mut cache = TokenCache::new(Duration::MAX);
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

    #[tokio::test(start_paused = true)]
    async fn expired_tokens_do_not_accumulate() {
        let mut cache = TokenCache::new(Duration::from_secs(10));
        for second in 0..100_u32 {
            cache.insert(&second.to_string(), ());
            assert!(cache.get(&second.saturating_sub(10).to_string()).is_some());
            assert!(cache.recent.len() + cache.older.len() <= 32);
            tokio::time::advance(Duration::from_secs(1)).await;
        }
    }
}
