//! Finds the descendants of this process.

use std::fs;

/// A process as `/proc/PID/stat` describes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Process {
    id: i32,
    parent: i32,
    session: i32,
}

/// The IDs of all running descendants in this process's session. Descendants with their own session are left out, because they
/// are daemons and are meant to outlive the command that started them.
pub(super) fn running() -> Vec<i32> {
    let processes: Vec<Process> = fs::read_dir("/proc")
        .into_iter()
        .flatten()
        .flatten()
        .filter(|entry| {
            let name = entry.file_name();
            name.as_encoded_bytes().iter().all(u8::is_ascii_digit)
        })
        // A process may exit at any time, which removes its `stat` file.
        .filter_map(|entry| fs::read(entry.path().join("stat")).ok())
        .filter_map(|stat| parse(&String::from_utf8_lossy(&stat)))
        .collect();
    let own = i32::try_from(std::process::id()).unwrap_or_default();
    below(own, &processes)
}

/// Parses the content of a `stat` file; `None` for a process that has ended.
fn parse(stat: &str) -> Option<Process> {
    let (id, rest) = stat.split_once(' ')?;
    // The process name is in parentheses, and may itself contain spaces and parentheses.
    let (_, rest) = rest.rsplit_once(')')?;
    let fields: Vec<&str> = rest.split_whitespace().collect();
    match fields[..] {
        ["Z" | "X", ..] => None,
        [_, parent, _, session, ..] => Some(Process {
            id: id.parse().ok()?,
            parent: parent.parse().ok()?,
            session: session.parse().ok()?,
        }),
        _ => None,
    }
}

fn below(ancestor: i32, processes: &[Process]) -> Vec<i32> {
    let own = processes.iter().find(|process| process.id == ancestor);
    let session = own.map(|process| process.session);
    let mut found = vec![ancestor];
    let mut next = 0;
    while let Some(&parent) = found.get(next) {
        next += 1;
        for process in processes {
            let is_child = process.parent == parent && Some(process.session) == session;
            if is_child && !found.contains(&process.id) {
                found.push(process.id);
            }
        }
    }
    found.split_off(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stat_files_are_parsed_for_any_process_name() {
        let process = Process {
            id: 42,
            parent: 7,
            session: 5,
        };
        for (stat, wanted) in [
            ("42 (sh) S 7 6 5 0 -1 4194560", Some(process)),
            ("42 (a) b (c) R 7 6 5 0 -1 4194560", Some(process)),
            ("42 (sh) Z 7 6 5 0 -1 4194560", None),
            ("", None),
        ] {
            assert_eq!(parse(stat), wanted, "{stat}");
        }
    }

    #[test]
    fn descendants_in_the_same_session_are_found() {
        let process = |id, parent, session| Process {
            id,
            parent,
            session,
        };
        let processes = [
            process(9, 8, 1),
            process(2, 1, 1),
            process(7, 2, 1),
            process(8, 7, 1),
            // A daemon and its child.
            process(10, 7, 10),
            process(11, 10, 10),
            // A sibling.
            process(3, 1, 1),
        ];
        assert_eq!(below(2, &processes), [7, 8, 9]);
        assert!(below(9, &processes).is_empty());
    }
}
