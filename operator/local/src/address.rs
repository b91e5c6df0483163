//! Assigns a loopback address to each agent.

use std::net::Ipv4Addr;

use operator_plan::plan::{MAX_SERVERS, Mode};

/// Default address of the first server, as in docs/start/bootstrap.md.
pub const BASE: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 1);

/// Offset of the first client's address from the base. The lower addresses are reserved for servers.
const CLIENTS_FROM: u32 = 10;
const _: () = assert!(CLIENTS_FROM as usize >= MAX_SERVERS);

/// Maximum of `spec.clients`.
const CLIENTS_MAX: u32 = 200;

/// The address range would leave the loopback network.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0} cannot be the first address: it and the next {n} addresses must be in 127.0.0.0/8", n = CLIENTS_FROM + CLIENTS_MAX)]
pub struct NotLoopback(pub Ipv4Addr);

/// Checks that all possible addresses are loopback addresses, because local agents have neither TLS
/// nor ACLs.
///
/// # Errors
/// The range leaves 127.0.0.0/8.
pub fn check(base: Ipv4Addr) -> Result<(), NotLoopback> {
    let last = u32::from(base)
        .checked_add(CLIENTS_FROM + CLIENTS_MAX)
        .map(Ipv4Addr::from);
    if base.is_loopback() && last.is_some_and(|last| last.is_loopback()) {
        Ok(())
    } else {
        Err(NotLoopback(base))
    }
}

/// Address of an agent: servers start at `base`, clients 10 addresses above.
pub fn address(base: Ipv4Addr, mode: Mode, number: usize) -> Ipv4Addr {
    let offset = u32::try_from(number)
        .unwrap_or(CLIENTS_MAX)
        .min(CLIENTS_MAX);
    let from = match mode {
        Mode::Server => 0,
        Mode::Client => CLIENTS_FROM,
    };
    Ipv4Addr::from(u32::from(base).saturating_add(from + offset))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_get_the_addresses_from_the_manual_bootstrap_guide() {
        assert_eq!(address(BASE, Mode::Server, 0), Ipv4Addr::new(127, 0, 0, 1));
        assert_eq!(address(BASE, Mode::Server, 2), Ipv4Addr::new(127, 0, 0, 3));
        assert_eq!(address(BASE, Mode::Client, 0), Ipv4Addr::new(127, 0, 0, 11));
        assert!(address(BASE, Mode::Server, MAX_SERVERS - 1) < address(BASE, Mode::Client, 0));
    }

    #[test]
    fn a_base_outside_loopback_is_rejected() {
        assert!(check(BASE).is_ok() && check(Ipv4Addr::new(127, 8, 3, 1)).is_ok());
        for base in [[10, 0, 0, 1], [126, 255, 255, 200], [127, 255, 255, 200]] {
            assert!(check(Ipv4Addr::from(base)).is_err(), "{base:?}");
        }
    }
}
