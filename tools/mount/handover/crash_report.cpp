#include "tools/mount/handover/crash_report.h"

#include <algorithm>
#include <array>
#include <atomic>
#include <csignal>

#include <execinfo.h>

// The linker defines the bounds of the program's code.
extern "C" const char __executable_start[];  // NOLINT(bugprone-reserved-identifier)
extern "C" const char etext[];

namespace corral {

namespace {
constexpr std::size_t kMostFrames = 32;
/// The signal, and then the frames up to a 0.
constexpr std::size_t kReportWords = 1 + kMostFrames;

std::atomic<std::uint64_t*> crash_words = nullptr;
std::atomic<const ProcessExec*> crash_exec = nullptr;

void record_crash(int signal) {
  if (const ProcessExec* exec = crash_exec.exchange(nullptr)) exec->run();
  if (std::uint64_t* word = crash_words.exchange(nullptr)) {
    *word++ = static_cast<std::uint64_t>(signal);
    std::array<void*, kMostFrames> frames{};
    ::backtrace(frames.data(), kMostFrames);
    const auto begin = reinterpret_cast<std::uintptr_t>(__executable_start);
    for (const void* frame : frames) {
      const auto address = reinterpret_cast<std::uintptr_t>(frame);
      if (address > begin && address < reinterpret_cast<std::uintptr_t>(etext)) *word++ = address - begin;
    }
  }
  raise(signal);
}

void handle_fatal_signals() {
  // The first call loads the unwinder, which a signal handler must not do.
  void* frame = nullptr;
  ::backtrace(&frame, 1);
  // A stack overflow leaves no room for the handler.
  static std::array<char, std::size_t{1} << 16> room;
  const stack_t stack{.ss_sp = room.data(), .ss_flags = 0, .ss_size = room.size()};
  sigaltstack(&stack, nullptr);
  struct sigaction action{};
  action.sa_handler = record_crash;
  action.sa_flags = static_cast<int>(SA_RESETHAND | SA_NODEFER | SA_ONSTACK);
  for (const int signal : {SIGSEGV, SIGBUS, SIGABRT, SIGILL, SIGFPE})
    sigaction(signal, &action, nullptr);
}
}  // namespace

Result<CrashReport> CrashReport::create() {
  TRY(SharedMemory memory, SharedMemory::create("corral-crash", kReportWords));
  return CrashReport(std::move(memory));
}

Result<CrashReport> CrashReport::open(FileDescriptor file) {
  TRY(SharedMemory memory, SharedMemory::open(std::move(file)));
  return CrashReport(std::move(memory));
}

CrashReport::~CrashReport() {
  std::uint64_t* own = memory_.words().data();
  crash_words.compare_exchange_strong(own, nullptr);
}

int CrashReport::signal() const {
  return static_cast<int>(memory_.words().front());
}

std::string CrashReport::backtrace() const {
  std::string text;
  for (const std::uint64_t offset : memory_.words().subspan(1))
    if (offset != 0) text += fmt::format("{}{:#x}", text.empty() ? "" : " ", offset);
  return text;
}

void CrashReport::start_recording() const {
  std::ranges::fill(memory_.words(), 0);
  crash_words = memory_.words().data();
  handle_fatal_signals();
}

void exec_on_crash(const ProcessExec* exec) {
  crash_exec = exec;
  if (exec != nullptr) handle_fatal_signals();
}

}  // namespace corral
