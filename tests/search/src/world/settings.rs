//! The settings that `--set` gives in place of drawn ones.

use super::World;
use std::str::FromStr;

impl World {
    /// The value that the options give to a setting, or else the `drawn` one.
    pub(crate) fn setting<T: FromStr>(&self, name: &'static str, drawn: T) -> T {
        self.state().settings.push(name);
        let mut given = self.options.set.iter();
        match given.find_map(|it| it.strip_prefix(name)?.strip_prefix('=')) {
            Some(text) => (text.parse().ok()).unwrap_or_else(|| panic!("{name} cannot be {text}")),
            None => drawn,
        }
    }

    /// Panics if the options name a setting that the deployment has not asked for.
    pub(crate) fn check_settings(&self) {
        let known = self.state().settings.clone();
        for given in &self.options.set {
            let is_known = given
                .split_once('=')
                .is_some_and(|(name, _)| known.contains(&name));
            assert!(is_known, "{given} sets none of {known:?}");
        }
    }
}
