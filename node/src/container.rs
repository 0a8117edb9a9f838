//! The memory limit of the container, or of the service, that the process runs in: that of its control group.

use std::{fs, path::Path};

use config::Allowance;

use crate::process;

/// Returns the bytes of a memory limit. A percentage is a share of what the process may use at most.
pub fn memory_limit(allowance: Allowance) -> usize {
    match allowance {
        Allowance::Bytes(size) => size.as_usize(),
        Allowance::Percent(percent) => {
            let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
            let limit = group_limit(&groups, Path::new("/sys/fs/cgroup")).unwrap_or(u64::MAX);
            (limit.min(process::machine_bytes()) * u64::from(percent) / 100) as usize
        }
    }
}

/// Returns the lowest limit of a process's groups and of those above them. `groups` has lines `ID:CONTROLLERS:PATH`.
///
/// Inside a container the path may not exist, because the root is the container's own group.
fn group_limit(groups: &str, root: &Path) -> Option<u64> {
    let limit = |line: &str| {
        let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
        let file = if controllers.is_empty() { "memory.max" } else { "memory.limit_in_bytes" };
        let read = |group| fs::read_to_string(root.join(controllers).join(group).join(file)).ok()?.trim().parse().ok();
        Path::new(path).ancestors().filter_map(read).min()
    };
    groups.lines().filter_map(limit).min()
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
            ("memory/memory.limit_in_bytes", "700\n"),
        ] {
            let file = root.path().join(file);
            fs::create_dir_all(file.parent().unwrap()).and_then(|()| fs::write(&file, limit)).unwrap();
        }
        let groups = ["0::/pod/cache", "0::/pod/small", "3:cpu:/\n4:memory:/docker/1\n0::/", "0::/", ""];
        assert_eq!(
            groups.map(|groups| group_limit(groups, root.path())),
            [Some(500), Some(100), Some(700), None, None]
        );
    }
}
