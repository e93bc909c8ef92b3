name: failures
description: Uploads the records of failed tests.
runs:
  using: composite
  steps:
    # The tests ran as root.
    - run: "[ ! -d build/failures ] || sudo chmod -R a+rX build/failures"
      shell: bash
    - uses: actions/upload-artifact@v4
      with:
        name: failures-${{ github.job }}-${{ github.run_attempt }}
        path: build/failures
        if-no-files-found: ignore
