//! Access control of the collector: the section `[access]` of its configuration, and the rules of the query port.

use std::path::{Path, PathBuf};

use axum::Router;
use quorate_access::{Access, Policy, Right, Rule};
use quorate_tls::{Expiry, Tls};
use serde::Deserialize;
use serde::de::IgnoredAny;
use toml::Spanned;
use toml::de::{DeTable, DeValue, Deserializer};

use crate::cluster::{ClusterSettings, PeerCertificates};
use crate::config::{Config, ConfigError};
use crate::mask::MaskSettings;
use crate::region::RegionSettings;
use crate::relay::{RelaySettings, Relays};
use crate::tenants::Tenants;

/// All that a collector starts with: a [`Config`], and the settings that were added after that type was released.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Settings {
    /// All sections of the file except `[access]`, `[cluster]`, `[mask]`, `[query]`, `[region]`, `[relay]`, `[tenant]` and
    /// `[tls.peers]`.
    pub config: Config,
    /// The key `access.rules`: the file with the access rules. Without one, every client may do everything.
    pub access_rules: Option<PathBuf>,
    /// The sections `[cluster]` and `[tls.peers]`.
    pub cluster: ClusterSettings,
    /// The section `[mask]`.
    pub mask: MaskSettings,
    /// The section `[region]`.
    pub region: RegionSettings,
    /// The section `[relay]`.
    pub relay: RelaySettings,
    /// The key `tenant.id`. Spans and queries with another value in the header `X-Scope-OrgID` are refused.
    pub tenant: Option<String>,
    /// The key `query.refuse_partial`. A partial search or metrics answer is an error in the APIs of Tempo and Jaeger.
    pub refuse_partial: bool,
}

/// The file, as far as [`Config`] does not describe it.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Additions {
    access: Option<Section>,
    #[serde(default)]
    cluster: ClusterSettings,
    #[serde(default)]
    mask: MaskSettings,
    #[serde(default)]
    query: QuerySection,
    #[serde(default)]
    region: RegionSettings,
    #[serde(default)]
    relay: RelaySettings,
    tenant: Option<TenantSection>,
    tls: Option<TlsAdditions>,
    // The sections of `Config` are listed too, so that the error for an unknown section names all valid ones.
    #[serde(rename = "data")]
    _data: Option<IgnoredAny>,
    #[serde(rename = "listen")]
    _listen: Option<IgnoredAny>,
    #[serde(rename = "intake")]
    _intake: Option<IgnoredAny>,
    #[serde(rename = "assembly")]
    _assembly: Option<IgnoredAny>,
    #[serde(rename = "store")]
    _store: Option<IgnoredAny>,
    #[serde(rename = "analysis")]
    _analysis: Option<IgnoredAny>,
    #[serde(rename = "sampling")]
    _sampling: Option<IgnoredAny>,
    #[serde(rename = "forward")]
    _forward: Option<IgnoredAny>,
    #[serde(rename = "archive")]
    _archive: Option<IgnoredAny>,
    #[serde(rename = "telemetry")]
    _telemetry: Option<IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TenantSection {
    id: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct QuerySection {
    refuse_partial: bool,
}

#[derive(Deserialize)]
struct TlsAdditions {
    peers: Option<PeerCertificates>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Section {
    rules: PathBuf,
}

impl From<Config> for Settings {
    fn from(config: Config) -> Self {
        Settings {
            config,
            access_rules: None,
            cluster: ClusterSettings::default(),
            mask: MaskSettings::default(),
            region: RegionSettings::default(),
            relay: RelaySettings::default(),
            tenant: None,
            refuse_partial: false,
        }
    }
}

impl Settings {
    /// Like [`Config::read`], for a file that may have all sections of these settings. The files that they
    /// name are checked too.
    ///
    /// # Errors
    ///
    /// See [`ConfigError`].
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        let settings = crate::prepare::parse_file(path, Settings::parse)?;
        settings.config.check()?;
        settings.cluster.check(&settings.config)?;
        settings.mask.compile()?;
        settings.region.check()?;
        settings.access()?;
        Relays::new(&settings.relay)?;
        Tenants::new(settings.tenant.as_deref())?;
        Ok(settings)
    }

    /// A warning for each certificate that has expired or soon will. A collector starts with such certificates.
    ///
    /// # Errors
    ///
    /// If the settings are invalid, or a file cannot be used.
    #[doc(hidden)]
    pub fn certificate_warnings(&self) -> Result<Vec<String>, ConfigError> {
        let mut ports = self.config.prepare()?.tls;
        ports.peers = self.cluster.open_tls()?;
        let mut regions = Vec::new();
        for peer in &self.region.peers {
            regions.extend(peer.credentials().map_err(ConfigError::Invalid)?.tls);
        }
        let all = Vec::from_iter(ports.by_port().map(|(_, tls)| tls).chain(&regions));
        let texts = Tls::expiries(&all).into_iter();
        Ok(texts
            .map(|(Expiry::Soon(text) | Expiry::Past(text))| text)
            .collect())
    }

    fn parse(text: &str) -> Result<Self, toml::de::Error> {
        let Additions {
            access,
            mut cluster,
            mask,
            query,
            region,
            relay,
            tenant,
            tls,
            ..
        } = toml::from_str(text)?;
        cluster.tls = tls.and_then(|tls| tls.peers);
        let mut table = DeTable::parse(text)?;
        for section in [
            "access", "cluster", "mask", "query", "region", "relay", "tenant",
        ] {
            table.get_mut().remove(section);
        }
        if let Some(DeValue::Table(tls)) = table.get_mut().get_mut("tls").map(Spanned::get_mut) {
            tls.remove("peers");
        }
        let config = Config::deserialize(Deserializer::from(table)).map_err(|mut error| {
            error.set_input(Some(text));
            error
        })?;
        let access_rules = access.map(|section| section.rules);
        Ok(Settings {
            config,
            access_rules,
            cluster,
            mask,
            region,
            relay,
            tenant: tenant.and_then(|section| section.id),
            refuse_partial: query.refuse_partial,
        })
    }

    /// Reads the rules.
    pub(crate) fn access(&self) -> Result<Option<Access>, ConfigError> {
        let opened = self.access_rules.as_deref().map(Access::open).transpose();
        opened.map_err(|error| ConfigError::Invalid(format!("access.rules: {error}")))
    }
}

/// Puts the routes of the query port behind their rules. `/metrics` needs a role because it names the services and
/// operations in the traces.
pub(crate) fn protect_queries(routes: Router, access: &Access) -> Router {
    let policy = Policy::default()
        .route("/healthz", Rule::OPEN)
        .route("/readyz", Rule::OPEN)
        .route("/readyz/queries", Rule::OPEN)
        .route("/readyz/caught-up", Rule::OPEN)
        .route("/tempo/ready", Rule::OPEN)
        .route("/api/quorate/cluster/nodes/{node}", Right::Admin)
        .route("/api/quorate/cluster/copies/{copies}", Right::Admin)
        .route("/api/quorate/regions/comparison", Right::Admin)
        .route("/api/quorate/regions/exchange/v1", Right::SendSpans)
        .route("/metrics", Right::ReadMetrics);
    let queries = [
        "/",
        "/{file}",
        "/api/quorate/findings",
        "/trace/{id}",
        "/api/{*rest}",
        "/jaeger/api/{*rest}",
        "/tempo/api/{*rest}",
        "/quorate.query.v1.Query/{method}",
        "/jaeger.storage.v2.TraceReader/{method}",
        "/jaeger.storage.v2.DependencyReader/{method}",
        "/jaeger.storage.v2.Capabilities/{method}",
        "/tempopb.StreamingQuerier/{method}",
    ];
    let add = |policy: Policy, pattern| policy.route(pattern, Right::QueryTraces);
    let policy = queries.into_iter().fold(policy, add);
    policy.audit(&routes, &[quorate_query::FILE_DESCRIPTOR_SET]);
    policy.enforce(access, routes)
}
