//! The functions that templates can call, under the names of `go-sockaddr`.

use std::cmp::Ordering;

use super::attributes::{attribute, calculate};
use super::error::ErrorKind;
use super::evaluate::Value;
use super::filter::{Filter, UP, regex};
use super::prefix::{NOT_FORWARDABLE, PRIVATE};
use super::{InterfaceAddress, Network};

type Addresses = Vec<InterfaceAddress>;

/// Calls a function. The last argument is the one that was piped into it.
pub(super) fn call(
    name: &str,
    arguments: Vec<Value>,
    network: &Network,
) -> Result<Value, ErrorKind> {
    let mut arguments = Arguments::new(name, arguments);
    let result = match name {
        "GetAllInterfaces" => Value::Addresses(all(network)?),
        "GetDefaultInterfaces" => Value::Addresses(on_default_interface(network)?),
        "GetPrivateInterfaces" => Value::Addresses(usable(network, true)?),
        "GetPublicInterfaces" => Value::Addresses(usable(network, false)?),
        "GetPrivateIP" => Value::Text(first(&usable(network, true)?)),
        "GetPublicIP" => Value::Text(first(&usable(network, false)?)),
        "GetPrivateIPs" => {
            let mut found = by_size(all(network)?);
            found.retain(|of| of.address.is_in(PRIVATE) && !of.address.is_in(NOT_FORWARDABLE));
            Value::Text(joined(&found))
        }
        "GetPublicIPs" => {
            let mut found = by_size(all(network)?);
            found.retain(|of| !of.address.is_in(PRIVATE));
            Value::Text(joined(&found))
        }
        "GetInterfaceIP" => {
            let mut found = by_size(on_interface(network, &arguments.text()?)?);
            found.retain(|of| !of.address.is_in(NOT_FORWARDABLE));
            Value::Text(first(&found))
        }
        "GetInterfaceIPs" => {
            let found = on_interface(network, &arguments.text()?)?;
            Value::Text(joined(&by_size(found)))
        }
        "include" | "exclude" => {
            let selector = arguments.text()?;
            let wanted = arguments.text()?;
            let mut found = arguments.addresses()?;
            let filter = Filter::new(&selector, &wanted)?;
            found.retain(|of| filter.matches(of) == (name == "include"));
            Value::Addresses(found)
        }
        "sort" => {
            let criteria = arguments.text()?;
            Value::Addresses(sorted(arguments.addresses()?, &criteria, network)?)
        }
        "unique" => {
            let key: fn(&InterfaceAddress) -> String = match arguments.text()?.as_str() {
                "address" => |of| of.address.to_string(),
                "name" => |of| of.interface.clone(),
                other => return Err(ErrorKind::UnknownUniqueKey(other.to_owned())),
            };
            let mut found = arguments.addresses()?;
            found.dedup_by_key(|of| key(of));
            Value::Addresses(found)
        }
        "limit" => {
            let limit = usize::try_from(arguments.number()?);
            let limit = limit.map_err(|_| ErrorKind::NegativeLimit)?;
            let mut found = arguments.addresses()?;
            found.truncate(limit);
            Value::Addresses(found)
        }
        "offset" => {
            let offset = arguments.number()?;
            let mut found = arguments.addresses()?;
            let skipped = match usize::try_from(offset.unsigned_abs()) {
                Ok(count) if count <= found.len() && offset < 0 => found.len() - count,
                Ok(count) if count <= found.len() => count,
                _ => {
                    let count = found.len();
                    return Err(ErrorKind::OffsetOutOfRange { offset, count });
                }
            };
            Value::Addresses(found.split_off(skipped))
        }
        "math" => {
            let operation = arguments.text()?;
            let operand = arguments.text()?;
            let mut found = arguments.addresses()?;
            for of in &mut found {
                of.address = calculate(of.address, &operation, &operand)?;
            }
            Value::Addresses(found)
        }
        "attr" | "Attr" => {
            let attribute_name = arguments.text()?;
            match arguments.addresses()?.first() {
                Some(first) => Value::Text(attribute(first, &attribute_name)?),
                None => Value::Text(String::new()),
            }
        }
        "join" => {
            let attribute_name = arguments.text()?;
            let separator = arguments.text()?;
            let found = arguments.addresses()?;
            let texts = found.iter().map(|of| attribute(of, &attribute_name));
            Value::Text(
                texts
                    .collect::<Result<Vec<_>, _>>()?
                    .join(separator.as_str()),
            )
        }
        "len" => match arguments.next()? {
            Value::Addresses(found) => Value::Number(found.len() as i64),
            Value::Text(text) => Value::Number(text.len() as i64),
            _ => return Err(ErrorKind::NoLength),
        },
        "eq" | "ne" => {
            let first = arguments.next()?;
            let second = arguments.next()?;
            Value::Bool((first == second) == (name == "eq"))
        }
        "not" => Value::Bool(!arguments.next()?.is_true()),
        "and" | "or" => {
            let first = arguments.next()?;
            let second = arguments.next()?;
            if first.is_true() == (name == "or") {
                first
            } else {
                second
            }
        }
        _ => return Err(ErrorKind::UnknownFunction(name.to_owned())),
    };
    arguments.finish()?;
    Ok(result)
}

/// The arguments of a call, consumed in order.
struct Arguments<'a> {
    function: &'a str,
    given: usize,
    rest: std::vec::IntoIter<Value>,
}

impl<'a> Arguments<'a> {
    fn new(function: &'a str, values: Vec<Value>) -> Self {
        Self {
            function,
            given: values.len(),
            rest: values.into_iter(),
        }
    }

    fn next(&mut self) -> Result<Value, ErrorKind> {
        self.rest.next().ok_or_else(|| ErrorKind::TooFewArguments {
            function: self.function.to_owned(),
            given: self.given,
        })
    }

    fn text(&mut self) -> Result<String, ErrorKind> {
        match self.next()? {
            Value::Text(text) => Ok(text),
            _ => Err(ErrorKind::ExpectedString {
                function: self.function.to_owned(),
            }),
        }
    }

    fn number(&mut self) -> Result<i64, ErrorKind> {
        let number = match self.next()? {
            Value::Number(number) => Some(number),
            // Also accept a quoted number, because go-sockaddr's documentation uses `offset "-2"`.
            Value::Text(text) => text.parse().ok(),
            _ => None,
        };
        number.ok_or_else(|| ErrorKind::ExpectedInteger {
            function: self.function.to_owned(),
        })
    }

    fn addresses(&mut self) -> Result<Addresses, ErrorKind> {
        match self.next()? {
            Value::Addresses(addresses) => Ok(addresses),
            Value::Address(address) => Ok(vec![address]),
            _ => Err(ErrorKind::ExpectedInterfaces {
                function: self.function.to_owned(),
            }),
        }
    }

    fn finish(mut self) -> Result<(), ErrorKind> {
        match self.rest.next() {
            None => Ok(()),
            Some(_) => Err(ErrorKind::TooManyArguments {
                function: self.function.to_owned(),
            }),
        }
    }
}

fn all(network: &Network) -> Result<Addresses, ErrorKind> {
    match &network.problem {
        None => Ok(network.addresses.clone()),
        Some(problem) => Err(ErrorKind::UnknownInterfaces(problem.clone())),
    }
}

fn on_default_interface(network: &Network) -> Result<Addresses, ErrorKind> {
    let default = network.default_interface.as_ref();
    let default = default.ok_or(ErrorKind::NoDefaultRoute)?;
    let mut found = all(network)?;
    found.retain(|of| of.interface == *default);
    Ok(found)
}

/// The private or public addresses that are forwardable and on an interface that is up, best candidate first.
fn usable(network: &Network, private: bool) -> Result<Addresses, ErrorKind> {
    let mut found = all(network)?;
    found.retain(|of| {
        of.flags & UP != 0
            && !of.address.is_in(NOT_FORWARDABLE)
            && of.address.is_in(PRIVATE) == private
    });
    sorted(found, "default,type,size", network)
}

/// The addresses of the interface `name`. If no interface has exactly this name, `name` is treated as a regular expression.
fn on_interface(network: &Network, name: &str) -> Result<Addresses, ErrorKind> {
    let mut found = all(network)?;
    if found.iter().any(|of| of.interface == name) {
        found.retain(|of| of.interface == name)
    } else {
        let pattern = regex(name)?;
        found.retain(|of| pattern.is_match(&of.interface));
    }
    Ok(found)
}

fn by_size(mut found: Addresses) -> Addresses {
    found.sort_by_key(|of| (of.address.ip.is_ipv6(), of.address.length));
    found
}

fn first(found: &[InterfaceAddress]) -> String {
    found
        .first()
        .map_or_else(String::new, |of| of.address.ip.to_string())
}

fn joined(found: &[InterfaceAddress]) -> String {
    let texts: Vec<_> = found.iter().map(|of| of.address.ip.to_string()).collect();
    texts.join(" ")
}

/// Sorts by comma-separated criteria, in order of priority. A `-` before a criterion reverses its order.
fn sorted(mut found: Addresses, criteria: &str, network: &Network) -> Result<Addresses, ErrorKind> {
    // The first element of a key separates groups that are not comparable, such as IPv4 and IPv6.
    type Key = fn(&InterfaceAddress, &Network) -> (bool, u128, String);
    let mut keys: Vec<(Key, bool)> = Vec::new();
    for criterion in criteria.to_lowercase().split(',').map(str::trim) {
        let name = criterion.trim_start_matches(['+', '-']);
        let key: Key = match name {
            "address" => |of, _| (of.address.ip.is_ipv6(), of.address.number(), String::new()),
            "default" => |of, network| {
                let is_default = network.default_interface.as_ref() == Some(&of.interface);
                (!is_default, 0, String::new())
            },
            "name" => |of, _| (false, 0, of.interface.clone()),
            // Addresses of interfaces have no port.
            "port" => |_, _| (false, 0, String::new()),
            "private" => |of, _| (!of.address.is_in(PRIVATE), 0, String::new()),
            "size" => |of, _| {
                let length = u128::from(of.address.length);
                (of.address.ip.is_ipv6(), length, String::new())
            },
            "type" => |of, _| (of.address.ip.is_ipv6(), 0, String::new()),
            _ => return Err(ErrorKind::UnknownSortKey(name.to_owned())),
        };
        keys.push((key, criterion.starts_with('-')));
    }
    found.sort_by(|a, b| {
        let mut orders = keys.iter().map(|(key, is_reversed)| {
            let order = key(a, network).cmp(&key(b, network));
            if *is_reversed { order.reverse() } else { order }
        });
        let decisive = orders.find(|order| order.is_ne());
        decisive.unwrap_or(Ordering::Equal)
    });
    Ok(found)
}
