//! The program is in the library, because cargo starts to compile a binary only after all its dependencies are optimized.

/// A member allocates on one thread what it frees on another, which is slow with glibc.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    kenger::main()
}
