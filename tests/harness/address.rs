use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};

/// Port whose listener locks a block. Nothing else listens on it.
const LOCK_PORT: u16 = 8999;

/// Number of addresses in a block that are checked for leftover agents from an earlier run.
const CHECKED_HOSTS: u8 = 8;

/// The loopback addresses `127.X.Y.1` to `127.X.Y.250`, reserved for one test.
///
/// On Linux all of 127.0.0.0/8 is local, so that every server of every test can use the default ports and tests can run
/// in parallel. The lock is a bound socket, which the kernel releases however the test ends.
pub struct AddressBlock {
    prefix: [u8; 3],
    _lock: TcpListener,
}

impl AddressBlock {
    /// Reserves a free block.
    ///
    /// # Panics
    /// If no block is free.
    pub fn take() -> Self {
        let start = std::process::id().wrapping_mul(0x9E37_79B9) >> 16;
        for step in 0..0x7F00 {
            // Start at 127.64.0, because developers use the lower addresses for manual tests.
            let number = (start + step) % 0xBF00;
            let prefix = [127, 64 + (number >> 8) as u8, number as u8];
            if let Some(block) = Self::try_take(prefix) {
                return block;
            }
        }
        panic!(
            "no free block of loopback addresses: are agents of earlier test runs still running?"
        );
    }

    fn try_take(prefix: [u8; 3]) -> Option<Self> {
        let lock = TcpListener::bind((address(prefix, 254), LOCK_PORT)).ok()?;
        // A killed test releases its lock, but its agents may still be running.
        let free = (1..=CHECKED_HOSTS).all(|host| {
            let ip = address(prefix, host);
            UdpSocket::bind((ip, 8301)).is_ok() && TcpListener::bind((ip, 8500)).is_ok()
        });
        free.then_some(Self {
            prefix,
            _lock: lock,
        })
    }

    /// The address with `host` as its last byte.
    pub fn ip(&self, host: u8) -> Ipv4Addr {
        address(self.prefix, host)
    }

    /// The socket address of `host` and `port`.
    pub fn socket(&self, host: u8, port: u16) -> SocketAddr {
        SocketAddr::from((self.ip(host), port))
    }

    /// Replaces this block's addresses in `text` with the `127.0.0.N` addresses that the manual uses.
    pub fn with_manual_addresses(&self, text: &str) -> String {
        let [a, b, c] = self.prefix;
        text.replace(&format!("{a}.{b}.{c}."), "127.0.0.")
    }
}

fn address([a, b, c]: [u8; 3], host: u8) -> Ipv4Addr {
    Ipv4Addr::new(a, b, c, host)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_block_cannot_be_reserved_twice() {
        let first = AddressBlock::take();
        let second = AddressBlock::take();
        assert_ne!(first.prefix, second.prefix);
        assert!(AddressBlock::try_take(first.prefix).is_none());
    }

    #[test]
    fn an_address_block_still_used_by_an_agent_of_an_earlier_run_is_skipped() {
        let block = AddressBlock::take();
        let prefix = block.prefix;
        let _leftover = UdpSocket::bind(block.socket(3, 8301)).expect("free");
        drop(block);
        assert!(AddressBlock::try_take(prefix).is_none());
    }

    #[test]
    fn test_addresses_in_log_lines_are_rewritten_to_those_in_the_manual() {
        let block = AddressBlock::take();
        let line = format!("Added peer {}:8300", block.ip(2));
        assert_eq!(
            block.with_manual_addresses(&line),
            "Added peer 127.0.0.2:8300"
        );
    }
}
