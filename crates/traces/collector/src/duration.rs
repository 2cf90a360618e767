//! Durations in the configuration, for `#[serde(deserialize_with)]`.

use std::time::Duration;

use serde::de::Error;
use serde::{Deserialize, Deserializer};

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
    quorate_process::duration::parse(&String::deserialize(from)?).map_err(D::Error::custom)
}
