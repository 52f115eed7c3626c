/// Simulated NVMe controllers with reservations. They behave like the kernel's target (drivers/nvme/target/pr.c) or
/// SPDK's (lib/nvmf/subsystem.c), and the differences are configurable.
#pragma once

#include <algorithm>
#include <string>
#include <vector>

#include "base/disk/nvme/nvme.h"
#include "test/support/catch.h"

namespace corral::test {

inline std::uint64_t get_little(std::span<const std::byte> data, std::size_t offset, std::size_t bytes) {
  std::uint64_t value = 0;
  for (std::size_t i = bytes; i > 0; --i)
    value = value << 8 | std::to_integer<std::uint64_t>(data[offset + i - 1]);
  return value;
}

inline void put_little(std::span<std::byte> data, std::size_t offset, std::size_t bytes, std::uint64_t value) {
  for (std::size_t i = 0; i < bytes && offset + i < data.size(); ++i)
    data[offset + i] = static_cast<std::byte>(value >> (8 * i));
}

struct NvmeNamespace {
  struct Registrant {
    int host;
    ReservationKey key;
  };
  Registrant* find(int host) {
    const auto found = std::ranges::find(registrants, host, &Registrant::host);
    return found == registrants.end() ? nullptr : &*found;
  }
  bool may_write(int host) { return holder < 0 || find(host) != nullptr; }

  // nvmf_ns_reservation_register() refuses persistence without a state file. The kernel's target does not check.
  bool persists = true;
  /// Earlier SPDK versions reject this as an invalid field (nvmf_ns_reservation_acquire()).
  bool preempt_and_abort = true;
  /// Whether REPLACE with IEKEY registers a host that has no key, as it does since revision 1.3 of the specification.
  bool replace_registers = true;
  /// The kernel's target and SPDK require the extended report format, and older controllers the short format.
  bool extended = true;
  std::vector<Registrant> registrants;
  int holder = -1;
  std::uint32_t generation = 0;
};

/// One host's path to the namespace.
class NvmeController final : public nvme::Transport {
 public:
  NvmeController(NvmeNamespace& space, int host, std::vector<nvme::Status>& ahead)
      : space_(space), host_(host), ahead_(ahead) {}
  const std::string& name() const override { return name_; }
  Task<Result<nvme::Status>> execute(nvme::Command command, std::span<std::byte> data) override {
    if (!ahead_.empty()) {
      const nvme::Status status = ahead_.front();
      ahead_.erase(ahead_.begin());
      co_return status;
    }
    co_return answer(command, data);
  }

 private:
  nvme::Status answer(const nvme::Command& command, std::span<std::byte> data) {
    if (command.admin) {
      data[31] = std::byte{0x7E} | std::byte{space_.persists};
      return nvme::kSuccess;
    }
    if (command.opcode == 0x0E) return report(command, data);
    const ReservationKey own(get_little(data, 0, 8)), other(get_little(data, 8, 8));
    const nvme::Status status = command.opcode == 0x0D   ? register_key(command.cdw10, own, other)
                                : command.opcode == 0x11 ? acquire(command.cdw10, own, other)
                                : command.opcode == 0x15 ? release(command.cdw10, own)
                                                         : nvme::kInvalidOpcode;
    if (status == nvme::kSuccess) ++space_.generation;
    return status;
  }

  nvme::Status register_key(std::uint32_t cdw10, ReservationKey own, ReservationKey next) {
    const bool ignore = (cdw10 & 8) != 0;
    if (cdw10 >> 30 == 3 && !space_.persists) return nvme::kInvalidField;
    NvmeNamespace::Registrant* known = space_.find(host_);
    const bool matches = known != nullptr && (ignore || known->key == own);
    switch (cdw10 & 7) {
      case 0:
        if (known != nullptr) return known->key == next ? nvme::kSuccess : nvme::kReservationConflict;
        break;
      case 1:
        if (!matches) return nvme::kReservationConflict;
        remove([this](const auto& one) { return one.host == host_; });
        return nvme::kSuccess;
      case 2:
        if (matches) {
          known->key = next;
          return nvme::kSuccess;
        }
        if (known != nullptr || !ignore || !space_.replace_registers) return nvme::kReservationConflict;
        break;
      default:
        return nvme::kInvalidField;
    }
    if (!next) return nvme::kInvalidField;
    space_.registrants.push_back({host_, next});
    return nvme::kSuccess;
  }

  nvme::Status acquire(std::uint32_t cdw10, ReservationKey own, ReservationKey victim) {
    const NvmeNamespace::Registrant* known = space_.find(host_);
    if ((cdw10 & 8) != 0 || (cdw10 >> 8 & 0xFF) != 3) return nvme::kInvalidField;
    if (known == nullptr || known->key != own) return nvme::kReservationConflict;
    const std::uint32_t action = cdw10 & 7;
    if (action == 0) {
      if (space_.holder >= 0 && space_.holder != host_) return nvme::kReservationConflict;
      space_.holder = host_;
      return nvme::kSuccess;
    }
    if (action == 2 && !space_.preempt_and_abort) return nvme::kInvalidField;
    const bool takes_over = space_.holder >= 0 && space_.find(space_.holder)->key == victim;
    const bool removed = remove([&](const auto& one) { return one.key == victim && one.host != host_; });
    if (takes_over) space_.holder = host_;
    return removed ? nvme::kSuccess : nvme::kReservationConflict;
  }

  nvme::Status release(std::uint32_t cdw10, ReservationKey own) {
    const NvmeNamespace::Registrant* known = space_.find(host_);
    if (known == nullptr || known->key != own) return nvme::kReservationConflict;
    if ((cdw10 & 7) == 1) remove([](const auto&) { return true; });
    if (space_.holder == host_) space_.holder = -1;
    return nvme::kSuccess;
  }

  template <class Condition>
  bool remove(Condition condition) {
    if (const auto* held = space_.holder < 0 ? nullptr : space_.find(space_.holder);
        held != nullptr && condition(*held))
      space_.holder = -1;
    return std::erase_if(space_.registrants, condition) > 0;
  }

  nvme::Status report(const nvme::Command& command, std::span<std::byte> data) {
    if (((command.cdw11 & 1) != 0) != space_.extended) return nvme::kHostIdInconsistent;
    REQUIRE(data.size() == (command.cdw10 + 1) * std::size_t{4});
    put_little(data, 0, 4, space_.generation);
    put_little(data, 4, 1, space_.holder >= 0 ? 3 : 0);
    put_little(data, 5, 2, space_.registrants.size());
    std::size_t at = space_.extended ? 64 : 24;
    for (const NvmeNamespace::Registrant& one : space_.registrants) {
      put_little(data, at + 2, 1, one.host == space_.holder ? 1 : 0);
      put_little(data, at + (space_.extended ? 8 : 16), 8, one.key.value);
      at += space_.extended ? 64 : 24;
    }
    return nvme::kSuccess;
  }

  std::string name_ = "namespace";
  NvmeNamespace& space_;
  int host_;
  std::vector<nvme::Status>& ahead_;
};

}  // namespace corral::test
