#include "services/service_addresses.h"

#include <csignal>
#include <cstring>
#include <filesystem>
#include <fstream>

#include <sys/stat.h>
#include <unistd.h>

#include "base/first_line.h"
#include "base/parse_number.h"

namespace corral {

namespace {
namespace files = std::filesystem;
using namespace std::chrono_literals;

constexpr const char* kFolder = "/run/corral/addresses";
/// Announcements are repeated in case one is lost.
constexpr int kAnnouncements = 5;
constexpr Duration kAddressPollInterval = 1s;

/// Addresses belong to a network namespace, so the file name includes the namespace's ID.
std::string own_prefix() {
  struct stat status{};
  const int failed = stat("/proc/self/ns/net", &status);
  return fmt::format("{}-", failed == 0 ? status.st_ino : 0);
}

bool lives(pid_t process) {
  return first_line(fmt::format("/proc/{}/comm", process)) == "corral-service";
}

/// The interface may have gone.
void remove_if_there(const ServiceAddress& address, const std::string& interface) {
  [[maybe_unused]] const Result<> removed = remove_address(address, interface);
}

/// Each line of the file has an address and its interface.
void take_off(const files::path& file) {
  std::ifstream lines(file);
  for (std::string text, interface; lines >> text >> interface;)
    if (const auto address = ServiceAddress::parse(text)) remove_if_there(*address, interface);
  std::error_code error;
  files::remove(file, error);
}
}  // namespace

ServiceAddresses::ServiceAddresses(const Service& service)
    : wanted_(service.addresses),
      interface_(service.interface),
      file_(fmt::format("{}/{}{}", kFolder, own_prefix(), getpid())) {}

Result<> ServiceAddresses::put() {
  remove_left_behind();
  for (const std::string& text : wanted_) {
    if (Result<> placed = place(text, interface_); !placed) {
      remove();
      return placed;
    }
  }
  maintain();
  return {};
}

Result<> ServiceAddresses::place(const std::string& text, const std::string& interface) {
  TRY(const ServiceAddress address, ServiceAddress::parse(text));
  std::string chosen = interface;
  if (chosen.empty()) {
    TRY(chosen, interface_near(address));
  }
  placed_.push_back({text, address, chosen});
  Result<> noted = note();
  Result<bool> put = noted ? put_address(address, chosen) : std::unexpected(noted.error());
  if (put && *put) return {};
  placed_.pop_back();
  [[maybe_unused]] const Result<> noted_again = note();
  if (!put) return std::unexpected(put.error());
  return fail(EADDRINUSE, "{}: this host has {} already", chosen, text);
}

Result<> ServiceAddresses::note() const {
  std::error_code error;
  files::create_directories(kFolder, error);
  std::ofstream lines(file_);
  for (const Placed& one : placed_)
    lines << one.text << ' ' << one.interface << '\n';
  lines.flush();
  if (!lines) return fail(errno, "{}: cannot be written: {}", file_, std::strerror(errno));
  return {};
}

void ServiceAddresses::maintain() {
  const Time now = SystemClock().now();
  if (placed_.empty() || now - looked_ < kAddressPollInterval) return;
  looked_ = now;
  for (const Placed& one : placed_) {
    const auto put = put_address(one.address, one.interface);
    if (announced_ >= kAnnouncements && !(put && *put)) continue;
    [[maybe_unused]] const Result<> told = announce_address(one.address, one.interface);
  }
  ++announced_;
}

void ServiceAddresses::remove() {
  if (placed_.empty()) return;
  for (const Placed& one : placed_)
    remove_if_there(one.address, one.interface);
  placed_.clear();
  std::error_code error;
  files::remove(file_, error);
}

void ServiceAddresses::remove_left_behind() {
  const std::string prefix = own_prefix();
  std::error_code error;
  std::vector<files::path> left;
  for (files::directory_iterator at(kFolder, error), end; !error && at != end; at.increment(error)) {
    const std::string name = at->path().filename();
    if (!name.starts_with(prefix)) continue;
    const auto process = parse_number<std::uint32_t>(std::string_view(name).substr(prefix.size()));
    if (process && !lives(static_cast<pid_t>(*process))) left.push_back(at->path());
  }
  for (const files::path& file : left)
    take_off(file);
}

}  // namespace corral
