//! etcd's flags, in the syntax of Go's `flag` package, and their `ETCD_*` variables.
//!
//! A flag that is not implemented is ignored with a warning only if that cannot weaken security or durability.

pub(crate) mod file;
mod yaml;

use crate::Fatal;
use crate::disk::Disk;
use quorate_process::text;
use std::collections::BTreeMap;
use std::fmt::{Display, Write};
use std::path::PathBuf;
use std::str::FromStr;

/// A flag's name, its default, and its description. A flag whose default is `false` or `true` needs no value.
type Flag = (&'static str, &'static str, &'static str);

#[rustfmt::skip]
pub(crate) const SERVER: &[Flag] = &[
    ("config-file", "", "A YAML file with the flags. All others, and the variables, are then ignored."),
    ("name", "default", "This member's name."),
    ("data-dir", "", "The data directory [default: NAME.etcd]."),
    ("listen-client-urls", "http://127.0.0.1:2379", "The URLs at which clients are served."),
    ("advertise-client-urls", "", "The client URLs for `member list` [default: those above]."),
    ("listen-client-http-urls", "", "Moves the JSON gateway and the other HTTP paths from the client URLs to these."),
    ("listen-metrics-urls", "", "Further URLs, only for /metrics and the health checks."),
    ("listen-peer-urls", "http://127.0.0.1:2380", "The URLs at which other members are served."),
    ("initial-advertise-peer-urls", "", "The URLs at which they reach this member; they dial the first [default: those above]."),
    ("initial-cluster", "", "All members, as NAME=PEER_URL,... [default: this member alone]."),
    ("initial-cluster-state", "new", "`new`, or `existing` after `etcdctl member add`."),
    ("initial-cluster-token", "etcd-cluster", "The cluster's name."),
    ("discovery-token", "", "Finds the first members under this token in another cluster, instead of --initial-cluster."),
    ("discovery-endpoints", "", "The client URLs of that cluster."),
    ("discovery-cacert", "", "The CA of its certificates."),
    ("discovery-cert", "", "The certificate to show to it."),
    ("discovery-key", "", "Its key."),
    ("discovery-insecure-skip-tls-verify", "false", "Accepts any certificate of that cluster."),
    ("force-new-cluster", "false", "Makes this member a cluster of its own, with its data."),
    ("strict-reconfig-check", "false", "Refuses changes of members unless enough have been connected for 5 s. On under the name `etcd`."),
    ("max-learners", "", "The most learners [default: no limit; 1 under the name `etcd`]."),
    ("keep-alarms", "false", "Keeps NOSPACE until it is disarmed or a put is accepted. On under the name `etcd`."),
    ("cert-file", "", "The certificate for https client URLs."),
    ("key-file", "", "Its key."),
    ("trusted-ca-file", "", "Requires clients to have a certificate of this CA."),
    ("client-cert-auth", "false", "Takes the common name of a client's certificate as its user. Requires --trusted-ca-file."),
    ("client-crl-file", "", "Refuses the clients' certificates that this revocation list has."),
    ("client-cert-allowed-hostname", "", "A client's certificate must be for one of these hosts."),
    ("auto-tls", "false", "Without --cert-file, uses a self-signed certificate."),
    ("peer-cert-file", "", "The certificate for an https peer URL, valid for a server and a client."),
    ("peer-key-file", "", "Its key."),
    ("peer-trusted-ca-file", "", "The CA of all members' certificates."),
    ("peer-client-cert-auth", "false", "Has no effect: with https, members always need a certificate."),
    ("peer-client-cert-file", "", "Must be empty, or equal to --peer-cert-file."),
    ("peer-client-key-file", "", "Must be empty, or equal to --peer-key-file."),
    ("peer-crl-file", "", "Refuses the members' certificates that this revocation list has."),
    ("peer-cert-allowed-cn", "", "A member's certificate must have one of these common names."),
    ("peer-cert-allowed-hostname", "", "A member's certificate must be for one of these hosts."),
    ("peer-auto-tls", "false", "Without --peer-cert-file, encrypts the members' connections but does not authenticate them."),
    ("tls-min-version", "TLS1.2", "`TLS1.2` or `TLS1.3`, for clients. Members always use TLS 1.3."),
    ("tls-max-version", "TLS1.3", "`TLS1.2` or `TLS1.3`, for clients."),
    ("cipher-suites", "", "The cipher suites for TLS 1.2 [default: all with ECDHE and AES-GCM or ChaCha20]."),
    ("auth-token", "simple", "`simple`, or `jwt,sign-method=METHOD,pub-key=FILE,priv-key=FILE,ttl=TIME`."),
    ("auth-token-ttl", "300", "The seconds after which an unused simple token expires."),
    ("bcrypt-cost", "10", "The cost of new password hashes, from 4 to 31. Any other number means 10."),
    ("enable-grpc-gateway", "true", "Serves the JSON gateway under /v3."),
    ("cors", "", "The origins whose pages may use the HTTP paths, or `*`."),
    ("host-whitelist", "", "The host names under which HTTP is served without TLS, or `*` [default: on loopback only local names, otherwise all]."),
    ("max-concurrent-streams", "0", "The most calls of one connection, and of the whole gateway. 0 is no limit."),
    ("grpc-keepalive-interval", "2h", "The silence after which a client gets a ping, at least 1s. 0 turns pings off."),
    ("grpc-keepalive-timeout", "20s", "The time after which a client that has not answered a ping is disconnected."),
    ("auto-compaction-mode", "periodic", "`periodic` or `revision`."),
    ("auto-compaction-retention", "0", "The history to keep: a duration, hours, or revisions. 0 keeps all."),
    ("quota-backend-bytes", "0", "Puts are refused once the history has this length. 0 is 2 GiB; below 0, no limit."),
    ("max-request-bytes", "1572864", "The longest write request, at most 7 MiB."),
    ("max-txn-ops", "128", "The most operations in a transaction."),
    ("watch-progress-notify-interval", "10m", "The time between progress notifications."),
    ("heartbeat-interval", "100", "The time between heartbeats, in milliseconds."),
    ("election-timeout", "1000", "The time without heartbeats before an election, in milliseconds."),
    ("enable-distributed-tracing", "false", "Exports spans over OTLP. The four flags below take precedence over the OTEL_* variables."),
    ("distributed-tracing-address", "", "The backend for OTLP over gRPC, without TLS [default: localhost:4317]."),
    ("distributed-tracing-service-name", "", "The service's name in the spans [default: etcd]."),
    ("distributed-tracing-instance-id", "", "The instance's id in the spans [default: --name]."),
    ("distributed-tracing-sampling-rate", "", "The sampled requests in a million, of those without a parent span [default: 0]."),
    ("log-level", "info", "`debug`, `info`, `warn` or `error`."),
    ("version", "false", "Prints the version."),
    ("help", "false", "Prints this text."),
];

#[rustfmt::skip]
pub(crate) const RESTORE: &[Flag] = &[
    ("data-dir", "", "The new data directory."),
    ("bump-revision", "", "Raises the revision by this much and compacts it; 0 keeps the history [default: up to the microseconds since 1970]."),
    ("mark-compacted", "false", "Has no effect: --bump-revision always compacts."),
    ("skip-hash-check", "false", "Accepts a file without a checksum, such as member/snap/db of a stopped etcd."),
    ("help", "false", "Prints this text."),
];

#[rustfmt::skip]
pub(crate) const SAVE: &[Flag] = &[
    ("data-dir", "", "The data directory of a stopped member."),
    ("allow-incomplete", "false", "Exits with 0 although the member's log is missing or damaged."),
    ("help", "false", "Prints this text."),
];

/// Flags that tune parts of etcd which this server does not have. Those that need no value end with `?`.
const IGNORED: &str = "backend-batch-interval backend-batch-limit backend-bbolt-freelist-type \
    bootstrap-defrag-threshold-megabytes client-cert-file client-key-file compact-hash-check-enabled? \
    compact-hash-check-time compaction-batch-limit compaction-sleep-interval corrupt-check-time \
    discovery-dial-timeout discovery-fallback discovery-insecure-transport? discovery-keepalive-time \
    discovery-keepalive-timeout discovery-request-timeout \
    downgrade-check-time \
    enable-log-rotation? enable-pprof? feature-gates grpc-keepalive-min-time \
    initial-corrupt-check? initial-election-tick-advance? log-format log-outputs \
    log-rotation-config-json logger max-snapshots max-wals metrics peer-skip-client-san-verification? pre-vote? \
    raft-read-timeout raft-write-timeout self-signed-cert-validity snapshot-catchup-entries snapshot-count \
    socket-reuse-address? socket-reuse-port? unsafe-no-fsync? v2-deprecation \
    warning-apply-duration warning-unary-request-duration";

/// Flags that are refused, unless they are empty or false.
const REFUSED: &str = "client-cert-allowed-cn discovery discovery-password \
    discovery-srv discovery-srv-name discovery-user enable-v2? memory-mlock? wal-dir";

#[derive(Clone, Copy)]
enum Support {
    Implemented,
    Ignored,
    Refused,
}

pub(crate) struct Flags {
    known: &'static [Flag],
    values: BTreeMap<String, String>,
    /// The arguments that are not flags.
    pub(crate) operands: Vec<String>,
    pub(crate) warnings: Vec<String>,
}

impl Flags {
    pub(crate) fn parse(known: &'static [Flag], arguments: Vec<String>) -> Result<Self, Fatal> {
        let mut flags = Flags {
            known,
            values: BTreeMap::new(),
            operands: Vec::new(),
            warnings: Vec::new(),
        };
        let mut arguments = arguments.into_iter();
        while let Some(argument) = arguments.next() {
            let Some(flag) = argument.strip_prefix("--").or(argument.strip_prefix('-')) else {
                flags.operands.push(argument);
                continue;
            };
            let (name, value) = match flag.split_once('=') {
                Some((name, value)) => (name, Some(value.to_owned())),
                None => (if flag == "h" { "help" } else { flag }, None),
            };
            let unknown = || match SERVER.iter().any(|flag| flag.0 == name) {
                true => format!("--{name} is a flag of the server, not of this command"),
                false => format!("unknown flag --{name}; see --help"),
            };
            let (support, is_switch) = support(known, name).ok_or_else(unknown)?;
            let value = value.or_else(|| match is_switch {
                true => Some("true".to_owned()),
                false => arguments.next(),
            });
            let value = value.ok_or_else(|| format!("--{name} needs a value"))?;
            flags.set(name, value, support, &format!("--{name}"))?;
        }
        Ok(flags)
    }

    /// Adds the variables whose flags were not given.
    pub(crate) fn add_environment(
        &mut self,
        variables: impl Iterator<Item = (String, String)>,
    ) -> Result<(), Fatal> {
        for (variable, value) in variables.filter(|(_, value)| !value.is_empty()) {
            let Some(name) = variable.strip_prefix("ETCD_") else {
                continue;
            };
            let name = name.to_lowercase().replace('_', "-");
            match support(self.known, &name) {
                Some(_) if self.values.contains_key(stable(&name)) => {
                    (self.warnings).push(format!("{variable} is ignored, as --{name} is given"));
                }
                Some((support, _)) => self.set(&name, value, support, &variable)?,
                None => self.warnings.push(format!("unknown variable {variable}")),
            }
        }
        Ok(())
    }

    /// Replaces all flags by those of `--config-file`, as etcd does.
    pub(crate) fn use_file(&mut self) -> Result<(), Fatal> {
        let Some(path) = self
            .values
            .remove("config-file")
            .filter(|it| !it.is_empty())
        else {
            return Ok(());
        };
        let unusable = |why: Fatal| format!("cannot use {path}: {why}");
        let bytes = std::fs::read(&path).map_err(|error| unusable(error.into()))?;
        let text = text::decode(&bytes).map_err(|error| unusable(error.into()))?;
        let settings = file::parse(&text).map_err(unusable)?;
        for name in std::mem::take(&mut self.values).into_keys() {
            (self.warnings).push(format!(
                "--{name} and its variable are ignored, as --config-file is given"
            ));
        }
        for (name, value) in settings {
            match support(self.known, &name) {
                Some((support, _)) => {
                    self.set(&name, value, support, &format!("{name} in {path}"))?
                }
                None => self
                    .warnings
                    .push(format!("unknown setting {name} in {path}")),
            }
        }
        let checked = self.check_directory_of(&text, text::has_mark(&bytes));
        Ok(checked.map_err(unusable)?)
    }

    /// Releases up to 0.5 ignored a key after a byte order mark or in upper case, and so may have used a default directory.
    fn check_directory_of(&self, text: &str, has_mark: bool) -> Result<(), Fatal> {
        let is_respelled = |key: &&str| self.values.contains_key(*key) && !text.contains(key);
        let was_misread = has_mark || file::OF_DIRECTORY.iter().any(is_respelled);
        let defaults = [self.get("name"), "default"].map(default_directory);
        match defaults.iter().find(|it| Disk::exists(it)) {
            Some(earlier) if was_misread && !Disk::exists(&self.data_directory()) => Err(format!(
                "it selects {}, which has no data, but an earlier release may have used {} for this file. Set data-dir to \
                 that directory, or move it away",
                self.data_directory().display(),
                earlier.display()
            )
            .into()),
            _ => Ok(()),
        }
    }

    pub(crate) fn data_directory(&self) -> PathBuf {
        let given = self.optional("data-dir");
        given.map_or_else(|| default_directory(self.get("name")), PathBuf::from)
    }

    /// Two of etcd's defaults refuse calls that release 0.4 accepts. So they apply only to a program that stands in for etcd.
    pub(crate) fn use_defaults_of_etcd(&mut self) {
        for (name, default) in [
            ("strict-reconfig-check", "true"),
            ("max-learners", "1"),
            ("keep-alarms", "true"),
        ] {
            (self.values.entry(name.to_owned())).or_insert_with(|| default.to_owned());
        }
    }

    fn set(&mut self, name: &str, value: String, how: Support, source: &str) -> Result<(), Fatal> {
        match how {
            Support::Implemented => drop(self.values.insert(stable(name).to_owned(), value)),
            Support::Ignored => self.warnings.push(format!("{source} has no effect")),
            Support::Refused if value.is_empty() || value == "false" => {}
            Support::Refused => {
                let advice = match stable(name) {
                    "enable-v2" => ". Remove it if no client uses the v2 API",
                    "wal-dir" => ". Remove it to keep the log in the data directory",
                    "discovery" | "discovery-srv" | "discovery-srv-name" => {
                        ". Use initial-cluster or discovery-token instead"
                    }
                    _ => "",
                };
                let refusal = "is not supported, and is not safe to ignore";
                return Err(format!("{source} {refusal}{advice}").into());
            }
        }
        Ok(())
    }

    /// The flag's value, or its default.
    pub(crate) fn get(&self, name: &str) -> &str {
        let default = self.known.iter().find(|flag| flag.0 == name);
        let default = default.map_or("", |flag| flag.1);
        self.values.get(name).map_or(default, String::as_str)
    }

    pub(crate) fn optional(&self, name: &str) -> Option<&str> {
        Some(self.get(name)).filter(|value| !value.is_empty())
    }

    /// The items of a value with commas.
    pub(crate) fn list(&self, name: &str) -> Vec<String> {
        let items = self.get(name).split(',').map(str::trim);
        items
            .filter(|it| !it.is_empty())
            .map(str::to_owned)
            .collect()
    }

    pub(crate) fn invalid(&self, name: &str, why: impl Display) -> Fatal {
        format!("invalid value {:?} for --{name}: {why}", self.get(name)).into()
    }

    pub(crate) fn number<T: FromStr<Err: Display>>(&self, name: &str) -> Result<T, Fatal> {
        (self.get(name).parse()).map_err(|why| {
            self.invalid(name, format!("it must be a number without a unit ({why})"))
        })
    }

    pub(crate) fn is_on(&self, name: &str) -> Result<bool, Fatal> {
        match self.get(name).to_lowercase().as_str() {
            "true" | "t" | "1" => Ok(true),
            "false" | "f" | "0" | "" => Ok(false),
            _ => Err(self.invalid(name, "it must be true or false")),
        }
    }
}

/// Also returns whether the flag is a switch, which needs no value.
fn support(known: &[Flag], name: &str) -> Option<(Support, bool)> {
    let name = stable(name);
    if let Some((_, default, _)) = known.iter().find(|flag| flag.0 == name) {
        return Some((Support::Implemented, matches!(*default, "false" | "true")));
    }
    let listed = |list: &str, support| {
        let mut flags = list.split_whitespace();
        let flag = flags.find(|flag| flag.trim_end_matches('?') == name)?;
        Some((support, flag.ends_with('?')))
    };
    let found = listed(IGNORED, Support::Ignored).or(listed(REFUSED, Support::Refused));
    found.filter(|_| known == SERVER)
}

fn default_directory(name: &str) -> PathBuf {
    format!("{name}.etcd").into()
}

/// etcd 3.5 has some flags only with this prefix.
fn stable(name: &str) -> &str {
    name.strip_prefix("experimental-").unwrap_or(name)
}

pub(crate) fn help() -> String {
    let mut text = "A server with etcd's v3 API.\n".to_owned();
    for (usage, flags) in [
        ("[FLAGS]", SERVER),
        ("restore SNAPSHOT [FLAGS]", RESTORE),
        ("save SNAPSHOT [FLAGS]", SAVE),
    ] {
        // Writing to a string cannot fail.
        let _ = writeln!(text, "\nUsage: quorate-etcd {usage}\n");
        for (name, default, description) in flags {
            let default = match *default {
                "" | "false" => String::new(),
                default => format!(" [default: {default}]"),
            };
            let _ = writeln!(text, "  --{name:<31} {description}{default}");
        }
    }
    text + "\nEach flag of the server is also a variable: ETCD_DATA_DIR stands for --data-dir.\n"
}
