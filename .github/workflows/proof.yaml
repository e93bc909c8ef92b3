# Runs the long suites that need neither an input nor cgroup v1, and commits their results. It fails if one of them is skipped.
name: proof

on:
  schedule:
    - cron: "17 7 * * *"
  workflow_dispatch:

concurrency: proof

permissions:
  contents: read

jobs:
  prove:
    runs-on: ubuntu-24.04
    timeout-minutes: 330
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ./.github/actions/tools
      - run: |
          sudo git config --system --add safe.directory '*'
          sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" hack/prove --main \
            long-three-servers long-faults chaos-clusters chaos-permits install-cargo readme-up \
            upstream-{controllers,stories,reviews,kubelet,k3s,programs} preload-scenarios
      - uses: ./.github/actions/failures
        if: ${{ !success() }}
      - uses: actions/upload-artifact@v4
        if: ${{ !cancelled() }}
        with:
          name: proof
          path: |
            build/prove/*.log
            docs/reference/proof.md
            docs/reference/conformance.md
            test/suites/results/suites.tsv

  # Only this job may write, and it runs no test.
  commit:
    needs: prove
    if: ${{ !cancelled() && github.ref == 'refs/heads/main' }}
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          name: proof
      - run: |
          git config user.name github-actions
          git config user.email github-actions@users.noreply.github.com
          git diff --quiet && exit 0
          git commit --message "Record the latest results of the long suites" docs test/suites/results
          git pull --rebase
          git push
