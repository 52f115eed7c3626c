/// The lasting way to one logical unit behind iSCSI: one I_T nexus, over one connection after another.
///
/// When a connection breaks (closed, reset, a command not answered in time) a new one takes its place, with the same
/// initiator name and initiator session id, and the commands that had no answer are sent again. That loses no write and
/// lets none take effect behind a later one, because
///
///   - the caller has not been told yet that the command is done. By the Device contract nothing that must come after
///     it can have been sent by this node, and no other node can have been handed the lock that covers it: between the
///     first execution and the second there is nothing that could be undone. Commands in flight together may land in
///     any order anyway, and a write executed twice leaves the same bytes as one executed once.
///   - what the old connection had in flight cannot land after the repetition: a login with the same initiator name and
///     session id makes the target end the old session and its commands before the login is answered (session
///     reinstatement, RFC 7143 6.3.5). Nothing is sent again before that. (tgt leaves a system call that has already
///     begun to end by itself.)
///   - a node that has been fenced meanwhile is refused by the disk itself, the repetition too (EBADE).
///   - acknowledged writes are never sent again: other nodes may have written there since. Where the disk may have lost
///     them, because it lost power, every flush fails from then on: see WriteCacheState.
///   - changes of reservations are not repeated here at all (execute()). What this nexus had registered it has again
///     before anything is sent again, unless the key was removed meanwhile: see restore_registration().
///   - the disk that answers is the same one: its size and names (VPD page 83h) must be as before, or nothing
///     more is sent to it.
///
/// A new connection starts slowly: one command, then two more with each answer. Where no connection lasts long, some
/// commands succeed on each, however many wait.
///
/// A failed operation has been given up: a write may have been executed, or may still be while the old session lives.
/// Time for recovery is limited: IscsiName::recovery after the connection broke, or after the command was first sent,
/// operations end with an error (EIO for the device's refusal, ENODEV for good where another disk is found, else
/// ETIMEDOUT).
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/async/event_loop.h"
#include "base/async/helper_threads.h"
#include "base/async/sync.h"
#include "base/disk/device.h"
#include "base/disk/iscsi/iscsi_connection.h"
#include "base/disk/iscsi/iscsi_name.h"
#include "base/disk/scsi/scsi.h"
#include "base/disk/write_cache_state.h"
#include "base/result.h"

namespace corral {

class IscsiSession final : public scsi::Transport {
 public:
  /// Connects, or says at once why not: see IscsiConnection::connect(); ENXIO: the target has no such LUN, ENOTBLK: it
  /// is no disk.
  /// `writes` false: nothing is going to be written, and nothing is changed on the disk. `nexus`, unless it is 0, is
  /// the nexus() of a session that this one reinstates.
  static Task<Result<std::unique_ptr<IscsiSession>>> open(EventLoop& loop, IscsiName name, std::string shown_name,
                                                          bool writes, std::uint64_t nexus = 0);
  std::uint64_t nexus() const { return std::uint64_t{identity_.session_qualifier} << 32 | identity_.session_random; }
  /// close() first.
  ~IscsiSession() override;

  const std::string& name() const override { return shown_name_; }
  const scsi::Capacity& capacity() const { return *capacity_; }

  /// Sends until it is answered with something else than a passing obstacle (unit attention, busy, aborted). For
  /// commands that may be executed more than once. An optional command gives up soon (scsi/optional_commands.h).
  Task<Result<scsi::Outcome>> perform(scsi::Command command, IscsiData data);
  /// perform(), and what came.
  Task<Result<std::vector<std::byte>>> query(scsi::Command command);

  /// Once; see scsi::Transport. ECONNABORTED where the connection broke meanwhile.
  Task<Result<scsi::Outcome>> execute(scsi::Command command, std::span<std::byte> data) override;
  Task<Result<>> reset_logical_unit() override;

  WriteCacheState& write_cache() { return write_cache_; }

  void outlast_outages(Duration time);
  /// Falls when the target replies TASK SET FULL or BUSY, and rises by one each second.
  std::uint32_t queue_depth() const;

  /// Connections made so far, the first included.
  std::uint64_t connections() const { return connections_; }
  /// It stays true after another nexus has removed the key.
  bool has_registered() const { return own_key_.value != 0; }
  /// Rises whenever the logical unit's mode pages may have changed: with each connection and unit attention.
  std::uint64_t changes() const { return connections_ + attentions_; }
  /// Optional. It is told of each reply with sense data, also of those that the session deals with itself.
  std::function<void(const scsi::Command&, const scsi::Outcome&)> on_sense;
  /// It gets a message when a command or a login has been retried for seconds. The default prints it on stderr.
  std::function<void(const std::string&)> on_delay;
  /// Logs out. No coroutine may be waiting for a command.
  Task<void> close();

 private:
  IscsiSession(EventLoop& loop, IscsiName name, std::string shown_name, bool writes);
  Task<Result<>> connect();
  Task<Result<std::string>> resolve_portal();
  Task<Result<>> examine(IscsiConnection& connection);
  Task<Result<>> await_ready(IscsiConnection& connection, bool& power_on);
  Task<Result<std::vector<std::byte>>> read_unit_names(IscsiConnection& connection);
  Task<Result<>> identify(IscsiConnection& connection);
  Task<void> look_for_power_loss(IscsiConnection& connection, bool power_on);
  Task<Result<>> restore_own_registration(IscsiConnection& connection);
  Task<void> make_power_witness(IscsiConnection& connection);
  Task<Result<std::vector<std::byte>>> query_on(IscsiConnection& connection, scsi::Command command);
  Task<Result<RegisteredKeys>> read_keys_on(IscsiConnection& connection);
  Task<void> keep_connected();
  Task<void> watch_address();
  Task<Result<IscsiConnection*>> connected();
  Task<Result<IscsiConnection::Answer>> send(scsi::Command command, IscsiData data);
  Task<Result<scsi::Capacity>> read_capacity_on(IscsiConnection& connection);
  bool meet_obstacle(const scsi::Command& command, const scsi::Outcome& outcome);
  Task<void> note_change(scsi::Command command, ReservationKey new_key, bool persists);
  void report_delay(Time began, std::string_view what, const std::string& reason);
  std::unexpected<Error> closed() const;

  EventLoop& loop_;
  Executor& executor_;
  IscsiName target_;
  const std::string shown_name_;
  const bool writes_;
  IscsiIdentity identity_;
  HelperThreads helper_;                         ///< for looking up names
  std::unique_ptr<IscsiConnection> connection_;  ///< null while there is none
  std::shared_ptr<Semaphore> starts_;            ///< commands that connection_ may take now; each waiter keeps it
  std::uint64_t connections_ = 0;
  std::uint64_t attentions_ = 0;
  std::optional<scsi::Capacity> capacity_;
  std::vector<std::byte> unit_names_;
  WriteCacheState write_cache_;
  PowerWitness witness_;
  ReservationKey own_key_{};  ///< that this nexus has registered last; 0: none
  bool own_key_persists_ = false;
  std::uint32_t lowered_depth_ = DeviceGeometry().queue_depth;
  Time lowered_at_{};
  Gate sent_{executor_};  ///< counts the commands that the target has
  Time down_since_{};
  Time next_report_{};
  Error last_error_{EIO};
  bool extends_recovery_ = false;  ///< the URL leaves that time to outlast_outages()
  bool power_on_seen_ = false;     ///< by a command of the connection that has just broken
  bool wrong_disk_ = false;
  bool closing_ = false;
  Signal changed_;  ///< connection_, closing_ or wrong_disk_ changed
  std::optional<Scope> keeper_;
};

}  // namespace corral
