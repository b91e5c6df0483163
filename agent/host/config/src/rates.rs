//! Request rates: `limits.request_limits`, `limits.rpc_rate` and `limits.rpc_max_burst`. Pure.

use super::Error;
use super::build::invalid;
use super::layer::{LimitsLayer, Number, Rate};

/// Limits on request rates. Both are reloadable.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Rates {
    /// A server's limit on requests from other agents and from its own API clients.
    pub requests: RequestLimits,
    /// Limit on the requests that this agent sends to servers, both its own and those of its API clients.
    pub calls: CallLimit,
}

/// A server's limit on incoming requests. Block `limits.request_limits`. Ignored by client agents.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct RequestLimits {
    /// What happens to a request above the limit. Key `mode`. Default disabled.
    pub mode: RequestMode,
    /// Reads per second, with bursts of ten seconds' worth. Key `read_rate`. 0 rejects all; below 0 means unlimited.
    /// Default -1: `None`.
    pub read_rate: Option<f64>,
    /// Like `read_rate`, for writes. Key `write_rate`.
    pub write_rate: Option<f64>,
}

/// What happens to a request above the limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum RequestMode {
    /// Requests are not counted.
    #[default]
    Disabled,
    /// The request is counted and logged, but still served.
    Permissive,
    /// The request is rejected.
    Enforcing,
}

impl RequestMode {
    /// Name in configuration files and metrics.
    pub fn name(self) -> &'static str {
        match self {
            RequestMode::Disabled => "disabled",
            RequestMode::Permissive => "permissive",
            RequestMode::Enforcing => "enforcing",
        }
    }
}

/// An agent's limit on its requests to servers.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct CallLimit {
    /// Requests per second. Key `limits.rpc_rate`. 0 or less means unlimited. Default -1: `None`.
    pub rate: Option<f64>,
    /// Maximum burst. Key `limits.rpc_max_burst`. 0 or less means the default. Default 1000.
    pub max_burst: u32,
}

/// Consul's default for `limits.rpc_max_burst`.
const MAX_BURST: u32 = 1000;

/// Validates the rate limits.
///
/// # Errors
/// An unknown mode, or a burst that is too large.
pub(super) fn check(layer: &LimitsLayer) -> Result<Rates, Error> {
    let block = &layer.request_limits;
    let mode = match block.mode.as_deref().unwrap_or("") {
        "" | "disabled" => RequestMode::Disabled,
        "permissive" => RequestMode::Permissive,
        "enforcing" => RequestMode::Enforcing,
        other => {
            return invalid(format!(
                "limits.request_limits.mode: invalid mode: {other:?}: must be \"disabled\", \"permissive\" or \"enforcing\""
            ));
        }
    };
    let positive_or_zero = |rate: Option<Rate>| rate.map(|Rate(rate)| rate).filter(|r| *r >= 0.0);
    Ok(Rates {
        requests: RequestLimits {
            mode,
            read_rate: positive_or_zero(block.read_rate),
            write_rate: positive_or_zero(block.write_rate),
        },
        calls: CallLimit {
            rate: positive_or_zero(layer.rpc_rate).filter(|rate| *rate > 0.0),
            max_burst: max_burst(layer.rpc_max_burst)?,
        },
    })
}

fn max_burst(value: Option<Number>) -> Result<u32, Error> {
    match value {
        None => Ok(MAX_BURST),
        Some(Number(number)) if number <= 0 => Ok(MAX_BURST),
        number => super::build::within(
            "limits.rpc_max_burst",
            number,
            MAX_BURST,
            1,
            i64::from(u32::MAX),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::load_text;
    use super::*;

    fn rates(block: &str) -> Result<Rates, String> {
        let text = format!("data_dir = \"/d\"\nbind_addr = \"127.0.0.1\"\nlimits {{ {block} }}");
        let loaded = load_text("a.hcl", &text).map_err(|error| error.to_string())?;
        assert_eq!(loaded.warnings, [""; 0]);
        Ok(loaded.config.rates)
    }

    #[test]
    fn rates_are_unlimited_by_default() {
        let rates = rates("").unwrap();
        assert_eq!(rates.requests.mode, RequestMode::Disabled);
        assert_eq!(
            (rates.requests.read_rate, rates.requests.write_rate),
            (None, None)
        );
        assert_eq!((rates.calls.rate, rates.calls.max_burst), (None, 1000));
    }

    #[test]
    fn zero_and_negative_rates_mean_the_same_as_in_consul() {
        let found = rates(
            r#"request_limits { mode = "enforcing" read_rate = 500.5 write_rate = 0 }
               rpc_rate = 7
               rpc_max_burst = 3"#,
        );
        let found = found.unwrap();
        assert_eq!(found.requests.mode, RequestMode::Enforcing);
        assert_eq!(found.requests.read_rate, Some(500.5));
        assert_eq!(found.requests.write_rate, Some(0.0), "rejects all writes");
        assert_eq!((found.calls.rate, found.calls.max_burst), (Some(7.0), 3));
        let found = rates(
            r#"request_limits = { mode = "permissive", read_rate = -1, write_rate = -0.5 }
               rpc_rate = 0
               rpc_max_burst = 0"#,
        );
        let found = found.unwrap();
        assert_eq!(found.requests.mode, RequestMode::Permissive);
        assert_eq!(
            (found.requests.read_rate, found.requests.write_rate),
            (None, None)
        );
        assert_eq!((found.calls.rate, found.calls.max_burst), (None, 1000));
    }

    #[test]
    fn invalid_limits_are_refused_with_a_one_line_error() {
        for (block, wanted) in [
            (
                r#"request_limits { mode = "strict" }"#,
                "limits.request_limits.mode: invalid mode: \"strict\"",
            ),
            (
                r#"request_limits { read_rate = "many" }"#,
                "expected a number",
            ),
            (r#"rpc_rate = true"#, "expected a number"),
            (r#"rpc_max_burst = 5000000000"#, "limits.rpc_max_burst"),
            (r#"rpc_max_burst = 1.5"#, "expected a whole number"),
            (r#"request_limits { rate = 5 }"#, "invalid config key"),
        ] {
            let text = rates(block).unwrap_err();
            assert!(text.contains(wanted), "{block}: {text}");
            assert_eq!(text.lines().count(), 1, "{text}");
        }
    }
}
