//! A client's addition to a counter, which is a key of a store with compare-and-swap.

/// The value of a counter, as a linearizable read returns it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Reading {
    /// 0 if the key is missing.
    pub value: i64,
    /// The revision of the latest write; `None` if the key is missing.
    pub revision: Option<u64>,
}

/// The outcome of a compare-and-swap.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Swap {
    /// The sum is stored.
    Applied,
    /// Another write came first. Nothing has changed.
    Conflict,
    /// No answer came in time. The swap may still be applied.
    Unknown,
}

/// The next request of an addition, or its result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Addition {
    /// Read the counter, then call [`Addition::after_read`].
    Read,
    /// Store the sum if the revision is unchanged, then call [`Addition::after_swap`].
    Swap {
        /// The revision that was read.
        revision: Option<u64>,
        /// The new value.
        sum: i64,
    },
    /// The amount is added, and this was the new value.
    Done(i64),
    /// The sum does not fit into an `i64`. The counter is unchanged.
    Overflow,
    /// The amount is added once or not at all.
    Unknown,
}

impl Addition {
    /// The step that follows a read.
    pub fn after_read(amount: i64, Reading { value, revision }: Reading) -> Self {
        match value.checked_add(amount) {
            Some(sum) => Addition::Swap { revision, sum },
            None => Addition::Overflow,
        }
    }

    /// The step that follows a compare-and-swap.
    #[must_use]
    pub fn after_swap(self, swap: Swap) -> Self {
        let Addition::Swap { sum, .. } = self else {
            return self;
        };
        match swap {
            Swap::Applied => Addition::Done(sum),
            Swap::Conflict => Addition::Read,
            Swap::Unknown => Addition::Unknown,
        }
    }
}
