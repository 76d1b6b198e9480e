//! The `tidelog` binary. The code is in the library so that tests can use it.

use std::process::ExitCode;

fn main() -> ExitCode {
    tidelog::main()
}
