//! The `tidelog` binary, with the Cargo features that the tests enable in its dependencies.
//!
//! Cargo resolves features for the selected packages, so `cargo run` and `cargo test --workspace`
//! would each compile their own copy of almost every crate. `cargo run -p tidelog-dev` shares the
//! tests' copy, and the released binary gets no feature that only tests need.

use std::process::ExitCode;

fn main() -> ExitCode {
    tidelog::main()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::process::Command;

    /// Each crate that `selection` compiles, with its features.
    fn crates(selection: &[&str]) -> BTreeSet<String> {
        let tree = ["tree", "--locked", "--prefix=none", "--color=never", "--format={p} {f}"];
        let output = Command::new(env!("CARGO")).args(tree).args(selection).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let text = String::from_utf8(output.stdout).unwrap();
        text.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
    }

    #[test]
    fn the_tests_reuse_every_crate_of_this_binary() {
        // The second pass leaves out macros and build scripts, whose features Cargo resolves apart.
        for edges in ["--edges=normal,build,dev", "--edges=normal,dev,no-proc-macro"] {
            let of_tests = crates(&["--workspace", edges]);
            let rebuilt = &crates(&["--package=tidelog-dev", edges]) - &of_tests;
            assert!(rebuilt.is_empty(), "the tests enable more features of {rebuilt:#?}");
        }
    }
}
