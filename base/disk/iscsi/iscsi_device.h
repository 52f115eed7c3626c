/// A LUN behind iSCSI, through an initiator of our own (no kernel initiator): one I_T nexus for the life of the object.
/// How lost connections are met, and why that loses and repeats nothing: iscsi_session.h.
#pragma once

#include <memory>
#include <string>
#include <vector>

#include "base/async/event_loop.h"
#include "base/async/sync.h"
#include "base/disk/iscsi/iscsi_session.h"
#include "base/disk/scsi/scsi_reservations.h"
#include "base/disk/storage_device.h"
#include "base/file_descriptor.h"

namespace corral {

class IscsiDevice final : public StorageDevice {
 public:
  /// `name` is as in iscsi_name.h. EINVAL where it is wrong; EBUSY where another program in this network namespace uses
  /// the LUN (exclusive use; other hosts do not see it); else what connecting fails with.
  static Task<Result<std::unique_ptr<IscsiDevice>>> open(EventLoop& loop, std::string name,
                                                         StorageOptions options = {});
  /// close() first, where the target is to see an orderly end.
  ~IscsiDevice() override;

  const std::string& name() const override { return name_; }
  const DeviceGeometry& geometry() const override { return geometry_; }
  Reservations* reservations() override { return &reservations_; }

  using Device::read;
  using Device::write;
  Task<Result<>> read(std::uint64_t offset_bytes, std::span<const ReadSpan> spans) override;
  Task<Result<>> write(std::uint64_t offset_bytes, std::span<const WriteSpan> spans, WriteMode mode) override;
  Task<Result<>> flush() override;
  Task<Result<>> discard(std::uint64_t offset_bytes, std::uint64_t length_bytes) override;
  Task<Result<>> write_zeros(std::uint64_t offset_bytes, std::uint64_t length_bytes) override;
  Task<Result<>> refresh_size() override;
  DeviceInheritance inheritance() const override { return {.nexus = session_->nexus()}; }
  void outlast_outages(Duration time) override { session_->outlast_outages(time); }
  Task<void> close() override;

  /// tgt keeps a registration for each earlier session of this nexus. This removes those of `own_key`, under which the
  /// nexus is registered. It does nothing on other targets.
  Task<Result<>> remove_stale_registrations(ReservationKey own_key);

  /// For commands that a Device does not have.
  IscsiSession& session() { return *session_; }

 private:
  enum class DiscardWay { none, unmap, write_same };
  IscsiDevice(EventLoop& loop, std::string name, FileDescriptor claim, std::unique_ptr<IscsiSession> session,
              StorageOptions options);
  Task<Result<>> learn();
  Task<void> learn_zeroing(const scsi::BlockLimits& limits, bool write_same_unmaps);
  Task<bool> learn_caching();
  bool may_have_gained_cache() const;
  Task<void> look_for_cache();
  template <class Span>
  Task<Result<>> transfer(bool writing, bool force_unit_access, std::uint64_t offset_bytes,
                          std::span<const Span> spans);
  Task<Result<>> send(scsi::Command command, IscsiData data, std::uint64_t offset_bytes);
  Task<void> send_part(scsi::Command command, IscsiData data, std::uint64_t offset_bytes, Result<>& result);
  Task<Result<>> synchronize();
  std::unexpected<Error> closed() const;

  Executor& executor_;
  std::string name_;
  FileDescriptor claim_;
  std::unique_ptr<IscsiSession> session_;
  ScsiReservations reservations_;
  DeviceGeometry geometry_;
  bool caching_known_ = false;      ///< or will never be told
  std::uint64_t changes_seen_ = 0;  ///< IscsiSession::changes() before the disk last said that it has no write cache
  Time cache_asked_{};
  bool cache_reported_ = false;  ///< the disk has said that it has one; otherwise that is only assumed
  bool force_unit_access_ = false;
  DiscardWay discard_way_ = DiscardWay::none;
  std::uint32_t most_transfer_bytes_ = 0;
  std::uint32_t most_discard_blocks_ = 0;
  std::uint32_t most_zeroed_blocks_ = 0;  ///< by one WRITE SAME; 0: the target has none
  bool zeroing_unmaps_ = false;
  bool is_tgt_ = false;
  Semaphore free_;
  Gate gate_;
};

}  // namespace corral
