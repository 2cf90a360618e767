//! The section `[mask]`: rules that remove secrets and personal data from spans before they reach the log.
//!
//! Spans enter a collector through the OTLP ports and from other regions, and both apply these rules. The nodes of a cluster do
//! not mask what they send to each other, because all copies of a span must have the same bytes.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use quorate_trace::wire::{MASKED, Mask, Treatment};
use regex::{Regex, RegexSet, RegexSetBuilder};
use serde::Deserialize;

use crate::config::ConfigError;

/// The rules for masking spans. All entries are regular expressions. Those for keys must match a whole key, in any case.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct MaskSettings {
    /// Attributes with these keys are dropped.
    pub drop_keys: Vec<String>,
    /// Attributes with these keys get the value `****`.
    pub replace_keys: Vec<String>,
    /// Attributes that contain a match are dropped. In other texts, such as names, the match is replaced.
    pub drop_values: Vec<String>,
    /// Each match in any text is replaced by `****`.
    pub replace_values: Vec<String>,
    /// If set, attributes with other keys are dropped, except `service.name`. Keys within maps are not checked against it.
    pub allow_keys: Option<Vec<String>>,
    /// Attributes with these keys are exempt from all other rules.
    pub ignore_keys: Vec<String>,
}

impl MaskSettings {
    /// Compiles the rules. Returns `None` if there are none.
    pub(crate) fn compile(&self) -> Result<Option<Arc<dyn Mask>>, ConfigError> {
        if *self == MaskSettings::default() {
            return Ok(None);
        }
        let allowed = self.allow_keys.as_ref();
        Ok(Some(Arc::new(Rules {
            drop_keys: keys("drop_keys", &self.drop_keys)?,
            replace_keys: keys("replace_keys", &self.replace_keys)?,
            drop_values: values("drop_values", &self.drop_values)?,
            replace_values: values("replace_values", &self.replace_values)?,
            allow_keys: allowed.map(|it| keys("allow_keys", it)).transpose()?,
            ignore_keys: keys("ignore_keys", &self.ignore_keys)?,
        })))
    }
}

fn invalid(list: &str, problem: impl std::fmt::Display) -> ConfigError {
    ConfigError::Invalid(format!("mask.{list}: {problem}"))
}

/// Compiles one pattern of `list`.
fn pattern_of(list: &str, pattern: &str) -> Result<Regex, ConfigError> {
    // Such a pattern is valid, but would silently mask nothing.
    if pattern.contains('\u{8}') {
        let written = pattern.replace('\u{8}', r"\b");
        return Err(invalid(
            list,
            format!(
                "the pattern \"{written}\" has a backspace, which is what \\b means in double quotes. For a word boundary, \
                 put the pattern in single quotes"
            ),
        ));
    }
    Regex::new(pattern).map_err(|error| invalid(list, error))
}

fn keys(list: &str, patterns: &[String]) -> Result<RegexSet, ConfigError> {
    for pattern in patterns {
        // Each is checked alone, because `a)(b` would be valid within the group below.
        pattern_of(list, pattern)?;
        if pattern.is_empty() {
            return Err(invalid(list, "a pattern is empty"));
        }
    }
    RegexSetBuilder::new(patterns.iter().map(|pattern| format!("^(?:{pattern})$")))
        .case_insensitive(true)
        .dot_matches_new_line(true)
        .build()
        .map_err(|error| invalid(list, error))
}

fn values(list: &str, patterns: &[String]) -> Result<Vec<Regex>, ConfigError> {
    let compile = |pattern: &String| {
        let regex = pattern_of(list, pattern)?;
        // Spans are masked again when they pass to another region, which must not change them.
        match ["", MASKED].into_iter().find(|text| regex.is_match(text)) {
            Some(text) => Err(invalid(
                list,
                format!(
                    "the pattern '{pattern}' must not match the text {text:?}. Make it more specific, or mask whole \
                     values with drop_keys or replace_keys"
                ),
            )),
            None => Ok(regex),
        }
    };
    patterns.iter().map(compile).collect()
}

struct Rules {
    drop_keys: RegexSet,
    replace_keys: RegexSet,
    drop_values: Vec<Regex>,
    replace_values: Vec<Regex>,
    allow_keys: Option<RegexSet>,
    ignore_keys: RegexSet,
}

impl Mask for Rules {
    fn of_key(&self, key: &str, path: Option<&str>) -> Treatment {
        let is_in = |list: &RegexSet| !list.is_empty() && list.is_match(key);
        // Paths only add to what is masked, so `ignore_keys` does not see them.
        let selects = |list: &RegexSet| is_in(list) || path.is_some_and(|it| list.is_match(it));
        let is_allowed = || {
            path.is_some() || key == "service.name" || self.allow_keys.as_ref().is_none_or(is_in)
        };
        if is_in(&self.ignore_keys) {
            Treatment::Ignore
        } else if selects(&self.drop_keys) || !is_allowed() {
            Treatment::Drop
        } else if selects(&self.replace_keys) {
            Treatment::Replace
        } else {
            Treatment::Examine
        }
    }

    fn drops(&self, text: &str) -> bool {
        self.drop_values.iter().any(|regex| regex.is_match(text))
    }

    fn text<'t>(&self, text: &'t str) -> Cow<'t, str> {
        // All patterns search the original text. Otherwise one replacement could hide the rest of a secret from the next pattern.
        let patterns = self.drop_values.iter().chain(&self.replace_values);
        let found = patterns.flat_map(|regex| regex.find_iter(text));
        let mut secrets: Vec<Range<usize>> = found.map(|one| one.range()).collect();
        secrets.retain(|secret| !secret.is_empty());
        if secrets.is_empty() {
            return Cow::Borrowed(text);
        }
        secrets.sort_unstable_by_key(|secret| secret.start);
        let (mut masked, mut end) = (String::new(), 0);
        for secret in secrets {
            if secret.start > end || masked.is_empty() {
                masked.extend([&text[end..secret.start], MASKED]);
            }
            end = end.max(secret.end);
        }
        Cow::Owned(masked + &text[end..])
    }
}
