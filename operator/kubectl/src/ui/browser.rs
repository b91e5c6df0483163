//! Opens an address in the browser of this session.

use std::process::Stdio;

use tokio::process::Command;

/// Opens the address, if there is a display.
pub(super) fn open(address: &str) {
    let Some(program) = opener(&|name| std::env::var(name).ok()) else {
        return;
    };
    let mut command = Command::new(program);
    command
        .arg(address)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        // Use a separate process group, so that Ctrl-C does not end the browser.
        .process_group(0);
    if let Err(error) = command.spawn() {
        eprintln!("{program}: {error}; open the address yourself");
    }
}

/// The command that opens URLs on this system. `None` if there is no display.
fn opener(env: &dyn Fn(&str) -> Option<String>) -> Option<&'static str> {
    let is_set = |name: &str| env(name).is_some_and(|value| !value.is_empty());
    if cfg!(target_os = "macos") {
        return (!is_set("SSH_CONNECTION")).then_some("open");
    }
    if is_set("WSL_DISTRO_NAME") {
        return Some("wslview");
    }
    (is_set("DISPLAY") || is_set("WAYLAND_DISPLAY")).then_some("xdg-open")
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn no_browser_opens_without_a_display() {
        for (variable, value, expected) in [
            ("WAYLAND_DISPLAY", "wayland-0", Some("xdg-open")),
            ("DISPLAY", ":0", Some("xdg-open")),
            ("DISPLAY", "", None),
            ("WSL_DISTRO_NAME", "Debian", Some("wslview")),
            ("SSH_CONNECTION", "10.0.0.1 1 10.0.0.2 22", None),
        ] {
            let found = opener(&|name| (name == variable).then(|| value.to_owned()));
            assert_eq!(found, expected, "{variable}={value}");
        }
    }
}
