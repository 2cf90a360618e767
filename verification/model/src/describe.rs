//! The inputs of a check: protocols and other models, their properties, and their configurations.

pub(crate) mod configuration;
pub(crate) mod damage;
pub(crate) mod deadlock;
pub(crate) mod declared;
pub(crate) mod known_bad_design;
pub(crate) mod linearizable;
pub(crate) mod plain;
pub(crate) mod properties;
pub(crate) mod protocol;
pub(crate) mod scenario;
pub(crate) mod scope;
