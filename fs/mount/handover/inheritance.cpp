#include "fs/mount/handover/inheritance.h"

#include <sstream>

#include <fcntl.h>

#include "fs/mount/handover/crash_report.h"
#include "fs/mount/handover/supervisor.h"

namespace corral {

namespace {
constexpr const char* kRefusalVariable = "CORRAL_REFUSAL";
}  // namespace

Inheritance::Inheritance(std::vector<std::string> arguments, OwnedDescriptors descriptors)
    : arguments_(std::move(arguments)),
      descriptors_(std::move(descriptors)),
      refusal_(take_variable(kRefusalVariable)) {
  if (Crash crash; std::istringstream(take_variable(kCrashVariable)) >> crash.signal >> crash.restarts) crash_ = crash;
  on_crash_ = way_back("it crashed while it started");
  exec_on_crash(on_crash_.get());
}

Inheritance::~Inheritance() {
  exec_on_crash(nullptr);
}

Result<std::unique_ptr<Inheritance>> Inheritance::take(const std::vector<std::string>& arguments) {
  OwnedDescriptors descriptors = take_passed_descriptors();
  if (descriptors.empty()) return nullptr;
  std::unique_ptr<Inheritance> inheritance(new Inheritance(arguments, std::move(descriptors)));
  Result<SavedMount> saved = load_saved_mount(inheritance->descriptor("state").get());
  if (!saved) {
    inheritance->give_back(saved.error());
    return std::unexpected(saved.error());
  }
  inheritance->saved_ = *std::move(saved);
  return inheritance;
}

FileDescriptor Inheritance::descriptor(const std::string& name) const {
  const auto found = descriptors_.find(name);
  return FileDescriptor(found != descriptors_.end() ? fcntl(found->second.get(), F_DUPFD_CLOEXEC, 0) : -1);
}

std::vector<FileDescriptor> Inheritance::predecessors() const {
  std::vector<FileDescriptor> pidfds;
  while (FileDescriptor pidfd = descriptor(predecessor_name(pidfds.size())))
    pidfds.push_back(std::move(pidfd));
  return pidfds;
}

std::unique_ptr<ProcessExec> Inheritance::way_back(const std::string& why) const {
  NamedDescriptors passed = numbers_of(descriptors_);
  const auto previous = passed.extract("previous");
  if (!previous) return nullptr;
  return std::make_unique<ProcessExec>(previous.mapped(), arguments_, std::move(passed),
                                       std::vector{fmt::format("{}={}", kRefusalVariable, why)});
}

void Inheritance::give_back(const Error& why) {
  if (const std::unique_ptr<ProcessExec> back = way_back(why.describe())) back->run();
}

void Inheritance::commit() {
  exec_on_crash(nullptr);
  descriptors_.clear();
}

}  // namespace corral
