//! How much memory the machine has left, and whom the kernel kills when it has none.

use std::{fs, io};

use procfs::{Current, Meminfo, process::Process};

/// The OOM score of the daemon. With -1000, the kernel could not even end a daemon that has taken all memory.
const PROTECTED_SCORE: i16 = -900;
const ORDINARY_SCORE: i16 = 0;

const ZFS_CACHE_STATISTICS: &str = "/proc/spl/kstat/zfs/arcstats";

/// The memory of the machine, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct MachineMemory {
    pub size: u64,
    /// What programs can get without swapping, including the caches that the kernel would give up.
    pub available: u64,
}

impl MachineMemory {
    pub fn read() -> Option<Self> {
        let info = Meminfo::current().ok()?;
        let zfs_cache = fs::read_to_string(ZFS_CACHE_STATISTICS).ok();
        let of_zfs = zfs_cache.as_deref().and_then(reclaimable_zfs_cache).unwrap_or_default();

        let available = info.mem_available?.saturating_add(of_zfs).min(info.mem_total);
        Some(Self { size: info.mem_total, available })
    }
}

/// Returns how far the cache of ZFS shrinks when programs need memory. The kernel does not count that as available.
fn reclaimable_zfs_cache(statistics: &str) -> Option<u64> {
    // Each line has a name, a type and a value.
    let value_of = |name: &str| -> Option<u64> {
        let line = statistics.lines().find(|line| line.split_whitespace().next() == Some(name))?;
        line.split_whitespace().nth(2)?.parse().ok()
    };

    Some(value_of("size")?.saturating_sub(value_of("c_min")?))
}

/// Returns how many processes the kernel has killed for lack of memory since the boot, also at their limits.
pub fn kill_count() -> Option<i64> {
    procfs::vmstat().ok()?.remove("oom_kill")
}

/// Has the kernel kill tasks before this process and its later children, such as the proxy and the resolver. A
/// protection that the operator has chosen stays. Without `CAP_SYS_RESOURCE`, the process can only draw level with tasks.
pub fn protect_process() -> io::Result<()> {
    let inherited = Process::myself().and_then(|process| process.oom_score_adj());
    if inherited.is_ok_and(|score| score < ORDINARY_SCORE) {
        return Ok(());
    }

    set_score(PROTECTED_SCORE).inspect_err(|_| give_up_protection())
}

/// Gives this process the score of an ordinary one. That fails only if its score is higher, which protects nothing.
pub fn give_up_protection() {
    set_score(ORDINARY_SCORE).ok();
}

fn set_score(score: i16) -> io::Result<()> {
    fs::write("/proc/self/oom_score_adj", score.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cache_of_zfs_is_available_down_to_its_minimum() {
        let statistics =
            "name  type data\nc_min  4  1000\nc_max  4  9000\nl2_size  4  7\nsize  4  5000\n";

        assert_eq!(reclaimable_zfs_cache(statistics), Some(4000));
        assert_eq!(reclaimable_zfs_cache(&statistics.replace("5000", "10")), Some(0));
    }
}
