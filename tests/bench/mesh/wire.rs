//! Reads the few fields of Envoy's resources that a simulated proxy needs. Decoding entire resources would take CPU away from the
//! servers.
//!
//! A path is a list of field numbers, from Envoy's v3 API.

use agent_xds::Kind;
use prost::encoding::{WireType, decode_key, decode_varint};

/// `HealthStatus.HEALTHY`.
const HEALTHY: u64 = 1;

/// The resources that a cluster or listener refers to.
pub(super) fn references(kind: Kind, name: &str, bytes: &[u8]) -> Vec<(Kind, String)> {
    let mut found = Vec::new();
    let mut add =
        |kind: Kind, name: &[u8]| found.push((kind, String::from_utf8_lossy(name).into_owned()));
    let transport_sockets = match kind {
        Kind::Cluster => {
            // eds_cluster_config
            if !fields(bytes, &[3]).is_empty() {
                add(Kind::Endpoints, name.as_bytes());
            }
            fields(bytes, &[24])
        }
        Kind::Listener => {
            // filter_chains.filters.typed_config
            for filter in fields(bytes, &[3, 3, 4]) {
                if fields(filter, &[1])
                    .iter()
                    .any(|url| url.ends_with(b".HttpConnectionManager"))
                {
                    // value.rds.route_config_name
                    fields(filter, &[2, 3, 2])
                        .into_iter()
                        .for_each(|name| add(Kind::Route, name));
                }
            }
            fields(bytes, &[3, 6])
        }
        Kind::Secret | Kind::Endpoints | Kind::Route => Vec::new(),
    };
    // typed_config.value.common_tls_context
    for tls in transport_sockets
        .into_iter()
        .flat_map(|socket| fields(socket, &[3, 2, 1]))
    {
        // The SDS names of the certificate, the validation context and the combined validation context.
        for path in [&[6, 1][..], &[7, 1], &[8, 2, 1]] {
            fields(tls, path)
                .into_iter()
                .for_each(|name| add(Kind::Secret, name));
        }
    }
    found
}

/// The number of healthy endpoints in a `ClusterLoadAssignment`.
pub(super) fn healthy_endpoints(bytes: &[u8]) -> usize {
    // endpoints.lb_endpoints.health_status
    let statuses = fields(bytes, &[2, 2, 2]).into_iter();
    statuses
        .filter(|status| decode_varint(&mut &**status) == Ok(HEALTHY))
        .count()
}

/// The encoded values at a path.
fn fields<'a>(message: &'a [u8], path: &[u32]) -> Vec<&'a [u8]> {
    let mut found = Vec::new();
    collect(message, path, &mut found);
    found
}

fn collect<'a>(mut message: &'a [u8], path: &[u32], found: &mut Vec<&'a [u8]>) {
    let Some((wanted, inner)) = path.split_first() else {
        return found.push(message);
    };
    while !message.is_empty() {
        let (number, wire_type) = decode_key(&mut message).expect("a field");
        let length = match wire_type {
            WireType::Varint => 1 + message.iter().take_while(|byte| **byte >= 0x80).count(),
            WireType::LengthDelimited => decode_varint(&mut message).expect("a length") as usize,
            WireType::ThirtyTwoBit => 4,
            WireType::SixtyFourBit => 8,
            WireType::StartGroup | WireType::EndGroup => 0,
        };
        let (value, rest) = message.split_at(length);
        if number == *wanted {
            collect(value, inner, found);
        }
        message = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_healthy_endpoints_of_an_assignment_are_counted() {
        let locality = [0x12, 2, 0x10, 1, 0x12, 2, 0x10, 2, 0x12, 2, 0x10, 1];
        let assignment = [&[0x0a, 1, b'a', 0x12, 12][..], &locality].concat();
        assert_eq!(healthy_endpoints(&assignment), 2);
    }

    #[test]
    fn only_a_cluster_with_eds_refers_to_endpoints() {
        let wanted = [(Kind::Endpoints, "a".to_owned())];
        assert_eq!(references(Kind::Cluster, "a", &[0x10, 3, 0x1a, 0]), wanted);
        assert_eq!(references(Kind::Cluster, "a", &[0x10, 0]), []);
    }
}
