/// A FUSE filesystem with one file, which backs the loop device of sync_device.h. Reads return what a stand-in device
/// contains (loop_device.h). Writes store nothing, and their owner decides when they end.
///
/// It handles one request at a time, on the event loop. The kernel copies that request into shared memory, so a
/// process that continues the mount can reply to it, wherever its predecessor has stopped.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <span>
#include <string>

#include <sys/types.h>

#include "base/async/event_loop.h"
#include "base/file_descriptor.h"
#include "base/memory/shared_memory.h"
#include "fs/fuse/kernel/protocol.h"
#include "fs/mount/host/loop_device.h"

namespace corral {

class StandInFile {
 public:
  static constexpr std::size_t kRequestWords = FUSE_MIN_READ_BUFFER / sizeof(std::uint64_t);

  /// `connection` is an open /dev/fuse. `request` has kRequestWords, and outlives this object.
  StandInFile(EventLoop& loop, FileDescriptor connection, std::span<std::uint64_t> request, VolumeIdentity volume);

  /// Mounts the filesystem nowhere, and returns the root. Requests can be read from then on.
  Result<FileDescriptor> mount() const;
  int connection() const { return connection_.get(); }

  /// Serves requests until the connection ends. With `resumes`, it begins with the predecessor's last request.
  Task<void> serve(bool resumes);
  /// Returns the errno value for a write of these bytes.
  std::function<Task<int>(std::uint64_t offset, std::uint32_t size)> write;

 private:
  const fuse_in_header& header() const { return *reinterpret_cast<const fuse_in_header*>(request_.data()); }
  std::span<const std::byte> arguments() const { return std::as_bytes(request_).subspan(sizeof(fuse_in_header)); }
  template <class T>
  const T& fixed() const {
    return *reinterpret_cast<const T*>(arguments().data());
  }
  Task<bool> receive();
  Task<void> handle();
  void initialize();
  void read();
  void reply(int error, std::span<const std::byte> bytes = {}) const;
  template <class T>
  void reply_with(const T& structure) const {
    reply(0, std::as_bytes(std::span(&structure, 1)));
  }

  EventLoop& loop_;
  FileDescriptor connection_;
  std::span<std::uint64_t> request_;
  VolumeIdentity volume_;
};

}  // namespace corral
