name: Set up
description: Installs the toolchains that the make targets do not install themselves
runs:
  using: composite
  steps:
    - uses: dtolnay/rust-toolchain@master
      with:
        # The release that scripts/lint/toolchain-check pins.
        toolchain: "1.95"
        components: clippy, rustfmt
        targets: aarch64-unknown-linux-gnu
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
        post-cleanup: none
