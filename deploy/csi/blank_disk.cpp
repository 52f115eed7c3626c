#include "deploy/csi/blank_disk.h"

#include <algorithm>
#include <cstring>

#include <fcntl.h>
#include <sys/file.h>

#include "base/async/event_loop.h"
#include "base/memory/aligned_buffer.h"
#include "deploy/csi/status.h"
#include "dlm/cluster/access/volume_gate.h"
#include "journal/offline/volume_reader.h"

namespace corral::csi {

namespace {

constexpr std::uint64_t kScanChunkBytes = 4 << 20;
constexpr std::uint64_t kScanReportBytes = std::uint64_t{64} << 30;

/// A signature check would miss raw data, such as a database's or that of plain dm-crypt.
Result<> check_zeros(EventLoop& loop, Device& device, const Logger& log) {
  const std::uint64_t size = device.geometry().size_bytes;
  AlignedBuffer buffer(kScanChunkBytes);
  const AlignedBuffer zeros(kScanChunkBytes);
  for (std::uint64_t at = 0; at < size; at += kScanChunkBytes) {
    if (at % kScanReportBytes == 0) log.info("checking that the disk is blank: {} of {} MiB", at >> 20, size >> 20);
    const std::span<std::byte> chunk = buffer.span().first(std::min(kScanChunkBytes, size - at));
    TRY_VOID(loop.run_until_done(device.read(at, chunk)));
    if (std::memcmp(chunk.data(), zeros.data(), chunk.size()) == 0) continue;
    const auto first = std::ranges::find_if(chunk, [](std::byte byte) { return byte != std::byte{0}; });
    return refuse(Status::failed_precondition,
                  "{} is not blank (byte {} is not zero), so it is not formatted; if its contents are not needed, run "
                  "mkfs.corral yourself",
                  device.name(), at + (first - chunk.begin()));
  }
  return {};
}

Result<bool> needs_format(const std::string& name, const Logger& log) {
  EventLoop loop;
  TRY(const cluster::OpenedVolume opened,
      loop.run_until_done(cluster::open_volume(loop, name, cluster::Purpose::look)));
  const bool has_volume = loop.run_until_done(VolumeReader::open(*opened.device)).has_value();
  const Result<> blank = has_volume ? Result<>() : check_zeros(loop, *opened.device, log);
  loop.run_until_done(opened.device->close());
  TRY_VOID(blank);
  return !has_volume;
}

}  // namespace

Result<bool> holds_volume(const std::string& device) {
  EventLoop loop;
  TRY(const cluster::OpenedVolume opened,
      loop.run_until_done(cluster::open_volume(loop, device, cluster::Purpose::look)));
  AlignedBuffer start(4096);
  const Result<> readable = loop.run_until_done(opened.device->read(0, start.span()));
  const bool has_volume = readable && loop.run_until_done(VolumeReader::open(*opened.device)).has_value();
  loop.run_until_done(opened.device->close());
  TRY_VOID(readable);
  return has_volume;
}

Result<> format_if_blank(const Host& host, const VolumeSettings& volume, const Logger& log) {
  const std::string lock_path = host.path("volumes/" + volume.name + ".format");
  const FileDescriptor lock(open(lock_path.c_str(), O_RDWR | O_CREAT | O_CLOEXEC, 0600));
  if (!lock || flock(lock.get(), LOCK_EX) != 0) return fail_errno("locking {}", lock_path);
  TRY(const bool needed, needs_format(volume.device, log));
  if (!needed) return {};
  // mkfs.corral outlives the pod, because half a volume is not blank. Without -O it refuses a filesystem that somebody
  // has made during the scan.
  TRY_VOID(host.run({.words = {host.program("mkfs.corral"), "-q", "-K", "-j", "3", "--for", "files", "-t",
                               "kubernetes:" + volume.name, volume.device},
                     .outlives_pod = true,
                     .inherited = lock.get()}));
  log.info("formatted {}", volume.device);
  return {};
}

}  // namespace corral::csi
