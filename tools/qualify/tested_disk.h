/// The disk under test, with each of its paths, and a log of the sense data that it has returned.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include <nlohmann/json.hpp>

#include "base/async/event_loop.h"
#include "base/disk/reservation.h"
#include "base/disk/scsi/scsi.h"
#include "dlm/cluster/access/volume_gate.h"

namespace corral::qualify {

/// Counts each kind of reply that is not a plain GOOD.
class SenseLog {
 public:
  struct Reply {
    std::string command;
    scsi::Outcome outcome;
    std::uint64_t count = 0;
  };
  void add(const scsi::Command& command, const scsi::Outcome& outcome);
  const std::map<std::string, Reply>& replies() const { return replies_; }
  nlohmann::json to_json() const;

 private:
  std::map<std::string, Reply> replies_;
};

/// One I_T nexus. All paths of native NVMe multipath count as one, because the kernel hides them.
struct Path {
  std::string name;
  std::unique_ptr<StorageDevice> owned;  ///< null if the path is the whole device
  Device* device = nullptr;
  std::unique_ptr<scsi::Transport> scsi{};  ///< null for other kinds of disk
  std::unique_ptr<Reservations> scsi_reservations{};

  /// Null if the disk has none.
  Reservations* reservations() const { return scsi_reservations ? scsi_reservations.get() : device->reservations(); }
};

class TestedDisk {
 public:
  TestedDisk(EventLoop& loop, std::string name) : loop_(loop), name_(std::move(name)) {}

  /// With Purpose::look nothing is written. Call close() afterwards, also if it fails.
  Task<Result<>> open(cluster::Purpose purpose);
  Task<void> close();
  /// After a fence an iscsi:// device needs a new session, as a node does.
  Task<Result<>> reconnect();
  /// Opens one more I_T nexus, which the caller closes. Only iscsi:// devices can.
  Task<Result<Path>> open_nexus();

  EventLoop& loop() { return loop_; }
  Executor& executor() { return loop_.executor(); }
  const std::string& name() const { return name_; }
  bool is_iscsi() const;
  bool is_open() const { return device_ != nullptr; }
  Device& device() { return *device_; }
  std::vector<Path>& paths() { return paths_; }
  /// The paths that could not be opened, each with the reason.
  const std::vector<std::string>& failed_paths() const { return failed_paths_; }
  /// The kernel's name, such as "sda" or "dm-0". It is empty for other devices.
  const std::string& kernel_name() const { return kernel_name_; }
  const SenseLog& sense() const { return sense_; }

 private:
  Path path_over(std::string name, StorageDevice& device);
  Task<Result<Path>> open_path(std::string name, cluster::Purpose purpose);

  EventLoop& loop_;
  std::string name_;
  std::string kernel_name_;
  SenseLog sense_;
  std::unique_ptr<StorageDevice> device_;
  std::vector<Path> paths_;
  std::vector<std::string> failed_paths_;
};

/// The device's name without the CHAP user and the path of the secret.
std::string public_name(const std::string& device);

struct Extent {
  std::uint64_t offset_bytes = 0;
  std::uint64_t length_bytes = 0;

  /// The part with that index, if the extent is cut into parts of that size.
  Extent part(std::uint64_t index, std::uint64_t bytes) const { return {offset_bytes + index * bytes, bytes}; }
};

/// A pattern is the pseudo-random bytes of a seed. The seed 0 stands for zeros.
Task<Result<>> write_pattern(Device& device, Extent extent, std::uint64_t seed, WriteMode mode);
Task<Result<bool>> has_pattern(Device& device, Extent extent, std::uint64_t seed);

}  // namespace corral::qualify
