# Runs every suite once a week, and on request before a release.
name: Release check

on:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    container:
      image: debian:12
      # The tests mount FUSE filesystems, attach loop devices and create namespaces.
      options: --privileged --init --volume /dev:/dev
    steps:
      - name: Install git
        run: |
          apt-get update -qq
          apt-get install -y -qq --no-install-recommends bzip2 ca-certificates git
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v4
        with:
          # The earlier releases are built from the history.
          fetch-depth: 0
          persist-credentials: false
      - name: Install micromamba, with which the suite kubernetes gets its programs
        uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      # The results are cached too, so a repeated job continues where this one stopped.
      - uses: actions/cache/restore@v4
        with:
          path: |
            ~/.cache/ccache
            ~/.cache/corral
            build/release-check
          key: release-check-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: release-check-
      - name: Forget the results of earlier runs
        if: github.run_attempt == 1
        run: rm -rf build/release-check
      - run: test/release-check
        timeout-minutes: 340
      - name: Show the table
        if: always()
        run: test/release-check --table | sed 's/^/    /' >>"$GITHUB_STEP_SUMMARY"
      - if: always()
        uses: actions/cache/save@v4
        with:
          path: |
            ~/.cache/ccache
            ~/.cache/corral
            build/release-check
          key: release-check-${{ github.run_id }}-${{ github.run_attempt }}
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: logs
          path: build/release-check
