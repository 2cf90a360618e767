//! The constants of a `.cfg`, which TLC reads too: so the bounds of both sides cannot differ.

use std::collections::BTreeMap;

/// Why a configuration cannot be compared.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BoundsError {
    /// A constant has no value.
    #[error("{0} has no value")]
    Missing(&'static str),
    /// A constant's value is of another kind or too large.
    #[error("{0} = {1} is not understood")]
    Value(&'static str, String),
    /// A definition is replaced by one that the Rust side does not know.
    #[error("{0} <- {1} has no counterpart in Rust")]
    Replaced(String, String),
    /// The configuration reduces the graph, but the comparison needs the whole graph.
    #[error("{0} changes the graph that is compared")]
    Reduced(&'static str),
}

/// Constants by name, and definitions that are replaced, each with what replaces it.
pub type Definitions = (BTreeMap<String, String>, Vec<(String, String)>);

/// Parses all `name = value` and `name <- definition` lines of a `.cfg`.
///
/// # Errors
///
/// If the text reduces the graph that is compared.
pub fn constants(text: &str) -> Result<Definitions, BoundsError> {
    let (mut constants, mut replaced) = (BTreeMap::new(), Vec::new());
    for line in text.lines() {
        let line = line.split("\\*").next().unwrap_or_default().trim();
        for reducing in ["SYMMETRY", "VIEW", "CONSTRAINT", "CONSTRAINTS"] {
            if line.split_whitespace().next() == Some(reducing) {
                return Err(BoundsError::Reduced(reducing));
            }
        }
        if let Some((name, definition)) = line.split_once("<-") {
            replaced.push((name.trim().to_owned(), definition.trim().to_owned()));
        } else if let Some((name, value)) = line.split_once('=') {
            constants.insert(name.trim().to_owned(), value.trim().to_owned());
        }
    }
    Ok((constants, replaced))
}

/// Constants by name, read as the types that a protocol needs. Each function fails if the constant is missing or of
/// another kind.
pub struct Constants(pub BTreeMap<String, String>);

impl Constants {
    /// The constant's value, unparsed.
    ///
    /// # Errors
    ///
    /// If the constant is missing.
    pub fn text(&self, name: &'static str) -> Result<&str, BoundsError> {
        let text = self.0.get(name).ok_or(BoundsError::Missing(name))?;
        Ok(text)
    }

    /// A number.
    ///
    /// # Errors
    ///
    /// If the constant is missing, or is not a number that fits `N`.
    pub fn number<N: std::str::FromStr>(&self, name: &'static str) -> Result<N, BoundsError> {
        let text = self.text(name)?;
        text.parse()
            .map_err(|_| BoundsError::Value(name, text.to_owned()))
    }

    /// `TRUE` or `FALSE`.
    ///
    /// # Errors
    ///
    /// If the constant is missing, or is not a Boolean.
    pub fn flag(&self, name: &'static str) -> Result<bool, BoundsError> {
        match self.text(name)? {
            "TRUE" => Ok(true),
            "FALSE" => Ok(false),
            other => Err(BoundsError::Value(name, other.to_owned())),
        }
    }

    /// The names in a set of model values.
    ///
    /// # Errors
    ///
    /// If the constant is missing, or is not a set.
    pub fn names(&self, name: &'static str) -> Result<Vec<String>, BoundsError> {
        let text = self.text(name)?;
        let inner = text.strip_prefix('{').and_then(|t| t.strip_suffix('}'));
        let inner = inner.ok_or_else(|| BoundsError::Value(name, text.to_owned()))?;
        let names = inner.split(',').map(|name| name.trim().to_owned());
        Ok(names.filter(|name| !name.is_empty()).collect())
    }
}
