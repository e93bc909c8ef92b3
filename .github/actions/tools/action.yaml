name: tools
description: Installs Rust and micromamba. The scripts install all other tools themselves.
runs:
  using: composite
  steps:
    - run: |
        rustup toolchain install 1.100 --profile minimal --component clippy,rustfmt
        rustup default 1.100
      shell: bash
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
