#include "base/disk/scsi/identity_guard.h"

#include <algorithm>
#include <array>
#include <limits>
#include <utility>

#include <fcntl.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>

#include "base/disk/dm/underlying_disks.h"
#include "base/disk/multipath/kernel_paths.h"
#include "base/disk/scsi/optional_commands.h"
#include "base/disk/scsi/sg_transport.h"
#include "base/first_line.h"

namespace corral {

namespace {
/// A disk that cannot be identified for this long fails the operation.
constexpr Duration kLongestIdentification = std::chrono::seconds(60);
constexpr Duration kBetweenInquiries = std::chrono::milliseconds(100);

/// Empty if no path is a SCSI device.
std::string read_error_counts(const std::string& disk) {
  std::vector<FoundPath> paths = find_paths_of("/sys/block/" + disk);
  if (paths.empty()) paths.push_back({.name = disk, .state = {}, .online = true});
  std::string counts;
  for (const FoundPath& path : paths)
    if (const std::string count = first_line("/sys/block/" + path.name + "/device/ioerr_cnt"); !count.empty())
      counts += fmt::format("{} {} ", path.name, count);
  return counts;
}

/// A mapped device has a setting of its own, which is fixed when its table is loaded. A partition has none.
bool passes_flushes(dev_t device, const std::string& disk) {
  const std::string own = fmt::format("/sys/dev/block/{}:{}", major(device), minor(device));
  return first_line(own + "/queue/write_cache") != "write through" &&
         first_line("/sys/block/" + disk + "/queue/write_cache") != "write through";
}

/// Empty if the logical unit says that it has no device identification page. Fails with EOPNOTSUPP if it refuses the
/// page without a reason.
Task<Result<std::vector<std::byte>>> inquire_designators(scsi::Transport& disk) {
  for (std::vector<std::byte> page(scsi::kIdentificationBytes);;) {
    const scsi::Command command =
        scsi::inquiry_page(scsi::kIdentificationPage, static_cast<std::uint16_t>(page.size()));
    CO_TRY(const scsi::Outcome outcome, co_await scsi::execute_until_explained(disk, command, page));
    if (outcome.status != scsi::Status::good) {
      if (scsi::error_code(outcome) == EOPNOTSUPP) co_return std::vector<std::byte>{};
      co_return fail_device(scsi::final_error_code(command, outcome), "{}: INQUIRY: {}", disk.name(),
                            scsi::describe(outcome));
    }
    const auto received = std::span(page).first(outcome.transferred_bytes);
    CO_TRY(const std::size_t needed, scsi::identification_bytes(received));
    // While no LUN is mapped, LIO replies with a nonzero peripheral qualifier and the designators of a placeholder.
    if ((received.front() >> 5) != std::byte{0})
      co_return fail_device(ENXIO, "{}: the target has no such LUN", disk.name());
    if (needed <= page.size() || needed > std::numeric_limits<std::uint16_t>::max())
      co_return scsi::decode_unit_names(received);
    page.resize(needed);
  }
}
}  // namespace

std::vector<WatchedDisk> scsi_disks_under(EventLoop& loop, const std::string& device) {
  std::vector<WatchedDisk> watched;
  struct stat status{};
  if (stat(device.c_str(), &status) != 0) return watched;
  for (const UnderlyingDisk& disk : disks_under(device)) {
    if (read_error_counts(disk.name).empty()) continue;
    const std::string node = "/dev/" + disk.name;
    FileDescriptor opened(open(node.c_str(), O_RDONLY | O_CLOEXEC));
    if (!opened) continue;
    // A multipath device passes SG_IO on to its current path (multipath_prepare_ioctl() in drivers/md/dm-mpath.c).
    watched.push_back(
        {.transport = std::make_unique<SgTransport>(loop, std::move(opened), node),
         .error_counts = [name = disk.name] { return read_error_counts(name); },
         .kernel_flushes = [top = status.st_rdev, name = disk.name] { return passes_flushes(top, name); }});
  }
  return watched;
}

Task<Result<std::vector<std::byte>>> IdentityGuard::identify(scsi::Transport& disk) {
  const Time limit = executor_.now() + kLongestIdentification;
  for (;;) {
    Result<std::vector<std::byte>> designators = co_await inquire_designators(disk);
    // The counters also change when a path fails, and the next path will reply.
    if (designators || executor_.now() >= limit) co_return designators;
    co_await executor_.sleep_for(kBetweenInquiries);
  }
}

/// Repeats the command after a path failure, a unit attention, or a reply that says to come back later.
Task<Result<scsi::Outcome>> IdentityGuard::execute(scsi::Transport& disk, scsi::Command command,
                                                   std::span<std::byte> data) {
  const Time limit = executor_.now() + kLongestIdentification;
  for (;;) {
    Result<scsi::Outcome> outcome = co_await disk.execute(command, data);
    const bool attention = outcome && outcome->sense.key == scsi::kUnitAttention;
    const bool passing =
        outcome ? attention || outcome->sense.key == scsi::kNotReady || outcome->sense.key == scsi::kAbortedCommand ||
                      outcome->status == scsi::Status::task_aborted || scsi::error_code(*outcome) == EBUSY
                : outcome.error().code() != EPERM;
    if (!passing || executor_.now() >= limit) co_return outcome;
    if (!attention) co_await executor_.sleep_for(kBetweenInquiries);
  }
}

/// A refused MODE SENSE changes the error counters, so the next check asks again. Some disks refuse it until the node
/// is registered. A disk that has had a cache, or fails to say, is flushed from then on.
Task<Result<>> IdentityGuard::look_for_cache(Known& known) {
  if (known.needs_flushes || !known.has_caching_page || !known.disk.kernel_flushes || known.disk.kernel_flushes())
    co_return Result<>{};
  std::array<std::byte, scsi::kModeSenseBytes> page{};
  CO_TRY(const scsi::Outcome outcome, co_await execute(*known.disk.transport, scsi::mode_sense_caching(), page));
  if (outcome.status == scsi::Status::good) {
    const auto caching = scsi::decode_caching(std::span(page).first(outcome.transferred_bytes));
    known.needs_flushes = caching && caching->write_cache;
  } else if (scsi::error_code(outcome) == EOPNOTSUPP) {
    known.has_caching_page = false;
  } else if (outcome.status != scsi::Status::reservation_conflict) {
    known.needs_flushes = true;
  }
  co_return Result<>{};
}

Task<Result<>> IdentityGuard::flush_unknown_caches() {
  for (Known& known : disks_) {
    if (!known.needs_flushes) continue;
    scsi::Transport& disk = *known.disk.transport;
    CO_TRY(const scsi::Outcome outcome, co_await execute(disk, scsi::synchronize_cache(), {}));
    if (outcome.status == scsi::Status::good) continue;
    // Without the command there is no cache, as for sd_sync_cache() in drivers/scsi/sd.c.
    if (scsi::error_code(outcome) != EOPNOTSUPP)
      co_return fail_device(scsi::error_code(outcome), "{}: SYNCHRONIZE CACHE: {}", disk.name(),
                            scsi::describe(outcome));
    known.needs_flushes = known.has_caching_page = false;
  }
  co_return Result<>{};
}

Task<Result<>> IdentityGuard::watch(std::vector<WatchedDisk> disks) {
  for (WatchedDisk& disk : disks) {
    std::string counts = disk.error_counts();
    Result<std::vector<std::byte>> found = co_await inquire_designators(*disk.transport);
    // Only now does an unexplained refusal mean that the page is missing. Later it is a fault that should pass.
    if (!found && found.error().code() == EOPNOTSUPP) found.emplace();
    if (!found) found = co_await identify(*disk.transport);
    CO_TRY(std::vector<std::byte> designators, std::move(found));
    if (designators.empty() && !disk.kernel_flushes) continue;
    disks_.push_back(
        {.disk = std::move(disk), .designators = std::move(designators), .error_counts = std::move(counts)});
    CO_TRY_VOID(co_await look_for_cache(disks_.back()));
  }
  co_return Result<>{};
}

Task<Result<>> IdentityGuard::check() {
  for (Known& known : disks_) {
    if (known.disk.error_counts() == known.error_counts) continue;
    const Mutex::Guard turn = co_await asking_.lock();
    std::string counts = known.disk.error_counts();
    if (replaced_ || counts == known.error_counts) continue;
    CO_TRY_VOID(co_await look_for_cache(known));
    // A disk without designators would refuse the INQUIRY, which changes the counters again.
    std::vector<std::byte> designators;
    if (!known.designators.empty()) {
      CO_TRY(designators, co_await identify(*known.disk.transport));
    }
    if (designators == known.designators)
      known.error_counts = std::move(counts);
    else
      replaced_ = fail_device(ESTALE,
                              "{}: the storage has put another LUN in the place of {}; map the volume's LUN to that "
                              "number again",
                              name(), known.disk.transport->name())
                      .error();
  }
  co_return co_await verdict();
}

/// The operation starts when it is awaited.
Task<Result<>> IdentityGuard::checked(Task<Result<>> operation) {
  CO_TRY_VOID(co_await check());
  CO_TRY_VOID(co_await operation);
  CO_TRY_VOID(co_await check());
  if (std::ranges::none_of(disks_, &Known::needs_flushes)) co_return Result<>{};
  CO_TRY_VOID(co_await flush_unknown_caches());
  co_return co_await check();
}

Task<Result<>> IdentityGuard::verdict() const {
  co_return replaced_ ? Result<>(std::unexpected(*replaced_)) : Result<>{};
}

Task<Result<>> IdentityGuard::read(std::uint64_t offset_bytes, std::span<const ReadSpan> spans) {
  return replaced_ ? verdict() : device_.read(offset_bytes, spans);
}

Task<Result<>> IdentityGuard::write(std::uint64_t offset_bytes, std::span<const WriteSpan> spans, WriteMode mode) {
  if (mode == WriteMode::write_through && !disks_.empty()) return checked(device_.write(offset_bytes, spans, mode));
  return replaced_ ? verdict() : device_.write(offset_bytes, spans, mode);
}

Task<Result<>> IdentityGuard::carry(Transfer transfer) {
  return replaced_ ? verdict() : device_.carry(transfer);
}

Task<Result<>> IdentityGuard::flush() {
  return disks_.empty() ? device_.flush() : checked(device_.flush());
}

Task<Result<>> IdentityGuard::discard(std::uint64_t offset_bytes, std::uint64_t length_bytes) {
  return replaced_ ? verdict() : device_.discard(offset_bytes, length_bytes);
}

Task<Result<>> IdentityGuard::write_zeros(std::uint64_t offset_bytes, std::uint64_t length_bytes) {
  return replaced_ ? verdict() : device_.write_zeros(offset_bytes, length_bytes);
}

}  // namespace corral
