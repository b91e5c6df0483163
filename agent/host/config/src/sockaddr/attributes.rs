//! Address attributes (`attr`) and address arithmetic (`math`).

use std::net::IpAddr;

use super::InterfaceAddress;
use super::error::ErrorKind;
use super::filter::FLAG_NAMES;
use super::prefix::Prefix;

/// Applies the template function `math` to one address.
pub(super) fn calculate(
    address: Prefix,
    operation: &str,
    operand: &str,
) -> Result<Prefix, ErrorKind> {
    let signed = || match operand.parse::<i64>() {
        // Convert to two's complement, so that adding a negative operand subtracts it.
        Ok(number) if operand.starts_with(['+', '-']) => Ok(i128::from(number) as u128),
        _ => Err(ErrorKind::UnsignedOperand {
            operation: operation.to_owned(),
            operand: operand.to_owned(),
        }),
    };
    let number = match operation.to_lowercase().as_str() {
        "address" => address.number().wrapping_add(signed()?),
        "network" => address.first() + (signed()? & address.host_mask(address.length)),
        "mask" => match operand.parse::<u8>() {
            Ok(length) if length <= address.width() => {
                return Ok(Prefix {
                    ip: address.address(address.number() & !address.host_mask(length)),
                    length: length.min(address.length),
                });
            }
            _ => return Err(ErrorKind::InvalidMask(operand.to_owned())),
        },
        _ => return Err(ErrorKind::UnknownOperation(operation.to_owned())),
    };
    Ok(Prefix {
        ip: address.address(number),
        ..address
    })
}

/// The value of an address attribute, for `attr` and `join`.
pub(super) fn attribute(of: &InterfaceAddress, name: &str) -> Result<String, ErrorKind> {
    let address = &of.address;
    let number = address.number();
    let host_bits = address.width() - address.length;
    let print = |number: u128| address.address(number).to_string();
    // The first and last address of a network are reserved only in IPv4 networks with more than two addresses.
    let reserved = u128::from(address.ip.is_ipv4() && host_bits > 1);
    Ok(match name.to_lowercase().as_str() {
        "address" | "host" => address.ip.to_string(),
        "binary" => format!("{number:0width$b}", width = usize::from(address.width())),
        "broadcast" if address.ip.is_ipv4() => print(address.last()),
        "first_usable" => print(address.first() + reserved),
        "flags" => {
            let set = FLAG_NAMES.iter().filter(|(flag, _)| of.flags & flag != 0);
            set.map(|(_, name)| *name).collect::<Vec<_>>().join("|")
        }
        "hex" => format!(
            "{number:0width$x}",
            width = usize::from(address.width() / 4)
        ),
        "last_usable" => print(address.last() - reserved),
        "mask_bits" => address.length.to_string(),
        "name" => of.interface.clone(),
        "netmask" => print(!address.host_mask(address.length)),
        "network" => print(address.first()),
        "octets" => {
            let octets = match address.ip {
                IpAddr::V4(ip) => ip.octets().to_vec(),
                IpAddr::V6(ip) => ip.octets().to_vec(),
            };
            let octets: Vec<_> = octets.iter().map(u8::to_string).collect();
            octets.join(" ")
        }
        "port" => "0".to_owned(),
        "size" if host_bits == 128 => "340282366920938463463374607431768211456".to_owned(),
        "size" => (1_u128 << host_bits).to_string(),
        "string" => address.to_string(),
        "type" if address.ip.is_ipv4() => "IPv4".to_owned(),
        "type" => "IPv6".to_owned(),
        "uint32" if address.ip.is_ipv4() => number.to_string(),
        "uint128" if address.ip.is_ipv6() => number.to_string(),
        _ => {
            return Err(ErrorKind::UnknownAttribute {
                address: *address,
                name: name.to_owned(),
            });
        }
    })
}
