//! The program is in the library, because cargo starts to compile a binary only after all its dependencies are optimized.

fn main() -> std::process::ExitCode {
    kenger::main()
}
