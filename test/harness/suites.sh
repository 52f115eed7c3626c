# shellcheck shell=bash
# The suites of test/run. Each is a function suite_NAME, and is named in one of these lists. Cheap suites come first.

# These two groups have names on the command line.
lint=(format perl docs python)
default=(e2e unit release interop)
# What .ci/run adds to them.
thorough=(page model tidy-changed asan)
# Only the release check runs these.
heavy=(upgrades tsan package cockpit story load systemd guests fileservers kubernetes kernel coherence multipath fuzz
  late-guest hardened tidy planted sweeps)
endurance=(killloop images handover databases backups profiles gray bystanders late)
# These run parts of other suites.
selections=(changed smoke build)

# A suite that cannot run at all exits with this status. Like a single test that cannot run, it prints "SKIPPED: why".
readonly SKIPPED=77
readonly NOT_SIMULATED='e2e|interop|kernel|multipath|hardened|story|killloop'
jobs=$(nproc)
# UBSan reports by a trap.
export ASAN_OPTIONS=handle_sigill=1${ASAN_OPTIONS:+:$ASAN_OPTIONS}
last_release=$(awk 'END {print $1}' test/releases)

# Once per run: a suite in the background may be reading the files that CMake writes.
configure() {  # PRESET
  [ -e "$work/configured-$1" ] || { cmake --preset "$1" >/dev/null && touch "$work/configured-$1"; }
}

# Shows compiler errors at once, and every tenth step.
build() {  # PRESET [TARGET...]
  configure "$1" || return
  stoppable ninja -C "build/$1" -j "$jobs" "${@:2}" | sed -uE '/^\[([0-9]*[1-9]|0)\/|^ninja: (Entering|no work)/d'
}
build_release() { build release e2e_programs; }

# Filters ctest's output, and acts on a failure while the other tests still run.
watch_tests() {
  local line failure='^ *[0-9]+/[0-9]+ Test +#[0-9]+: ([^ ]+) .*\*\*\*(Failed|Exception|Timeout|Not Run)'
  while IFS= read -r line; do
    if [[ $line =~ $failure ]]; then
      echo "${BASH_REMATCH[1]}" >>"$work/failures"
      note_failure "$name"
    fi
    if [[ $line =~ ^\ +Start\ +[0-9]+: ]] || { has_stopped && [[ $line == *[\*\(]Skipped* ]]; }; then continue; fi
    printf '%s\n' "$line"
  done
}

run_ctest() {  # DIRECTORY-BELOW-BUILD ARGUMENT...
  local junit=$work/junit-$BASHPID.xml status=0
  # ctest shows nothing of a test that passes, but the JUnit file has all of its output.
  ctest --test-dir "build/$1" --output-on-failure --no-tests=error -j "$jobs" --output-junit "$junit" \
    --test-output-size-passed 10000000 "${@:2}" | watch_tests || status=1
  ! has_stopped || return 1
  test/harness/skipped_tests.py "$junit" || status=$((status ? status : $?))
  return $status
}

# Runs a command whose result depends only on one directory and some programs, unless it has passed with the same.
unless_unchanged() {  # DIRECTORY VERSIONS-OF-THE-PROGRAMS COMMAND...
  local passes=${XDG_CACHE_HOME:-$HOME/.cache}/corral/passes key
  key=$(digest_of_inputs "$@") || { "${@:3}"; return; }
  [ ! -e "$passes/$key" ] || { touch "$work/$name.unchanged"; return; }
  "${@:3}" || return
  [ "$key" != "$(digest_of_inputs "$@")" ] || { mkdir -p "$passes" && touch "$passes/$key"; }
}
digest_of_inputs() {
  { echo "$*"; git ls-files -z --cached --others --exclude-standard "$1" LICENSE test/harness/suites.sh | xargs -0 sha256sum; } |
    sha256sum | cut -c 1-64
}

with_programs() {  # COMMAND...
  CORRAL_TOOLS=$PWD/build/release/tools CORRAL_BUILD=$PWD/build/release "$@"
}

check_format() { xargs -r -P "$jobs" -n 100 clang-format-22 --dry-run --Werror; }
# Catch2's macros repeat their argument where it must not run, and GCC awaits it there too. clang-tidy does not look
# into a library's macros.
check_assertions() {
  local files
  files=$(git ls-files '*.cpp' '*.h' | xargs grep -slPz '\b(CHECK|REQUIRE)(?!_INVARIANT)\w*\([^;]*co_await')
  [ -n "$files" ] || return 0
  printf 'an assertion has a co_await; give its result a name first:\n%s\n' "$files"
  return 1
}
suite_format() {
  git ls-files --cached --others --exclude-standard '*.cpp' '*.h' | grep -vxFf <(git ls-files --deleted) | check_format &&
    check_assertions && test/lint/duplicate_types.py && test/lint/wire_versions.py && test/lint/layers.py
}
# The tests that are closest to the changed files.
suite_changed() {
  local scripts targets tests program file
  configure release && test/harness/select_changed.py "$work" || return
  mapfile -t scripts <"$work/python"
  mapfile -t targets <"$work/targets"
  tests=$(paste -sd '|' "$work/tests")
  check_format <"$work/sources" && suite_docs || return
  [ ${#scripts[@]} -eq 0 ] || test/lint/python "${scripts[@]}" || return
  [ ${#targets[@]} -eq 0 ] || build release "${targets[@]}" || return
  while read -r -u 3 program file; do
    (cd build/release/test && ../../../test/support/isolated "./$program" --filenames-as-tags "[#$file]~[.]") 3<&- ||
      [ $? -eq "$SKIPPED" ] || return
  done 3<"$work/cases"
  [ -z "$tests" ] || run_ctest release -j "$((2 * jobs))" -R "^($tests)\$"
}
# The unit tests, the tools, a few simulated clusters and one real mount.
suite_smoke() {
  build release && run_ctest release -LE "sim|golden|$NOT_SIMULATED" &&
    run_ctest release -R '^(simulated_clusters|e2e_operations)$'
}
suite_build() { build release all e2e_programs; }
suite_unit() { build release && run_ctest release -LE "sim|programs|$NOT_SIMULATED"; }
# The simulations, and the programs' command lines.
suite_release() { build release && run_ctest release -L 'sim|programs'; }
# The tests of unit and release under AddressSanitizer and UndefinedBehaviorSanitizer, with fewer seeds.
suite_asan() { build asan sanitized_tests && run_ctest asan -LE "$NOT_SIMULATED"; }
# The full form of the sweeps that the other suites sample.
suite_sweeps() {
  build release && CORRAL_SWEEP=full run_ctest release -L sweep &&
    build asan sanitized_tests && CORRAL_SWEEP=full run_ctest asan -L sweep -LE "$NOT_SIMULATED"
}
# ThreadSanitizer on the code that has threads.
suite_tsan() {
  build_release && build tsan test_base test_disk test_control mount.corral corral-csi &&
    run_ctest tsan -R '^test_(base|disk|disk_threads|control)$' && test/harness/tsan-mounts build/tsan build/release
}
# The kernel's GFS2 and gfs2-utils as judges.
suite_interop() { build release programs test_interop test_scrub && run_ctest release -L interop; }
# Real mounts, which mostly wait: for failures to be detected, for nodes to rejoin. test/run builds their programs.
# This ctest starts one directory lower, so that it does not share its log files with the ctest that runs beside it.
suite_e2e() { run_ctest release/test -j "$((4 * jobs))" -L e2e; }
# Each earlier release's volumes open, and its members share a cluster with this build or are refused.
suite_upgrades() {
  local commit tools status=0
  tools/install-dependencies --releases && build release programs || return
  for commit in $(cut -d ' ' -f 1 test/releases); do
    echo "release $commit"
    tools=$(test/build-release "$commit") && CORRAL_RELEASE_TOOLS=$tools \
      with_programs test/support/isolated --own-network --in-memory test/e2e/upgrade/release_upgrade.py || status=1
  done
  tools=$(test/build-release "$last_release") && CORRAL_OTHER_TOOLS=$tools run_ctest release -R '^e2e_(upgrades|snapshots)' || status=1
  CORRAL_RELEASE_TOOLS=$tools run_ctest release -R '^e2e_(revokes|checksums)$' || status=1
  # Release 0.1.0 keeps services in files, and knows no directory quotas.
  tools=$(test/build-release a9f3277) &&
    CORRAL_OLDER_TOOLS=$tools run_ctest release -R '^e2e_(service_upgrade|directory_quotas)$' || status=1
  return $status
}
# The testers under each kernel series of Debian's archives. The differential tester runs for CORRAL_COHERENCE_SECONDS.
suite_coherence() {
  build release programs differential && with_programs test/kernel/coherence.py "${CORRAL_COHERENCE_SECONDS:-120}" all
}
# Killed calls and retaken locks during stalls. ext4 tests the tester; two volumes then share CORRAL_LATE_SECONDS.
suite_late() {
  local run=(with_programs test/support/isolated --own-network --in-memory test/differential/late_effects.py)
  local seconds=$((${CORRAL_LATE_SECONDS:-3600} / 3))
  build release programs late-effects && "${run[@]}" ext4 --seconds 60 &&
    "${run[@]}" cluster --seconds $((2 * seconds)) && "${run[@]}" single --seconds "$seconds"
}
# The same on Linux 6.1, for CORRAL_LATE_GUEST_SECONDS on each volume.
suite_late-guest() {
  build release programs late-effects &&
    with_programs test/kernel/coherence.py "${CORRAL_LATE_GUEST_SECONDS:-360}" 6.1 --late-effects cluster,single
}
# Five nodes on one LUN: what the documentation promises, one loss after the other.
suite_story() { build_release && run_ctest release -j 1 -L story; }
# Five nodes on one LUN, of which something fails every few seconds, for CORRAL_KILL_SECONDS.
suite_killloop() { build_release && run_ctest release -j 1 -V -L killloop; }
# The kernel's own disks, in a guest.
suite_kernel() { build_release && run_ctest release -j 1 -L kernel; }
# Paths that fail and logical volumes that move, in guests.
suite_multipath() { tools/install-dependencies --multipath && build_release && run_ctest release -j 1 -L multipath; }
# Guests with audit, IMA, a scanner, strict overcommit and SELinux.
suite_hardened() { build release programs differential && run_ctest release -j 1 -L hardened; }
# What users install, in systems that hold nothing of this machine's.
suite_package() {
  local packages=build/package/tested
  # The packages of another commit have other names, and would stay.
  rm -rf "$packages" && tools/make-packages "$packages" && tools/make-pve-package build/proxmox-package &&
    test/package/roots.py "$packages"
}
# Units, PostgreSQL and Pacemaker, on hosts with a systemd of their own.
suite_systemd() {
  tools/install-dependencies --systemd && build release mkfs.corral mount.corral corral || return
  build release corral-csi fsck.corral || return
  local release script
  # Debian 13 has the systemd and util-linux of Proxmox VE 9.
  for release in $(printf '%s\n' "$(. /etc/os-release && echo "$VERSION_CODENAME")" trixie | uniq); do
    for script in boot callers units pacemaker; do
      CORRAL_SYSTEMD_RELEASE=$release with_programs python3 test/e2e/own_mounts.py "test/systemd/$script.py" || return
    done
    CORRAL_SYSTEMD_RELEASE=$release CORRAL_TOOLS=$PWD/build/release/tools PYTHONPATH=test/e2e:test/systemd \
      /usr/bin/python3 test/e2e/own_mounts.py /usr/bin/python3 test/deploy/kubernetes/under_systemd.py || return
  done
}
# A guest of libvirt on two hosts.
suite_guests() {
  tools/install-dependencies --guests && build release mkfs.corral mount.corral corral || return
  with_programs python3 test/e2e/own_mounts.py test/guests/guests.py
}
# Samba and NFS-Ganesha on three hosts, as the manual sets them up, with real clients.
suite_fileservers() {
  tools/install-dependencies --systemd && build release mkfs.corral mount.corral corral || return
  local script status=0
  for script in smb nfs; do
    with_programs python3 test/e2e/own_mounts.py "test/fileservers/$script.py" || status=1
  done
  return $status
}
# The CSI driver in a real Kubernetes of three nodes, installed from the shipped manifests and image.
suite_kubernetes() {
  tools/install-dependencies --kubernetes && test/deploy/kubernetes/programs && tools/make-image || return
  CORRAL_TOOLS=$PWD/build/image/tools test/deploy/kubernetes/run build/image/corral-csi.tar
}
# Programs that people run on filesystems.
suite_load() {
  build_release && python3 test/e2e/own_mounts.py test/load/run build/release/tools &&
    with_programs python3 test/e2e/own_mounts.py test/load/nodes.py &&
    with_programs python3 test/e2e/own_mounts.py test/load/beside_reader.py &&
    with_programs python3 test/e2e/own_mounts.py test/load/turns.py &&
    with_programs test/support/isolated --own-network --in-memory test/load/watching.py
}
# qcow2 images on three nodes, of which one is killed, for CORRAL_IMAGES_SECONDS.
suite_images() {
  build release programs &&
    with_programs python3 test/e2e/own_mounts.py test/load/images.py
}
# CORRAL_HANDOVERS upgrades and as many kills of one node, under a database, a guest and the differential tester.
suite_handover() {
  build_release && with_programs python3 test/e2e/own_mounts.py test/load/handovers.py
}
# PostgreSQL and a guest are restored from CORRAL_BACKUPS snapshots, during each of which a node is killed.
suite_backups() {
  tools/install-dependencies --databases && build release programs corral-csi &&
    with_programs test/support/isolated --own-network --in-memory test/load/backups.py &&
    with_programs test/support/isolated --own-network --in-memory test/load/claim_backups.py
}
# Three databases on a node that is fenced CORRAL_LOSSES times, and crashes as often.
suite_databases() {
  tools/install-dependencies --databases && build release programs &&
    with_programs test/support/isolated --own-network --in-memory test/load/databases.py
}
# The application of each profile, on nodes that are fenced CORRAL_LOSSES times, and crash as often.
suite_profiles() {
  tools/install-dependencies --systemd && tools/install-dependencies --databases && build release programs &&
    with_programs python3 test/e2e/own_mounts.py test/load/profiles.py
}
# Slow disks of several kinds, and each of three hosts as the lossy one, CORRAL_GRAY_ROUNDS times.
suite_gray() {
  build release programs && CORRAL_GRAY_ROUNDS=${CORRAL_GRAY_ROUNDS:-10} \
    with_programs test/support/isolated --own-network --in-memory test/e2e/failures/gray.py
}
# Private writers beside nodes that hang, die and reboot, in clusters of 3 and of CORRAL_BYSTANDERS nodes.
suite_bystanders() {
  build release programs && with_programs test/support/isolated --own-network --in-memory test/load/bystanders.py
}
suite_fuzz() {
  tools/install-dependencies --fuzz && build fuzz fuzz_targets && test/fuzz/run "${CORRAL_FUZZ_SECONDS:-5}"
}
build_for_tidy() { tools/install-dependencies --tidy && build release corral_commit; }
# Lines from before the linters' baseline get no lint pass (test/lint/changes.py).
suite_tidy() { build_for_tidy && test/lint/tidy changed; }
# The last release has passed clang-tidy, so only later lines are new.
suite_tidy-changed() {
  build_for_tidy && CORRAL_SINCE=${CORRAL_SINCE:-$last_release} stoppable test/lint/tidy changed
}
suite_python() { test/lint/python; }
suite_perl() { perlcritic --quiet --profile deploy/proxmox/perlcriticrc deploy/proxmox test/deploy/proxmox; }
# Membership as spin tries it out: every order of steps. CORRAL_MODEL=all: for longer.
suite_model() { unless_unchanged docs/model "$(spin -V) ${CORRAL_MODEL:-}" docs/model/run; }
# Bugs on purpose, each of which the simulator must find.
suite_planted() {
  cmake --preset release -B build/planted -DCORRAL_PLANT_BUGS=ON >/dev/null || return 1
  cmake --build build/planted -j "$jobs" --target corral-sim | tail -n 20 || return 1
  build/planted/test/corral-sim --planted --seeds 1..60 --jobs "$jobs"
}
suite_docs() {
  local page bad=0
  for page in docs/man/*.[1-8]; do mandoc -T lint -W warning "$page" || bad=1; done
  if grep -nE "^\.Dl (.*['\"]|.{67})" docs/man/*.[1-8]; then
    echo 'these examples cannot be pasted: write quotes as \(aq and \(dq, and put a long line into .Bd -literal'
    bad=1
  fi
  test/lint/documented_metrics.py || bad=1
  test/lint/documented_messages.py || bad=1
  test/lint/documented_links.py || bad=1
  test/bench/headlines --check || bad=1
  test/planted/plant "$work/planted" >/dev/null || bad=1
  return $bad
}

# The page's libraries. Where they cannot be had that is no fault of Corral's, unless its own lists of them disagree: the
# summary tells of it.
install_page_libraries() {
  local said status=0
  said=$(cd deploy/cockpit && timeout 300 npm ci 2>&1) || status=$?
  [ "$status" -ne 0 ] || return 0
  echo "$said"
  if grep -q 'code EUSAGE' <<<"$said"; then return 1; fi
  echo "SKIPPED: npm cannot install what deploy/cockpit/package-lock.json names"
  return "$SKIPPED"
}
# The page for Cockpit: types, its logic on made-up answers, and whether it can be built.
suite_page() { tools/install-dependencies --page && unless_unchanged deploy/cockpit "$(node --version)" check_page; }
check_page() {
  install_page_libraries || return
  (cd deploy/cockpit && npm run --silent check && npm test --silent && npm run --silent build)
}
# The page in a browser, before three nodes.
suite_cockpit() {
  tools/install-dependencies --browser && check_page && build release programs || return
  deploy/cockpit/test/browser/run build/release/tools
}
