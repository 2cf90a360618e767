//! The `AWS_…` environment variables that configure the S3 client.
//!
//! `object_store` reads fewer variables than the AWS SDKs and silently skips the others. If it finds no complete set of
//! credentials, it uses the role of the EC2 instance. This module rejects the environments in which the archive would
//! therefore be written with another identity, or with other encryption, than the operator asked for.
//! [`Archive::open`](super::Archive::open) lists the supported variables.

use std::collections::BTreeMap;
use std::ffi::OsString;

use object_store::aws::AmazonS3ConfigKey;

const KEYS: &[&str] = &["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"];

/// The sources of credentials, in the order in which `AmazonS3Builder::build` tries them. A source is used only if all
/// of its variables are set.
const SOURCES: [&[&str]; 4] = [
    KEYS,
    &["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"],
    &["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"],
    &[
        "AWS_CONTAINER_CREDENTIALS_FULL_URI",
        "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
    ],
];

/// Variables that select credentials in the configuration files of the AWS SDKs, which `object_store` does not read.
const PROFILES: [&str; 4] = [
    "AWS_PROFILE",
    "AWS_DEFAULT_PROFILE",
    "AWS_SHARED_CREDENTIALS_FILE",
    "AWS_CONFIG_FILE",
];

/// Pairs of a variable and another one without which the first has no effect.
const REQUIREMENTS: [(&str, &str); 4] = [
    ("AWS_SESSION_TOKEN", "AWS_ACCESS_KEY_ID"),
    ("AWS_SSE_KMS_KEY_ID", "AWS_SERVER_SIDE_ENCRYPTION"),
    ("AWS_SSE_BUCKET_KEY_ENABLED", "AWS_SERVER_SIDE_ENCRYPTION"),
    ("AWS_SSE_CUSTOMER_KEY_BASE64", "AWS_SERVER_SIDE_ENCRYPTION"),
];

const METADATA_DISABLED: &str = "AWS_EC2_METADATA_DISABLED";

/// A setting that the S3 client would ignore. The messages contain no values, because those may be secret.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum EnvironmentError {
    #[error("the value of {0} is not valid UTF-8")]
    NotUtf8(String),
    #[error(
        "{0} is set, but the S3 export does not read AWS profiles or configuration files: \
         set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or unset {0} to use the role of the container or instance"
    )]
    Profile(&'static str),
    #[error("{set} has no effect without {missing}: set both or neither")]
    Incomplete {
        set: &'static str,
        missing: &'static str,
    },
    #[error(
        "AWS_EC2_METADATA_DISABLED is true, and there are no other credentials: \
         set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
    )]
    MetadataDisabled,
}

/// Validated `AWS_…` variables, by their names in upper case.
pub(super) struct Environment(BTreeMap<String, String>);

impl Environment {
    /// Selects the `AWS_…` variables, in upper or lower case, and validates them.
    pub(super) fn parse(
        variables: impl IntoIterator<Item = (OsString, OsString)>,
    ) -> Result<Self, EnvironmentError> {
        let mut selected = BTreeMap::new();
        for (name, value) in variables {
            let name = name.to_string_lossy().to_ascii_uppercase();
            if name.starts_with("AWS_") {
                let Ok(value) = value.into_string() else {
                    return Err(EnvironmentError::NotUtf8(name));
                };
                selected.insert(name, value);
            }
        }
        let environment = Environment(selected);
        environment.validate_credentials()?;
        environment.validate_requirements()?;
        Ok(environment)
    }

    /// Returns the variables as options for `object_store::parse_url_opts`.
    pub(super) fn options(&self) -> impl Iterator<Item = (&str, &str)> {
        let variables = self.0.iter();
        variables.map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Returns the names of the variables that are set but unknown to `object_store`.
    pub(super) fn unsupported(&self) -> Vec<&str> {
        let is_supported = |name: &str| {
            let key = name.to_ascii_lowercase().parse::<AmazonS3ConfigKey>();
            key.is_ok() || name == METADATA_DISABLED
        };
        let names = self.0.keys().map(String::as_str);
        names
            .filter(|name| self.is_set(name) && !is_supported(name))
            .collect()
    }

    /// An empty variable counts as unset, because `NAME=` is a common way to clear one.
    fn is_set(&self, name: &str) -> bool {
        self.0.get(name).is_some_and(|value| !value.is_empty())
    }

    fn validate_credentials(&self) -> Result<(), EnvironmentError> {
        // Keys take precedence over a profile in the AWS SDKs too.
        if !KEYS.iter().all(|name| self.is_set(name))
            && let Some(name) = PROFILES.into_iter().find(|name| self.is_set(name))
        {
            return Err(EnvironmentError::Profile(name));
        }
        for source in SOURCES {
            let set = source.iter().copied().find(|name| self.is_set(name));
            let missing = source.iter().copied().find(|name| !self.is_set(name));
            match (set, missing) {
                (None, _) => {}
                (Some(_), None) => return Ok(()),
                (Some(set), Some(missing)) => {
                    return Err(EnvironmentError::Incomplete { set, missing });
                }
            }
        }
        let disabled = self.0.get(METADATA_DISABLED);
        if disabled.is_some_and(|value| value.eq_ignore_ascii_case("true")) && !self.is_anonymous()
        {
            return Err(EnvironmentError::MetadataDisabled);
        }
        Ok(())
    }

    /// Unsigned requests need no credentials. The spellings of "true" are those of `object_store`.
    fn is_anonymous(&self) -> bool {
        self.0.get("AWS_SKIP_SIGNATURE").is_some_and(|value| {
            ["1", "true", "on", "yes", "y"].contains(&value.to_ascii_lowercase().as_str())
        })
    }

    fn validate_requirements(&self) -> Result<(), EnvironmentError> {
        for (set, missing) in REQUIREMENTS {
            if self.is_set(set) && !self.is_set(missing) {
                return Err(EnvironmentError::Incomplete { set, missing });
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WITH_KEYS: &str = "AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY=secret";

    /// Parses `NAME=value` pairs that are separated by spaces. No S3 client is created.
    fn parse(variables: &str) -> Result<Environment, EnvironmentError> {
        Environment::parse(variables.split_whitespace().map(|pair| {
            let (name, value) = pair.split_once('=').unwrap();
            (OsString::from(name), OsString::from(value))
        }))
    }

    #[test]
    fn profile_without_keys_is_rejected() {
        for name in PROFILES {
            for others in [
                "",
                "AWS_ACCESS_KEY_ID=id",
                "AWS_ACCESS_KEY_ID= AWS_SECRET_ACCESS_KEY=",
                "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI=/role",
            ] {
                let error = parse(&format!("{name}=production {others}")).err();
                assert_eq!(error, Some(EnvironmentError::Profile(name)), "{others}");
            }
        }
    }

    #[test]
    fn profile_error_names_the_variable_and_the_alternative() {
        let message = parse("aws_profile=production").err().unwrap().to_string();
        assert!(message.starts_with("AWS_PROFILE is set"), "{message}");
        assert!(message.contains("set AWS_ACCESS_KEY_ID and"), "{message}");
    }

    #[test]
    fn complete_credentials_are_accepted() {
        for variables in [
            "",
            "AWS_PROFILE=",
            "AWS_EC2_METADATA_DISABLED=false",
            "AWS_EC2_METADATA_DISABLED=true AWS_SKIP_SIGNATURE=1",
            "AWS_WEB_IDENTITY_TOKEN_FILE=/token AWS_ROLE_ARN=role",
            "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI=/role",
            "AWS_CONTAINER_CREDENTIALS_FULL_URI=uri AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=/token",
        ] {
            assert_eq!(parse(variables).err(), None, "{variables}");
        }
    }

    #[test]
    fn keys_take_precedence_over_other_sources() {
        let others = "AWS_PROFILE=production AWS_ROLE_ARN=role AWS_EC2_METADATA_DISABLED=true";
        assert_eq!(parse(&format!("{WITH_KEYS} {others}")).err(), None);
    }

    #[test]
    fn variable_without_its_counterpart_is_rejected() {
        for (set, missing) in [
            ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"),
            ("AWS_SESSION_TOKEN", "AWS_ACCESS_KEY_ID"),
            ("AWS_ROLE_ARN", "AWS_WEB_IDENTITY_TOKEN_FILE"),
            ("AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"),
            (
                "AWS_CONTAINER_CREDENTIALS_FULL_URI",
                "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
            ),
            ("AWS_SSE_KMS_KEY_ID", "AWS_SERVER_SIDE_ENCRYPTION"),
        ] {
            let error = parse(&format!("{set}=value")).err();
            assert_eq!(error, Some(EnvironmentError::Incomplete { set, missing }));
        }
    }

    #[test]
    fn disabled_metadata_service_requires_other_credentials() {
        let error = parse("AWS_EC2_METADATA_DISABLED=TRUE").err();
        assert_eq!(error, Some(EnvironmentError::MetadataDisabled));
    }

    #[test]
    fn unsupported_variables_are_listed() {
        let others = "AWS_PROFILE=production AWS_CA_BUNDLE=/ca AWS_PAGER= AWS_TIMEOUT=1min HOME=/";
        let environment = parse(&format!("{WITH_KEYS} {others}")).unwrap();
        assert_eq!(environment.unsupported(), ["AWS_CA_BUNDLE", "AWS_PROFILE"]);
    }

    #[test]
    fn object_store_supports_the_variables_that_validation_relies_on() {
        let required = REQUIREMENTS.into_iter().flat_map(<[&str; 2]>::from);
        for name in SOURCES.concat().into_iter().chain(required) {
            let key = name.to_ascii_lowercase().parse::<AmazonS3ConfigKey>();
            assert!(key.is_ok(), "{name}");
        }
    }

    #[cfg(unix)]
    #[test]
    fn value_that_is_not_utf8_is_rejected() {
        use std::os::unix::ffi::OsStringExt;

        let variable = (OsString::from("AWS_REGION"), OsString::from_vec(vec![0xff]));
        let expected = EnvironmentError::NotUtf8("AWS_REGION".to_owned());
        assert_eq!(Environment::parse([variable]).err(), Some(expected));
    }
}
