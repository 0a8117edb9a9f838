//! The memory that the process may hold: the limit of its container or service, which is that of its control group, or
//! else the memory of the machine.

use std::{fs, path::Path};

use crate::machine::process;

/// Version 1 of control groups shows a number near 2^63 where there is no limit.
const LIMIT_MAX: u64 = 1 << 62;

/// Returns how many bytes the process may hold before the kernel throttles or kills it; `None` if that is unknown.
pub fn capacity_bytes() -> Option<usize> {
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let machine = Some(process::machine_bytes()).filter(|bytes| *bytes > 0);
    group_limit(&groups, Path::new("/sys/fs/cgroup")).into_iter().chain(machine).min().map(|bytes| bytes as usize)
}

/// Returns the lowest limit of a process's groups and of those above them. `groups` has lines `ID:CONTROLLERS:PATH`.
///
/// Inside a container the path may not exist, because the root is the container's own group. Above `memory.high` the
/// kernel stalls the process, which for a cache is no better than its end.
fn group_limit(groups: &str, root: &Path) -> Option<u64> {
    let limit = |line: &str| {
        let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
        let names: &[_] =
            if controllers.is_empty() { &["memory.max", "memory.high"] } else { &["memory.limit_in_bytes"] };
        let folders = Path::new(path).ancestors().map(|group| root.join(controllers).join(group));
        let files = folders.flat_map(|folder| names.iter().map(move |name| folder.join(name)));
        files.filter_map(|file| fs::read_to_string(file).ok()?.trim().parse::<u64>().ok()).min()
    };
    groups.lines().filter_map(limit).min().filter(|limit| *limit < LIMIT_MAX)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::group_limit;

    #[test]
    fn lowest_limit_counts_in_both_versions_of_control_groups() {
        let root = tempfile::tempdir().unwrap();
        for (file, limit) in [
            ("pod/memory.max", "500\n"),
            ("pod/cache/memory.max", "max\n"),
            ("pod/small/memory.max", "100\n"),
            ("pod/throttled/memory.max", "400\n"),
            ("pod/throttled/memory.high", "300\n"),
            ("memory/memory.limit_in_bytes", "9223372036854771712\n"),
            ("memory/docker/memory.limit_in_bytes", "700\n"),
        ] {
            let file = root.path().join(file);
            fs::create_dir_all(file.parent().unwrap()).and_then(|()| fs::write(&file, limit)).unwrap();
        }
        let groups = [
            "0::/pod/cache",
            "0::/pod/small",
            "0::/pod/throttled",
            "3:cpu:/\n4:memory:/docker/1\n0::/",
            "4:memory:/\n0::/",
            "",
        ];
        assert_eq!(
            groups.map(|groups| group_limit(groups, root.path())),
            [Some(500), Some(100), Some(300), Some(700), None, None]
        );
    }
}
