//! Backup files, as the command line reads them.

use tidelog_admin_transfer::backup::rewritten;

use crate::engine::Target;

/// The text before and after the checksum on a line.
const BEFORE: &[u8] = b"\"crc32c\":\"";
const BEHIND: &[u8] = b"\"}\n";
const DIGITS: usize = 8;

pub(super) const BACKUP: Target = Target {
    name: "backup",
    samples: || {
        vec![include_bytes!("../../../../crates/admin/transfer/src/backup/golden.backup").to_vec()]
    },
    run: |input| {
        let verdict = super::verdict(rewritten(input), |once| {
            let again = rewritten(&once).expect("it was just written");
            assert_eq!(again, once);
            "ok".into()
        });
        // Drop the rest of the message, which quotes names from the input.
        verdict.split(['`', '\'']).next().unwrap_or_default().to_owned()
    },
    fix_up: Some(fix_up),
    allocates: (64 * 1024, 64),
};

/// Recomputes the checksum of every line that ends with one.
fn fix_up(input: &mut [u8]) {
    let mut end = 0;
    while let Some(length) = input[end..].iter().position(|byte| *byte == b'\n') {
        let begin = end;
        end += length + 1;
        let Some(digits) = end.checked_sub(BEHIND.len() + DIGITS).filter(|at| *at >= begin) else {
            continue;
        };
        if input[begin..digits].ends_with(BEFORE) && input[..end].ends_with(BEHIND) {
            let crc = format!("{:08x}", crc32c::crc32c(&input[..digits]));
            input[digits..digits + DIGITS].copy_from_slice(crc.as_bytes());
        }
    }
}
