use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;
use serde::de::{Deserializer, Error as _};
use serde_json::Value;

use super::{Error, read_fields};
use agent_state::{Check, CheckStatus};
use agent_types::Secret;
use agent_types::duration;

/// Default timeout of a check.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Default timeout of a check that runs a program.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(30);
/// Minimum interval between two runs.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// Minimum time after which a critical service may be deregistered.
const DEREGISTER_MIN: Duration = Duration::from_secs(60);

/// Upper bound for `OutputMaxSize`, in bytes; larger values are capped. A failed check, including its output, must fit into one
/// catalog write.
const OUTPUT_MAX: i64 = 1 << 20;

/// The validated definition of a check.
#[derive(Debug, Clone, PartialEq)]
pub struct CheckDefinition {
    /// The check's ID, unique on the agent. May be empty in a service definition; an ID is then derived from the service's ID.
    pub id: String,
    /// Name for display.
    pub name: String,
    /// Description for display.
    pub notes: String,
    /// ID of the service that the check belongs to; empty for a node check.
    pub service_id: String,
    /// Status until the first result.
    pub status: CheckStatus,
    /// What the check does.
    pub kind: Kind,
    /// Interval between two runs; zero for checks that the agent does not run.
    pub interval: Duration,
    /// Timeout as configured; zero for the default.
    pub configured_timeout: Duration,
    /// Maximum length of the output in bytes; `None` for the agent's default.
    pub output_max: Option<usize>,
    /// How long the check may be critical before its service is deregistered.
    pub deregister_after: Option<Duration>,
    /// Consecutive successes before the status becomes passing.
    pub success_before_passing: u32,
    /// Consecutive failures before the status becomes warning.
    pub failures_before_warning: u32,
    /// Consecutive failures before the status becomes critical.
    pub failures_before_critical: u32,
    /// Token for writes to the catalog; empty for the service's token or the agent's default.
    pub token: Secret,
}

/// What a check does.
#[derive(Debug, Clone, PartialEq)]
pub enum Kind {
    /// A TTL check: the status must be reported through the API at least this often.
    Ttl(Duration),
    /// An HTTP check, which passes on a 2xx response.
    Http(Http),
    /// A TCP check, which passes if the connection is accepted.
    Tcp {
        /// `HOST:PORT`.
        address: String,
        /// TLS settings. If they are set, the TLS handshake must succeed as well.
        tls: Option<Tls>,
    },
    /// A UDP check, which passes unless its datagram is rejected.
    Udp {
        /// `HOST:PORT`.
        address: String,
    },
    /// The gRPC health checking protocol.
    Grpc {
        /// `HOST:PORT`, with `/SERVICE` for one service.
        address: String,
        /// TLS settings; `None` for plain text.
        tls: Option<Tls>,
    },
    /// An HTTP/2 ping.
    H2ping {
        /// `HOST:PORT`.
        address: String,
        /// TLS settings; `None` for plain text.
        tls: Option<Tls>,
    },
    /// A script check, whose status is the exit code of a program.
    Script {
        /// Program and arguments.
        args: Vec<String>,
    },
    /// A Docker check, whose status is the exit code of a program in a container.
    Docker {
        /// Id or name of the container.
        container: String,
        /// Program and arguments.
        args: Vec<String>,
    },
    /// The state of a service in the system's service manager.
    OsService {
        /// Name of the unit.
        name: String,
    },
    /// An alias check, which has the worst status among the checks of another node or service.
    Alias {
        /// The node; empty for this one.
        node: String,
        /// The service; empty for the node itself.
        service: String,
    },
    /// Maintenance mode, which is always critical.
    Maintenance,
}

/// The request of an HTTP check.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Http {
    /// The URL.
    pub url: String,
    /// The HTTP method. Default GET.
    pub method: String,
    /// Request headers, each with its values.
    pub header: BTreeMap<String, Vec<String>>,
    /// The request body.
    pub body: String,
    /// Whether to treat a redirect as the final response instead of following it.
    pub disable_redirects: bool,
    /// TLS settings for https.
    pub tls: Tls,
}

/// TLS settings of a check.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tls {
    /// Whether to accept any certificate.
    pub skip_verify: bool,
    /// Expected name in the certificate; empty for the host's name.
    pub server_name: String,
}

impl Kind {
    /// Consul's name of the kind.
    pub fn name(&self) -> &'static str {
        match self {
            Kind::Ttl(_) => "ttl",
            Kind::Http(_) => "http",
            Kind::Tcp { .. } => "tcp",
            Kind::Udp { .. } => "udp",
            Kind::Grpc { .. } => "grpc",
            Kind::H2ping { .. } => "h2ping",
            Kind::Script { .. } => "script",
            Kind::Docker { .. } => "docker",
            Kind::OsService { .. } => "os_service",
            Kind::Alias { .. } => "alias",
            Kind::Maintenance => "maintenance",
        }
    }
}

impl CheckDefinition {
    /// The timeout of a run.
    pub fn timeout(&self) -> Duration {
        match (self.configured_timeout.is_zero(), &self.kind) {
            (false, _) => self.configured_timeout,
            (true, Kind::Script { .. } | Kind::Docker { .. } | Kind::OsService { .. }) => {
                SCRIPT_TIMEOUT
            }
            (true, _) => TIMEOUT,
        }
    }

    /// Whether the check runs a program.
    pub fn runs_program(&self) -> bool {
        matches!(self.kind, Kind::Script { .. } | Kind::Docker { .. })
    }

    /// Whether the check's output comes from a script or an HTTP server, and so may have any length.
    pub fn has_output(&self) -> bool {
        self.runs_program() || matches!(self.kind, Kind::Http(_))
    }

    /// The check as it is written to the catalog, without a result.
    pub fn row(&self, node: &str) -> Check {
        let print = |time: Duration| {
            if time.is_zero() {
                String::new()
            } else {
                duration::print(time)
            }
        };
        Check {
            node: node.to_owned(),
            check_id: self.id.clone(),
            name: self.name.clone(),
            status: self.status,
            notes: self.notes.clone(),
            service_id: self.service_id.clone(),
            kind: self.kind.name().to_owned(),
            interval: print(self.interval),
            timeout: print(self.configured_timeout),
            ..Check::default()
        }
    }
}

/// The fields of a normalized check definition.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Fields {
    aliasnode: String,
    aliasservice: String,
    args: Vec<String>,
    body: String,
    checkid: String,
    deregistercriticalserviceafter: Time,
    disableredirects: bool,
    dockercontainerid: String,
    failuresbeforecritical: u32,
    failuresbeforewarning: u32,
    grpc: String,
    grpcusetls: bool,
    h2ping: String,
    h2pingusetls: Option<bool>,
    header: BTreeMap<String, StringOrList>,
    http: String,
    id: String,
    interval: Time,
    method: String,
    name: String,
    notes: String,
    osservice: String,
    outputmaxsize: i64,
    scriptargs: Vec<String>,
    serviceid: String,
    shell: String,
    status: String,
    successbeforepassing: u32,
    tcp: String,
    tcpusetls: bool,
    timeout: Time,
    tlsservername: String,
    tlsskipverify: bool,
    token: Secret,
    ttl: Time,
    udp: String,
}

/// A Go duration, or a number of nanoseconds.
#[derive(Debug, Default, Clone, Copy)]
struct Time(Duration);

impl<'de> Deserialize<'de> for Time {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match Value::deserialize(deserializer)? {
            Value::String(text) if text.is_empty() => Ok(Self::default()),
            Value::String(text) => duration::parse(&text).map(Self).map_err(D::Error::custom),
            // JSON libraries may write a large number as 1e10.
            Value::Number(number) => number
                .as_f64()
                .filter(|n| *n >= 0.0)
                .map(|n| Self(Duration::from_nanos(n as u64)))
                .ok_or_else(|| D::Error::custom(format!("{number} is not a duration"))),
            other => Err(D::Error::custom(format!("{other} is not a duration"))),
        }
    }
}

/// A string or a list of strings.
#[derive(Debug, Default)]
struct StringOrList(Vec<String>);

impl<'de> Deserialize<'de> for StringOrList {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match Value::deserialize(deserializer)? {
            Value::Null => Ok(Self::default()),
            Value::String(text) => Ok(Self(vec![text])),
            other => serde_json::from_value(other)
                .map(Self)
                .map_err(D::Error::custom),
        }
    }
}

/// Validates a check outside a service definition, which must have a name.
pub(super) fn read_standalone(value: &Value) -> Result<CheckDefinition, Error> {
    let mut check = read(value)?;
    if check.name.is_empty() {
        return Err(Error::NoCheckName);
    }
    if check.id.is_empty() {
        check.id = check.name.clone();
    }
    Ok(check)
}

/// Validates a normalized check definition.
pub(super) fn read(value: &Value) -> Result<CheckDefinition, Error> {
    let fields: Fields = read_fields(value)?;
    let status = match fields.status.as_str() {
        "" => CheckStatus::default(),
        text => CheckStatus::parse(text).ok_or(Error::BadStatus)?,
    };
    let kind = kind(&fields)?;
    let Time(deregister) = fields.deregistercriticalserviceafter;
    let critical = fields.failuresbeforecritical;
    let warning = match fields.failuresbeforewarning {
        0 => critical,
        warning => warning,
    };
    if warning > critical {
        return Err(Error::Check(
            "FailuresBeforeWarning can't be higher than FailuresBeforeCritical".to_owned(),
        ));
    }
    if fields.outputmaxsize < 0 {
        return Err(Error::Check("MaxOutputMaxSize must be positive".to_owned()));
    }
    Ok(CheckDefinition {
        id: if fields.checkid.is_empty() {
            fields.id
        } else {
            fields.checkid
        },
        name: fields.name,
        notes: fields.notes,
        service_id: fields.serviceid,
        status,
        kind,
        interval: match fields.interval.0 {
            Duration::ZERO => Duration::ZERO,
            interval => interval.max(INTERVAL_MIN),
        },
        configured_timeout: fields.timeout.0,
        output_max: usize::try_from(fields.outputmaxsize.min(OUTPUT_MAX))
            .ok()
            .filter(|n| *n > 0),
        deregister_after: (!deregister.is_zero()).then(|| deregister.max(DEREGISTER_MIN)),
        success_before_passing: fields.successbeforepassing,
        failures_before_warning: warning,
        failures_before_critical: critical,
        token: fields.token,
    })
}

fn kind(fields: &Fields) -> Result<Kind, Error> {
    let args = if fields.args.is_empty() {
        &fields.scriptargs
    } else {
        &fields.args
    };
    let alias = !fields.aliasnode.is_empty() || !fields.aliasservice.is_empty();
    let probes = [
        &fields.http,
        &fields.tcp,
        &fields.udp,
        &fields.grpc,
        &fields.h2ping,
        &fields.osservice,
    ];

    let count =
        usize::from(!args.is_empty()) + probes.iter().filter(|probe| !probe.is_empty()).count();
    if count > 1 {
        tracing::warn!(
            target: "agent",
            "check {:?}: only the first of HTTP, TCP, UDP, GRPC, H2PING, OSService and Args runs; define one check for each", fields.name
        );
    }
    let is_run = count > 0;
    if let Some(why) = contradiction(fields, is_run, alias) {
        return Err(Error::Check(why.to_owned()));
    }

    let Time(ttl) = fields.ttl;
    let tls = || Tls {
        skip_verify: fields.tlsskipverify,
        server_name: fields.tlsservername.clone(),
    };
    Ok(if alias {
        let node = fields.aliasnode.clone();
        let service = fields.aliasservice.clone();
        Kind::Alias { node, service }
    } else if !is_run {
        Kind::Ttl(ttl)
    } else if !fields.http.is_empty() {
        Kind::Http(Http {
            url: fields.http.clone(),
            method: match fields.method.as_str() {
                "" => "GET".to_owned(),
                method => method.to_owned(),
            },
            header: fields
                .header
                .iter()
                .map(|(name, StringOrList(values))| (name.clone(), values.clone()))
                .collect(),
            body: fields.body.clone(),
            disable_redirects: fields.disableredirects,
            tls: tls(),
        })
    } else if !fields.tcp.is_empty() {
        let address = fields.tcp.clone();
        let tls = fields.tcpusetls.then(tls);
        Kind::Tcp { address, tls }
    } else if !fields.udp.is_empty() {
        let address = fields.udp.clone();
        Kind::Udp { address }
    } else if !fields.grpc.is_empty() {
        let address = fields.grpc.clone();
        let tls = fields.grpcusetls.then(tls);
        Kind::Grpc { address, tls }
    } else if !fields.h2ping.is_empty() {
        // As in Consul, TLS is the default for this kind.
        let address = fields.h2ping.clone();
        let tls = fields.h2pingusetls.unwrap_or(true).then(tls);
        Kind::H2ping { address, tls }
    } else if !fields.osservice.is_empty() {
        let name = fields.osservice.clone();
        Kind::OsService { name }
    } else if !fields.dockercontainerid.is_empty() {
        if !fields.shell.is_empty() {
            // `Shell` was only used for a command given as a single string, and Consul no longer supports that form.
            tracing::warn!(
                target: "agent",
                "check {:?}: Shell has no effect, Args are executed directly", fields.name
            );
        }
        let container = fields.dockercontainerid.clone();
        let args = args.clone();
        Kind::Docker { container, args }
    } else {
        Kind::Script { args: args.clone() }
    })
}

/// The error message if a check's settings contradict each other, in Consul's wording where Consul has the same validation.
fn contradiction(fields: &Fields, is_run: bool, alias: bool) -> Option<&'static str> {
    let Time(interval) = fields.interval;
    let Time(ttl) = fields.ttl;
    Some(match (is_run, alias) {
        _ if !fields.dockercontainerid.is_empty()
            && fields.args.is_empty()
            && fields.scriptargs.is_empty() =>
        {
            "Args must be set for Docker checks: the command to run in the container"
        }
        _ if !interval.is_zero() && !ttl.is_zero() => "Interval and TTL cannot both be specified",
        (true, true) => "Interval cannot be set for Alias checks",
        (true, _) if interval.is_zero() => {
            "Interval must be > 0 for Script, HTTP, H2PING, TCP, UDP or OSService checks"
        }
        (_, true) if !interval.is_zero() => "Interval cannot be set for Alias checks",
        (_, true) if !ttl.is_zero() => "TTL must be not be set for Alias checks",
        (false, false) if ttl.is_zero() => "TTL must be > 0 for TTL checks",
        _ => return None,
    })
}
