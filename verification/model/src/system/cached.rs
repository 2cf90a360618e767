//! Values that are shared between states and hashed once.

use crate::hash::fixed_hash;
use std::any::Any;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

/// A shared, immutable value with its hash.
///
/// A step changes one node and a few messages; everything else of a state is shared with the state
/// before, and costs a pointer to copy and eight bytes to hash.
///
/// The hash has 64 bits under fixed seeds, as stateright's own fingerprint of a whole state has, so
/// that the same state has the same fingerprint in every run. Two distinct states among *n* share a
/// fingerprint with a probability of about *n*² / 2⁶⁵: 2.7 in 10 000 at 100 million states. The
/// parts that are cached here are far fewer than the states that they make up, and add next to
/// nothing to that. A collision hides a state; it never invents a violation, since a counterexample
/// is replayed before it is shown. A search with a [`Checkpoint`](crate::Checkpoint) uses 96 bits for a state.
pub struct Cached<T>(Arc<Inner<T>>);

#[derive(Clone)]
struct Inner<T> {
    hash: u64,
    value: T,
    /// The value in the types of its protocol, once it was needed; see [`Cached::converted`].
    converted: OnceLock<Arc<dyn Any + Send + Sync>>,
}

impl<T: Hash> Cached<T> {
    /// Hashes `value` and keeps it.
    pub fn new(value: T) -> Self {
        Cached(Arc::new(Inner {
            hash: fixed_hash(&value),
            value,
            converted: OnceLock::new(),
        }))
    }
}

impl<T> Cached<T> {
    /// Keeps `value` without its hash, for states that no search compares.
    #[doc(hidden)]
    pub fn unhashed(value: T) -> Self {
        Self::with_hash(value, 0)
    }

    /// Keeps `value` under a hash that the caller has chosen.
    pub(crate) fn with_hash(value: T, hash: u64) -> Self {
        Cached(Arc::new(Inner {
            hash,
            value,
            converted: OnceLock::new(),
        }))
    }

    /// Mutable access to the value, which discards its hash.
    pub(crate) fn unhashed_mut(&mut self) -> &mut T
    where
        T: Clone,
    {
        let inner = Arc::make_mut(&mut self.0);
        inner.hash = 0;
        inner.converted.take();
        &mut inner.value
    }

    /// The result of `convert`, which is called only once for each shared value.
    pub(crate) fn converted<U: Hash + Send + Sync + 'static>(
        &self,
        convert: fn(&T) -> U,
    ) -> Cached<U> {
        let converted = self
            .0
            .converted
            .get_or_init(|| Cached::new(convert(self)).0);
        Cached(
            Arc::clone(converted)
                .downcast()
                .expect("a value is converted to one type"),
        )
    }

    /// Whether `other` is the result of [`Cached::converted`].
    #[inline]
    pub(crate) fn is_converted_to<U>(&self, other: &Cached<U>) -> bool {
        let converted = self.0.converted.get();
        converted.is_some_and(|own| std::ptr::addr_eq(Arc::as_ptr(own), Arc::as_ptr(&other.0)))
    }

    /// The hash of the value, computed when it was made.
    #[inline]
    pub fn cached_hash(&self) -> u64 {
        self.0.hash
    }

    /// Whether both are the same allocation.
    #[inline]
    pub(crate) fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl<T> Clone for Cached<T> {
    #[inline]
    fn clone(&self) -> Self {
        Cached(Arc::clone(&self.0))
    }
}

impl<T> Deref for Cached<T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        &self.0.value
    }
}

impl<T: PartialEq> PartialEq for Cached<T> {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        self.is(other) || (self.0.hash == other.0.hash && self.0.value == other.0.value)
    }
}

impl<T: Eq> Eq for Cached<T> {}

impl<T> Hash for Cached<T> {
    #[inline]
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.0.hash);
    }
}

impl<T: fmt::Debug> fmt::Debug for Cached<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.value.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cached_hash_is_the_hash_of_the_value() {
        let value = vec![Some(1_u8), None, Some(3)];
        assert_eq!(Cached::new(value.clone()).cached_hash(), fixed_hash(&value));
    }

    #[test]
    fn equal_values_are_equal_wherever_they_were_made() {
        let one = Cached::new(String::from("same"));
        let other = Cached::new(String::from("same"));
        assert!(!one.is(&other));
        assert_eq!(one, other);
        assert_eq!(fixed_hash(&one), fixed_hash(&other));
        assert_ne!(one, Cached::new(String::from("different")));
    }
}
