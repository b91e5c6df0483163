//! The memory that this process may use.

use std::path::Path;

/// Returns the lowest of the machine's memory and the limits of the process's cgroup and its ancestors, in bytes. The value may
/// change at run time.
pub fn memory_limit() -> Option<u64> {
    find(|path| std::fs::read_to_string(path).ok())
}

fn find(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let machine = read(Path::new("/proc/meminfo")).and_then(|text| {
        let total = text
            .lines()
            .find_map(|line| line.strip_prefix("MemTotal:"))?;
        Some(total.split_whitespace().next()?.parse::<u64>().ok()? * 1024)
    });

    let mut limits = Vec::from_iter(machine);
    let groups = read(Path::new("/proc/self/cgroup")).unwrap_or_default();
    for line in groups.lines() {
        let (root, files, group) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", group] => ("/sys/fs/cgroup", &["memory.max", "memory.high"][..], group),
            [_, names, group] if names.split(',').any(|name| name == "memory") => (
                "/sys/fs/cgroup/memory",
                &["memory.limit_in_bytes"][..],
                group,
            ),
            _ => continue,
        };
        // Check every ancestor up to the root, because a container may see its own cgroup as the root.
        for group in Path::new(group.trim_start_matches('/')).ancestors() {
            let texts = files
                .iter()
                .filter_map(|file| read(&Path::new(root).join(group).join(file)));
            limits.extend(texts.filter_map(|text| text.trim().parse::<u64>().ok()));
        }
    }
    limits.into_iter().min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uses_the_lowest_limit_of_cgroup_v1_or_v2() {
        let limit = |group: &str, file: &str, value: &str| {
            find(|path| {
                let text = match path.to_str()? {
                    "/proc/meminfo" => "MemTotal:  8 kB\n",
                    "/proc/self/cgroup" => group,
                    path => (path == file).then_some(value)?,
                };
                Some(text.to_owned())
            })
        };
        let v1 = "/sys/fs/cgroup/memory/memory.limit_in_bytes";
        assert_eq!(limit("4:memory:/docker/a\n0::/", v1, "100\n"), Some(100));
        assert_eq!(
            limit("0::/a/b", "/sys/fs/cgroup/a/memory.max", "100"),
            Some(100)
        );
        assert_eq!(
            limit("0::/", "/sys/fs/cgroup/memory.max", "max"),
            Some(8192)
        );
    }
}
