// mkfs.corral: makes a volume.
#include <cstdio>
#include <memory>

#include <fmt/format.h>
#include <fmt/ranges.h>
#include <unistd.h>

#include "base/async/event_loop.h"
#include "base/clock.h"
#include "base/disk/open_device.h"
#include "dlm/cluster/access/volume_gate.h"
#include "tools/input/standard_output.h"
#include "tools/mkfs/cli/command_line.h"
#include "tools/mkfs/cli/signatures.h"
#include "tools/mkfs/cli/terminal.h"
#include "tools/mkfs/placement.h"
#include "tools/mkfs/volume_image.h"
#include "tools/mkfs/write_volume.h"

using namespace corral;
using namespace corral::mkfs;

namespace {

DeviceGeometry geometry_for(const CommandLine& command, const Device& device) {
  DeviceGeometry geometry = device.geometry();
  if (!command.test_topology) return geometry;
  DeviceGeometry test = *command.test_topology;
  test.size_bytes = geometry.size_bytes;
  return test;
}

/// Refuses, asks or erases, as the user wants it, where the device has contents that may still be needed.
Result<> clear_old_contents(const CommandLine& command, EventLoop& loop, const cluster::OpenedVolume& volume) {
  Device& device = *volume.device;
  TRY(Signatures signatures, loop.run_until_done(Signatures::find(device)));
  const std::vector<std::string>& found = signatures.found();
  if (found.empty()) return {};
  const std::string contents = fmt::format("{}", fmt::join(found, " and "));
  if (!command.override_contents) {
    if (isatty(STDIN_FILENO) == 0 || isatty(STDOUT_FILENO) == 0)
      return fail(EEXIST, "{} contains {}; -O overwrites it", command.device, contents);
    if (!confirm_overwrite(command.device, contents)) return fail(ECANCELED, "nothing was changed");
    TRY_VOID(loop.run_until_done(cluster::check_still_unused(loop, volume)));
  }
  return loop.run_until_done(signatures.wipe(device));
}

void warn_of_small_blocks(const CommandLine& command, const DeviceGeometry& geometry) {
  if (!block_device_number(command.device) || command.format.block_size >= geometry.physical_sector_bytes) return;
  fmt::print(stderr,
             "mkfs.corral: warning: blocks of {} bytes are smaller than the device's physical sectors of {} bytes, "
             "which makes writing slow\n",
             command.format.block_size, geometry.physical_sector_bytes);
}

Result<> make_volume(const CommandLine& command) {
  EventLoop loop;
  TRY(const cluster::OpenedVolume opened,
      loop.run_until_done(cluster::open_volume(loop, command.device, cluster::Purpose::format)));
  const auto& device = opened.device;
  const DeviceGeometry geometry = geometry_for(command, *device);
  FormatOptions format = command.format;
  if (command.chooses_journals) format.journals = usual_journal_count(format, geometry);
  auto image = VolumeImage::plan(format, geometry);
  if (!image) return std::unexpected(image.error().within(command.device));
  if (!command.quiet) warn_of_small_blocks(command, geometry);
  TRY_VOID(clear_old_contents(command, loop, opened));
  if (command.debug) fmt::print("{}", layout_details(*image));

  ProgressLine progress(!command.quiet && isatty(STDOUT_FILENO) != 0);
  WriteOptions write{.discard = command.discard,
                     .progress = [&](WritePhase phase, std::uint64_t done, std::uint64_t total) {
                       progress.update(phase, done, total);
                     }};
  auto written = loop.run_until_done(write_volume(loop.executor(), *device, *image, std::move(write)));
  progress.end();
  loop.run_until_done(device->close());
  if (!written) return written;
  if (!command.quiet) fmt::print("{}", summary(command.device, device->geometry(), *image));
  if (const std::string& options = command.format.cluster.settings.mount_options; !command.quiet && !options.empty())
    fmt::print("Every node mounts with {}.\n", options);
  return {};
}

}  // namespace

int main(int argc, char** argv) {
  auto parsed = parse_command_line(argc, argv, SystemClock().wall());
  if (const auto* code = std::get_if<ExitCode>(&parsed)) return *code;
  return run_tool("mkfs.corral", 1, [&parsed] {
    const Result<> made = make_volume(std::get<CommandLine>(parsed));
    if (!made) fmt::print(stderr, "mkfs.corral: {}\n", made.error().describe());
    return made ? 0 : 1;
  });
}
