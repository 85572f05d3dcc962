# The tools that build a release. `packaging/toolchain` installs them.
channels: [conda-forge]
dependencies:
  - rust=1.94.0
  - rust-std-aarch64-unknown-linux-gnu=1.94.0
  # Only for the type check of `.ci/nightly macos`.
  - rust-std-aarch64-apple-darwin=1.94.0
  # The major version must be that of the compiler's LLVM (`rustc -vV`), which reads the profiles.
  - llvm-tools=21.1.8
  - gcc_impl_linux-64=14.3.0
  - gcc_impl_linux-aarch64=14.3.0
  # The oldest glibc on which the binaries run.
  - sysroot_linux-64=2.28
  - sysroot_linux-aarch64=2.28
  - kubernetes-helm=4.2.0
  - syft=1.44.0
